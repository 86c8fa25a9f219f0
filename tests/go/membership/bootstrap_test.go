package membership

import (
	"fmt"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

func TestEveryStartOrder(t *testing.T) {
	t.Parallel()
	for _, order := range [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		t.Run(fmt.Sprintf("%d%d%d", order[0]+1, order[1]+1, order[2]+1), func(t *testing.T) {
			w, m := newWorld(t, 3, "--initial-cluster-state=existing")
			last := m[order[2]]
			for _, i := range order[:2] {
				w.start(m[i])
				w.waits(m[i], last.Name)
			}
			w.start(last)
			w.settle(m...)
			w.history(m...)
			w.checkHistory(m...)
		})
	}
}

func TestOnlyAnAnswerWithTheSameListCountsAsEmpty(t *testing.T) {
	t.Parallel()
	for name, startThird := range map[string]func(*world, []*h.Member){
		"down": func(*world, []*h.Member) {},
		"hung": func(w *world, m []*h.Member) {
			w.start(m[2])
			w.waits(m[2])
			h.Check(w.t, syscall.Kill(m[2].Pid(), syscall.SIGSTOP))
		},
		"etcd":         func(w *world, m []*h.Member) { w.startProgram(m[2], h.EtcdBin()) },
		"no-flag":      func(w *world, m []*h.Member) { w.startProgram(m[2], h.SubjectBin()) },
		"another-list": func(w *world, m []*h.Member) { w.startWith(m[2], h.InitialCluster(m[1:]...)) },
	} {
		t.Run(name, func(t *testing.T) {
			w, m := newWorld(t, 3)
			startThird(w, m)
			w.start(m[:2]...)
			w.waits(m[0], "m3")
			w.keepWaiting(m[:2]...)
			w.wipe(m[2])
			w.start(m[2])
			w.settle(m...)
			w.checkHistory(m...)
		})
	}
}

func TestKillsDuringABootstrap(t *testing.T) {
	t.Parallel()
	for round := range h.Size(1, 12) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			w, m := newWorld(t, 3)
			w.start(m...)
			for range 12 {
				time.Sleep(rand.N(500 * time.Millisecond))
				victim := m[rand.N(3)]
				w.mustRun(victim)
				kill(victim)
				w.start(victim)
			}
			w.settle(m...)
			w.checkHistory(m...)
		})
	}
}

// A member that lists only itself would bootstrap a second cluster, if the discovery name did not show it the first.
func TestTheDiscoveryNameFindsMembersThatAreNotListed(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		namespace.IP(t, "link set lo up")
		hosts := h.File(t, nil)
		h.Check(t, syscall.Mount(hosts, "/etc/hosts", "", syscall.MS_BIND, ""))
		h.Check(t, syscall.Mount(h.File(t, []byte("nameserver 127.0.0.1\n")), "/etc/resolv.conf", "", syscall.MS_BIND, ""))
		w, _ := newSecureWorld(t, nil, 0, token, "--auto-membership-discovery=http://peers.test:2380")
		var records []byte
		for n := 1; n <= 3; n++ {
			ip := fmt.Sprint("127.0.0.", n)
			w.load.use(h.Need(w.ReserveAt(h.Options{}, ip+":2379", ip+":2380"))(t))
			records = fmt.Appendln(records, ip, "peers.test")
		}
		m := w.Members
		w.listed = m
		w.start(m...)
		w.waits(m[0], "peers.test")
		w.keepWaiting(m...)
		h.Check(t, os.WriteFile(hosts, records, 0o600))
		w.settle(m...)

		w.listed = m[:1]
		w.replaceDisk(m[0], m...)
		w.checkHistory(m...)
	})
}

func TestAReinstallOnKeptVolumes(t *testing.T) {
	w, m := threeMembers(t)
	history := w.history(m...)
	w.stop(m...)
	w.start(m...)
	w.unchanged(m...)

	// The second time, one volume is lost, and its member starts first.
	kill(m...)
	w.wipe(m[0])
	w.start(m[0])
	w.waits(m[0], "m2", "m3")
	w.start(m[1:]...)
	w.replaced(m[0], m...)
	if now := w.history(m...); now != history {
		t.Errorf("the history %s became %s", history, now)
	}
	w.checkHistory(m...)
}
