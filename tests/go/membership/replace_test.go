package membership

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// The log is short, so a new member needs a snapshot.
func TestEachDiskIsWipedInTurn(t *testing.T) {
	w, m := threeMembers(t, "--snapshot-catchup-entries=10", "--engine-persist-interval=200ms")
	for _, victim := range m {
		w.lead(m[0], m...)
		w.replaceDisk(victim, m...)
		w.logs(m, "membership decision", victim.Name)
	}
	w.doctorFinds("membership:", "m3")
	w.doctorPasses()
	w.checkHistory(m...)
}

func TestKillsDuringAReplacement(t *testing.T) {
	w, m := threeMembers(t)
	for range h.Size(1, 8) {
		w.wipe(m[2])
		w.start(m[2])
		time.Sleep(silence)
		for range 8 {
			time.Sleep(rand.N(silence))
			victim := m[min(rand.N(6), 2)]
			w.mustRun(victim)
			kill(victim)
			w.start(victim)
		}
		w.replaced(m[2], m...)
	}
	w.checkHistory(m...)
}

func TestAMemberThatIsOnlyDownIsKept(t *testing.T) {
	w, m := threeMembers(t)
	kill(m[0])
	time.Sleep(h.Size(observation, 15*silence))
	w.start(m[0])
	w.unchanged(m...)
	w.checkHistory(m...)
}

func TestAWipedMemberDoesNotCompleteAQuorum(t *testing.T) {
	w, m := threeMembers(t)
	kill(m[1])
	// Only m1 and the lost disk have these writes.
	w.advance()
	kill(m[0])
	w.wipe(m[2])
	w.start(m[1:]...)
	w.waits(m[2])
	w.keepWaiting(m[1:]...)
	w.start(m[0])
	w.replaced(m[2], m...)
	w.checkHistory(m...)
}

func TestTwoWipedDisksNeedAForcedRecovery(t *testing.T) {
	w, m := threeMembers(t)
	history := w.history(m...)
	// After this, m3 has every acknowledged write.
	w.checkHistory(m...)
	w.beforeRaise = w.read(m[2]).Header.Revision
	w.wipe(m[:2]...)
	w.start(m[:2]...)
	w.waits(m[0])
	w.keepWaiting(m...)
	w.lists(m[2], ids(m...)...)
	w.doctorFinds("blocker", "No quorum")
	w.doctorFinds("A majority has started without usable data", "runbooks")
	w.fails(w.rusdctl("resize", "1", "--timeout=2s"))

	w.stop(m[2])
	w.startWith(m[2], "--force-new-cluster")
	w.settle(m[2])
	if w.raised = w.read(m[2]).Header.Revision; w.raised <= w.beforeRaise {
		t.Fatalf("the forced member serves revision %d after %d", w.raised, w.beforeRaise)
	}
	w.stop(m[2])
	w.startWith(m[2], "--force-new-cluster")
	w.settle(m[2])
	if output := m[2].LogTail(200); !strings.Contains(output, "--force-new-cluster has no effect") {
		t.Errorf("the flag has acted again:\n%s", output)
	}
	w.stop(m[2])
	w.start(m[2])
	w.resize(m...)
	if w.history(m...) == history {
		t.Errorf("the forced recovery has kept the history %s", history)
	}
	w.checkHistory(m...)
}

func TestADamagedLogIsSetAsideAndEveryCopyIsKept(t *testing.T) {
	w, m := threeMembers(t)
	w.stop(m[2])
	first := w.damageLog(logDir(m[2]))
	// Without a quorum no removal is committed, so the data must stay.
	kill(m[1])
	w.start(m[2])
	w.waits(m[2])
	if w.keepWaiting(m[2]); !hasFile(logDir(m[2]), first) {
		t.Fatal("the log was changed before the member was removed")
	}
	w.start(m[1])
	if w.replaced(m[2], m...); !hasFile(setAside(m[2]), first) {
		t.Fatal("the damaged log was not kept")
	}

	w.stop(m[2])
	second, began := w.damageLog(logDir(m[2])), time.Now()
	w.start(m[2])
	w.replaced(m[2], m...)
	if took := time.Since(began); took < 2*silence {
		t.Errorf("the second replacement came after only %v", took)
	}
	if !hasFile(setAside(m[2]), first) || !hasFile(setAside(m[2]), second) {
		t.Error("both copies should be kept")
	}
	w.checkHistory(m...)
}

