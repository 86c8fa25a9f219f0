package membership

import (
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// join starts a learner that was added by hand.
func (w *world) join(m, at *h.Member, members ...*h.Member) {
	w.t.Helper()
	w.addLearner(m, at)
	for _, other := range members {
		h.Check(w.t, other.CatchUp(at))
	}
	w.startProgram(m, h.SubjectBin(), "--initial-cluster-state=existing", h.InitialCluster(append(members, m)...))
}

// awaitRoles waits until a member lists exactly these started members. A learner's name is followed by a question mark.
func (w *world) awaitRoles(at *h.Member, want ...string) (listed []*pb.Member) {
	w.t.Helper()
	w.await(func() error {
		var got []string
		listed = w.membership(at)
		for _, m := range listed {
			got = append(got, m.Name+map[bool]string{true: "?"}[m.IsLearner || len(m.ClientURLs) == 0])
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("the members are %q, expected %q", got, want)
		}
		return nil
	})
	return listed
}

func TestAMemberIsReplacedBesideAStandbyThatStaysALearner(t *testing.T) {
	w, m := threeMembers(t)
	standby := h.Need(w.Reserve(h.Options{}))(t)
	standby.Name = "m4-standby"
	w.join(standby, m[0], m...)
	w.awaitRoles(m[0], "m1", "m2", "m3", "m4-standby?")
	w.doctorFinds("ok standby:", "m4-standby", " s behind")
	w.doctorPasses()

	standby.Kill()
	old := m[2].ID
	w.wipe(m[2])
	w.start(m[2])
	w.await(func() error {
		if slices.ContainsFunc(w.membership(m[0]), func(it *pb.Member) bool { return it.ID == old }) {
			return fmt.Errorf("%x is still a member", old)
		}
		return nil
	})
	w.awaitRoles(m[0], "m1", "m2", "m3", "m4-standby?")
	w.succeeds(w.rusdctl("resize", "3", "--timeout="+patience.String()))
	w.awaitRoles(m[0], "m1", "m2", "m3", "m4-standby?")
}
