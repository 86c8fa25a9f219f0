package membership

import (
	"os"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// rollForthAndBack gives a cluster of another program the flag, one member at a time. It uses automatic membership,
// and then returns to that program. prepare gets each stopped member ready for it.
func (w *world) rollForthAndBack(bin string, prepare func(*h.Member)) {
	m := w.listed
	for _, member := range m {
		w.startProgram(member, bin)
	}
	w.settle(m...)
	upgrade := func(member *h.Member) {
		h.Check(w.t, member.AwaitClusterVersion())
		w.stop(member)
		w.start(member)
		w.unchanged(m...)
	}
	upgrade(m[0])
	upgrade(m[1])
	w.isOffBecauseOfM3()
	upgrade(m[2])
	w.history(m...)
	w.replaceDisk(m[1], m...)

	for _, member := range []*h.Member{m[2], m[1], m[0]} {
		w.stop(member)
		prepare(member)
		w.startProgram(member, bin)
		if w.unchanged(m...); member == m[2] {
			w.isOffBecauseOfM3()
		}
	}

	// What the first time has left behind must not look like another history.
	for _, member := range m {
		upgrade(member)
	}
	w.history(m...)
	w.replaceDisk(m[0], m...)
	w.checkHistory(m...)
}

func (w *world) isOffBecauseOfM3() {
	w.t.Helper()
	m := w.listed
	w.lead(m[0], m...)
	w.doctorFinds("membership:", "off", "m3")
	w.succeeds(w.rusdctl("resize", "3", "--timeout="+patience.String()))
	w.fails(w.rusdctl("resize", "1", "--timeout=2s"))

	kill(m[1])
	volume := w.detach(m[1])
	w.start(m[1])
	w.waits(m[1], "m3")
	w.keepWaiting(m[1])
	w.attach(m[1], volume)
	w.start(m[1])
	w.unchanged(m...)
}

func TestAdoptionAndRevert(t *testing.T) {
	w, _ := newWorld(t, 3, "--adopt-etcd-data")
	w.rollForthAndBack(h.EtcdBin(), func(m *h.Member) {
		w.succeeds(w.command(h.RusdutlBin(), "revert", "--data-dir="+m.DataDir(), "--target-version=3.7"))
	})
}

// Automatic membership stays on throughout. A leader of each version replaces a member of the other.
func TestUpgradeAndDowngradeBesideTheLastRelease(t *testing.T) {
	release := os.Getenv("RUSD_TEST_LAST_RELEASE")
	if release == "" {
		t.Skip("RUSD_TEST_LAST_RELEASE is not set")
	}
	w, m := newWorld(t, 3)
	start := func(member *h.Member, bin string) {
		w.startProgram(member, bin, "--auto-membership", "--auto-membership-timeout="+silence.String())
	}
	for _, member := range m {
		start(member, release)
	}
	w.settle(m...)
	history := w.history(m...)
	for _, bin := range []string{h.SubjectBin(), release} {
		for _, member := range m {
			w.stop(member)
			start(member, bin)
			if w.unchanged(m...); member == m[0] {
				w.wipe(member)
				start(member, bin)
				w.replaced(member, m...)
			}
		}
	}
	if now := w.history(m...); now != history {
		t.Errorf("the history %s became %s", history, now)
	}
	w.checkHistory(m...)
}

func TestAnEmptyMemberJoinsEtcdOnlyAfterMemberAdd(t *testing.T) {
	w, m := newWorld(t, 2)
	w.startProgram(m[0], h.EtcdBin(), h.InitialCluster(m[0]))
	w.settle(m[0])
	w.start(m[1])
	w.waits(m[1], "member add")
	w.keepWaiting(m[1])
	w.unchanged(m[0])
	w.addLearner(m[1], m[0])
	w.await(func() (err error) {
		for _, listed := range w.membership(m[0]) {
			if listed.IsLearner {
				_, err = pb.NewClusterClient(m[0].Conn).MemberPromote(w.within(patience), &pb.MemberPromoteRequest{ID: listed.ID})
			}
		}
		return err
	})
	w.settle(m...)
	w.checkHistory(m...)
}