func TestALogOnItsOwnVolume(t *testing.T) {
	w, m := newWorld(t, 3)
	wal := filepath.Join(m[2].Dir, "log volume", "wal")
	w.start(m[:2]...)
	w.startWith(m[2], "--wal-dir="+wal)
	w.settle(m...)
	for _, fault := range []func(){
		func() { w.damageLog(wal) },
		func() { h.Check(t, os.RemoveAll(wal)) },
		func() { w.wipe(m[2]) },
	} {
		w.stop(m[2])
		fault()
		h.Check(t, m[2].Relaunch())
		w.replaced(m[2], m...)
	}
	w.checkHistory(m...)
}

func TestAVolumeThatArrivesLateIsUsed(t *testing.T) {
	w, m := newWorld(t, 3)
	wal := filepath.Join(m[2].Dir, "wal")
	w.start(m[:2]...)
	w.startWith(m[2], "--wal-dir="+wal)
	w.settle(m...)
	w.history(m...)
	startWithout := func(member *h.Member, dir string) (mount func()) {
		h.Check(t, os.Rename(dir, dir+".late"))
		h.Check(t, member.Relaunch())
		return func() {
			if _, err := os.Stat(dir); err == nil {
				h.Check(t, os.Rename(dir, filepath.Join(t.TempDir(), "covered")))
			}
			h.Check(t, os.Rename(dir+".late", dir))
		}
	}
	// Without a quorum, nobody is replaced however long the volumes take.
	for _, dir := range []string{wal, m[2].DataDir()} {
		w.stop(m[2], m[1])
		mountOne, mountOnly := startWithout(m[2], dir), startWithout(m[1], m[1].DataDir())
		w.waits(m[2], "not mounted yet")
		w.waits(m[1])
		mountOnly()
		mountOne()
		w.unchanged(m...)
	}
	// A volume that comes after the replacement covers the new log.
	w.stop(m[2])
	mount := startWithout(m[2], wal)
	w.replaced(m[2], m...)
	mount()
	w.waits(m[2], "do not belong together")
	w.replaced(m[2], m...)
	w.checkHistory(m...)
}

func TestAVolumeReturnsAfterItsMemberWasReplaced(t *testing.T) {
	w, m := threeMembers(t)
	kill(m[0])
	stale, staleID := w.detach(m[0]), m[0].ID
	w.replaceDisk(m[0], m...)
	w.attach(m[0], stale)
	w.start(m[0])
	w.replaced(m[0], m...)
	if m[0].ID == staleID || len(files(setAside(m[0]))) == 0 {
		t.Errorf("the data of %x was not set aside", staleID)
	}
	w.checkHistory(m...)
}

func TestDataOfAnotherHistoryStopsTheMemberAndIsKept(t *testing.T) {
	w, m := threeMembers(t)
	w.checkHistory(m...)
	before := w.read(m[2])
	kill(m...)
	var volumes []string
	for _, member := range m {
		volumes = append(volumes, w.detach(member))
	}
	w.start(m...)
	w.settle(m...)

	w.attach(m[2], volumes[2])
	for range 2 {
		w.start(m[2])
		w.exits(m[2], "another history")
	}
	w.lists(m[0], ids(m...)...)

	// The first cluster has a quorum only if that volume is still usable.
	kill(m...)
	w.attach(m[1], volumes[1])
	w.start(m[1:]...)
	w.hasKeys(m[2], before)
}

// With this timeout, a loaded machine does not make the first process look silent.
func TestTwoProcessesWithOneName(t *testing.T) {
	const timeout = 4 * silence
	w, m := threeMembers(t, "--auto-membership-timeout="+timeout.String())
	twin := w.host()
	twin.Name = "m3"
	w.startWith(twin, h.InitialCluster(m[0], m[1], twin))
	w.waits(twin, "m3")
	time.Sleep(timeout)
	w.keepWaiting(twin)
	w.unchanged(m...)

	// The second takes over from a dead first, and is not evicted when that returns.
	kill(m[2])
	w.settle(m[0], m[1], twin)
	w.start(m[2])
	w.waits(m[2], "m3")
	time.Sleep(timeout)
	w.keepWaiting(m[2])
	w.unchanged(m[0], m[1], twin)
	w.checkHistory(m[0], m[1], twin)
}
