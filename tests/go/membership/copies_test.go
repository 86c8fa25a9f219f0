package membership

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	h "rusd/tests/harness"
)

// snapshot copies the volume of a member that is stopped or paused.
func (w *world) snapshot(m *h.Member) string {
	volume := filepath.Join(w.t.TempDir(), "volume")
	h.Check(w.t, os.CopyFS(volume, os.DirFS(m.DataDir())))
	return volume
}

func TestAVolumeFromBeforeTheClusterGrewIsReplacedWithoutServing(t *testing.T) {
	w, m := newWorld(t, 3)
	w.listed = m[:1]
	w.start(m[0])
	w.settle(m[0])
	w.history(m[0])
	h.Check(t, m[0].Pause())
	alone := w.snapshot(m[0])
	h.Check(t, syscall.Kill(m[0].Pid(), syscall.SIGCONT))
	w.listed = m
	w.start(m[1:]...)
	w.succeeds(w.rusdctl("resize", "3", "--members=m1,m2,m3", "--timeout="+patience.String()))
	w.settle(m...)
	w.attach(m[0], alone)
	w.start(m[0])
	w.replaced(m[0], m...)
	w.checkHistory(m...)
}

// The cluster knows a later start of the member, so it cannot tell whether this volume has served since.
func TestAVolumeFromAnEarlierStartOfASoleVoterIsKept(t *testing.T) {
	w, m := newWorld(t, 3)
	w.listed = m[:1]
	w.start(m[0])
	w.settle(m[0])
	w.stop(m[0])
	alone := w.snapshot(m[0])
	w.listed = m
	w.start(m...)
	w.resize(m...)
	w.attach(m[0], alone)
	w.start(m[0])
	w.waits(m[0], "has run alone on an older copy")
	w.keepWaiting(m[0])
	w.replaceDisk(m[0], m...)
	w.checkHistory(m...)
}

func TestAnOutvotedMemberIsNamedAndNotReplaced(t *testing.T) {
	w, m := threeMembers(t)
	kill(m[1:]...)
	older := []string{w.snapshot(m[1]), w.snapshot(m[2])}
	// A snapshot of a whole volume leaves no evidence either. With a witness, these members would wait for the third.
	for _, volume := range older {
		for _, witness := range []string{"member/wal/SYNCED", "member/snap/db/SYNCED"} {
			h.Check(t, os.RemoveAll(filepath.Join(volume, witness)))
		}
	}
	w.start(m[1:]...)
	w.unchanged(m...)
	w.checkHistory(m...)
	kill(m...)
	w.attach(m[1], older[0])
	w.attach(m[2], older[1])
	w.start(m[1:]...)
	for _, stale := range m[1:] {
		w.await(func() error { return w.answers(stale, "/readyz", 200) })
	}
	w.start(m[0])
	w.waits(m[0], "a quorum of the others", "rusdutl snapshot export")
	w.keepWaiting(m[0])
	w.doctorFinds("blocker", "The history has forked")
	w.lists(m[1], ids(m...)...)
}

func TestSwappedVolumesAreNamedAndKept(t *testing.T) {
	w, m := threeMembers(t)
	swap := func() {
		kill(m[:2]...)
		first, second := w.detach(m[0]), w.detach(m[1])
		w.attach(m[0], second)
		w.attach(m[1], first)
		w.start(m[:2]...)
	}
	swap()
	w.waits(m[0], "swapped")
	w.keepWaiting(m[:2]...)
	swap()
	w.unchanged(m...)
	w.checkHistory(m...)
}
