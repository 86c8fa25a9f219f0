package membership

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// resize requires that these are the voters as soon as the command has succeeded.
func (w *world) resize(members ...*h.Member) {
	w.t.Helper()
	w.succeeds(w.rusdctl("resize", fmt.Sprint(len(members)), "--timeout="+patience.String()))
	if list := w.membership(members[0]); len(list) != len(members) || slices.ContainsFunc(list, (*pb.Member).GetIsLearner) {
		w.t.Fatalf("resize %d has succeeded with the members %v", len(members), list)
	}
	w.settle(members...)
}

func (w *world) membership(at *h.Member) (members []*pb.Member) {
	w.t.Helper()
	w.await(func() error {
		list, err := at.List()
		members = list.GetMembers()
		return err
	})
	return members
}

// remove and add repeat their request, because an election may drop it or its response.
func (w *world) remove(m, at *h.Member) {
	w.t.Helper()
	w.await(func() error {
		_, err := pb.NewClusterClient(at.Conn).MemberRemove(w.within(10*time.Second), &pb.MemberRemoveRequest{ID: m.ID})
		return unless(err, "member not found")
	})
}

func (w *world) addLearner(m, at *h.Member) {
	w.t.Helper()
	w.await(func() error {
		_, err := pb.NewClusterClient(at.Conn).MemberAdd(w.within(10*time.Second), &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL}, IsLearner: true})
		return unless(err, "already exists")
	})
}

func unless(err error, harmless string) error {
	if err != nil && strings.Contains(err.Error(), harmless) {
		return nil
	}
	return err
}

// As in a StatefulSet, a member has the list of the time at which it started.
func TestOneToThreeToFiveToThreeToOne(t *testing.T) {
	w, m := newWorld(t, 5)
	w.listed = m[:1]
	w.start(m[0])
	w.settle(m[0])
	for _, size := range []int{3, 5} {
		w.listed = m[:size]
		w.start(m[size-2 : size]...)
		w.waits(m[size-1], "resize")
		w.unchanged(m[:size-2]...)
		w.resize(m[:size]...)
	}
	w.doctorFinds("membership:", "m1", "--initial-cluster")
	for _, size := range []int{3, 1} {
		w.lead(m[size+1], m[:size+2]...)
		w.resize(m[:size]...)
	}
	w.keepWaiting(m[1:]...)
	w.resize(m[0])

	// The removed members still have their old data.
	w.resize(m[:3]...)
	w.checkHistory(m[:3]...)
}

func TestARemovedMemberReturnsOnlyAfterAResize(t *testing.T) {
	w, m := threeMembers(t)
	w.remove(m[1], m[0])
	w.waits(m[1], "resize")
	w.keepWaiting(m[1])
	if len(files(logDir(m[1]))) == 0 {
		t.Error("the removed member has not kept its data")
	}
	w.wipe(m[1])
	w.start(m[1])
	w.waits(m[1], "resize")
	w.unchanged(m[0], m[2])
	w.resize(m...)
	w.checkHistory(m...)
}

// Kubernetes stops a pod right after its member was removed, which is when the member restarts in place.
func TestASignalDuringARestartInPlaceStopsTheMember(t *testing.T) {
	w, m := threeMembers(t)
	// The restart waits only for this thread. Any other one could take the signal, and end before it runs the handler.
	if threads := receiversOfSIGTERM(t, m[1].Pid()); slices.ContainsFunc(threads, func(name string) bool { return name != "stop-signals" }) {
		t.Errorf("these threads receive SIGTERM: %q", threads)
	}
	stopped := make(chan error, 1)
	go func() {
		for began := time.Now(); time.Since(began) < patience && !strings.Contains(wholeLog(m[1]), "closed the server"); {
			time.Sleep(50 * time.Microsecond)
		}
		stopped <- m[1].Terminate(patience)
	}()
	w.remove(m[1], m[0])
	h.Check(t, <-stopped)
}

func receiversOfSIGTERM(t *testing.T, pid int) (threads []string) {
	for _, path := range h.Need(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)))(t) {
		status, err := os.ReadFile(path)
		// A thread that has just ended has no file, or no signal state in it.
		if err != nil || strings.Contains(string(status), "Threads:\t0") {
			continue
		}
		var blocked uint64
		_, mask, _ := strings.Cut(string(status), "SigBlk:")
		h.Need(fmt.Sscanf(mask, "%x", &blocked))(t)
		if blocked&(1<<(syscall.SIGTERM-1)) == 0 {
			threads = append(threads, strings.Fields(string(status))[1])
		}
	}
	return threads
}

func TestAResizeOutlastsItsCommandAndARestartOfAll(t *testing.T) {
	w, m := threeMembers(t)
	w.succeeds(w.rusdctl("resize", "1", "--wait=none"))
	kill(m...)
	w.start(m...)
	w.unchanged(m[0])
	w.checkHistory(m[0])
}

func TestAResizeKeepsAQuorumOfHealthyVoters(t *testing.T) {
	w, m := threeMembers(t)
	w.fails(w.rusdctl("resize", "0"))
	w.fails(w.rusdctl("resize", "4", "--timeout=1s"))
	kill(m[1])
	w.advance()
	w.fails(w.rusdctl("resize", "2", "--timeout="+observation.String()), "m2")
	w.lists(m[0], ids(m...)...)
	w.advance()
	// This is safe only if the member that is down goes first.
	w.resize(m[0])
	w.checkHistory(m[0])
}

func TestAResizeToAnUnknownNameRemovesNobody(t *testing.T) {
	w, m := threeMembers(t)
	w.fails(w.rusdctl("resize", "1", "--members=mx", "--timeout="+observation.String()))
	if members := w.membership(m[0]); len(members) != 3 {
		t.Fatalf("the members are now %v", members)
	}
	w.history(m...)
	w.fails(w.rusdctl("resize", "3", "--members=m1,m2,mx", "--timeout="+observation.String()), "cancelled", "m1, m2, m3")
	// Nothing cancels this one.
	w.succeeds(w.rusdctl("resize", "3", "--members=m1,m2,mx", "--wait=none"))
	w.stop(m[2])
	time.Sleep(observation)
	w.start(m[2])
	w.unchanged(m...)
	w.checkHistory(m...)
}

func TestALearnerThatNeverStartsIsDropped(t *testing.T) {
	w, m := threeMembers(t)
	w.addLearner(w.host(), m[0])
	w.unchanged(m...)
	w.logs(m, "membership decision", "learner")
	w.checkHistory(m...)
}

func TestAPeerURLIsUpdatedInPlace(t *testing.T) {
	w, m := threeMembers(t)
	w.stop(m[2])
	m[2].PeerURL = fmt.Sprint("http://127.0.0.1:", h.Need(h.FreePorts(1))(t)[0])
	w.start(m[2])
	w.unchanged(m...)
	w.doctorFinds("membership:", "m1", "--initial-cluster")
	for _, outdated := range m[:2] {
		w.stop(outdated)
		w.start(outdated)
		w.unchanged(m...)
	}
	w.doctorPasses()
	w.checkHistory(m...)
}
