package membership

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// world is the hosts of one test, and their clients.
type world struct {
	*h.Cluster
	t *testing.T
	// listed is the --initial-cluster of the next starts.
	listed []*h.Member
	// certificate is for mutual TLS on all ports, or nil.
	certificate *h.Certificate
	// logStart is where the output of each member's last start begins.
	logStart map[*h.Member]int
	load     *load
	// The load's history has no revision between these two, if a recovery has raised the revision.
	beforeRaise, raised int64
}

// newWorld reserves hosts and lists them all. It starts no member.
func newWorld(t *testing.T, hosts int, flags ...string) (*world, []*h.Member) {
	t.Parallel()
	return newSecureWorld(t, nil, hosts, flags...)
}

func newSecureWorld(t *testing.T, certificate *h.Certificate, hosts int, flags ...string) (*world, []*h.Member) {
	w := &world{Cluster: &h.Cluster{Flags: flags}, t: t, certificate: certificate, logStart: map[*h.Member]int{}, load: startLoad()}
	t.Cleanup(w.close)
	for range hosts {
		w.listed = append(w.listed, w.host())
	}
	return w, slices.Clone(w.listed)
}

// threeMembers is a cluster that serves and has some data.
func threeMembers(t *testing.T, flags ...string) (*world, []*h.Member) {
	t.Helper()
	w, m := newWorld(t, 3, flags...)
	w.start(m...)
	w.settle(m...)
	return w, m
}

// host reserves ports and a directory. Clients try it from now on, so they would notice a second cluster.
func (w *world) host() *h.Member {
	m := h.Need(w.Reserve(h.Options{TLS: w.certificate}))(w.t)
	w.load.use(m)
	return m
}

// close keeps the directories of a test that has failed.
func (w *world) close() {
	w.load.stop()
	kill(w.Members...)
	for _, m := range w.Members {
		if strings.Contains(wholeLog(m), "panicked at") {
			w.t.Errorf("%s has panicked", m.Name)
		}
	}
	if !w.t.Failed() {
		w.Close()
		return
	}
	for _, m := range w.Members {
		w.t.Logf("%s (%x) in %s:\n%s", m.Name, m.ID, m.LogPath(), m.LogTail(3))
	}
}

// start launches members with the usual command line, and does not wait.
func (w *world) start(members ...*h.Member) {
	for _, m := range members {
		w.startWith(m)
	}
}

func (w *world) startWith(m *h.Member, flags ...string) {
	usual := []string{"--auto-membership", "--auto-membership-timeout=" + silence.String(), "--raft-log-segment-bytes=1048576"}
	w.startProgram(m, h.SubjectBin(), slices.Concat(usual, w.Flags, flags)...)
}

// startProgram adds only flags that etcd has too.
func (w *world) startProgram(m *h.Member, bin string, flags ...string) {
	usual := []string{"--name=" + m.Name, h.InitialCluster(w.listed...), "--heartbeat-interval=200", "--bcrypt-cost=4"}
	w.logStart[m] = len(wholeLog(m))
	m.Configure(h.Options{Bin: bin, TLS: w.certificate, Flags: append(usual, flags...)})
	h.Check(w.t, m.Relaunch())
}

func kill(members ...*h.Member) {
	for _, m := range members {
		m.Kill()
	}
}

func (w *world) stop(members ...*h.Member) {
	w.t.Helper()
	for _, m := range members {
		h.Check(w.t, m.Terminate(patience))
	}
}

// wipe kills members, and leaves each an empty volume.
func (w *world) wipe(members ...*h.Member) {
	kill(members...)
	for _, m := range members {
		h.Check(w.t, os.RemoveAll(m.DataDir()))
		h.Check(w.t, os.MkdirAll(m.DataDir()+"/lost+found", 0o700))
	}
}

// settle waits until these are all the members, each is a ready voter, and clients have written more.
func (w *world) settle(members ...*h.Member) {
	w.t.Helper()
	w.await(func() error {
		w.mustRun(members...)
		return h.AreTheVoters(members...)
	})
	w.advance()
	for _, m := range members {
		w.await(func() error { return w.answers(m, "/readyz", 200) })
	}
}

func (w *world) mustRun(members ...*h.Member) {
	w.t.Helper()
	for _, m := range members {
		if !m.Running() {
			w.t.Fatalf("%s has exited: %s", m.Name, m.LogTail(2))
		}
	}
}

// replaced waits for the cluster to settle, and requires that one member has a new ID and the others have not.
func (w *world) replaced(m *h.Member, members ...*h.Member) {
	w.t.Helper()
	before := ids(members...)
	w.settle(members...)
	for i, other := range members {
		if (other.ID != before[i]) != (other == m) {
			w.t.Fatalf("only %s should have a new ID: %x became %x", m.Name, before, ids(members...))
		}
	}
}

// unchanged waits for the cluster to settle, and requires that every member has kept its ID.
func (w *world) unchanged(members ...*h.Member) {
	w.t.Helper()
	before := ids(members...)
	if w.settle(members...); !slices.Equal(before, ids(members...)) {
		w.t.Fatalf("the IDs %x became %x", before, ids(members...))
	}
}

// replaceDisk restarts a member on an empty volume, and waits until it is a voter again.
func (w *world) replaceDisk(m *h.Member, members ...*h.Member) {
	w.t.Helper()
	w.wipe(m)
	w.start(m)
	w.replaced(m, members...)
}

func ids(members ...*h.Member) (all []uint64) {
	for _, m := range members {
		all = append(all, m.ID)
	}
	return all
}

// lead moves the leadership to one of the voters.
func (w *world) lead(m *h.Member, voters ...*h.Member) {
	w.t.Helper()
	h.Check(w.t, (&h.Cluster{Members: voters}).Lead(m))
}

// await polls slowly, because many clusters share the machine.
func (w *world) await(check func() error) {
	w.t.Helper()
	h.Check(w.t, h.UntilSlowly(patience, check))
}

func (w *world) within(limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(w.t.Context(), limit)
	w.t.Cleanup(cancel)
	return ctx
}

// containsAll names the first word that a text lacks.
func containsAll(text string, words ...string) error {
	for _, word := range words {
		if !strings.Contains(text, word) {
			return fmt.Errorf("%q is not in %.2000q", word, text)
		}
	}
	return nil
}
