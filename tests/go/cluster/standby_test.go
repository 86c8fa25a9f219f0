package cluster

import (
	"context"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// kubeadm adds a learner, starts it and promotes it.
func TestOneLearnerJoinsBesideAStandby(t *testing.T) {
	t.Parallel()
	kind := h.Options{Bin: h.SubjectBin()}
	c := h.Need(h.StartCluster([]h.Options{kind}))(t)
	t.Cleanup(c.Close)
	first, standby, joiner := c.Members[0], h.Need(c.Reserve(kind))(t), h.Need(c.Reserve(kind))(t)
	standby.Name = "standby"
	h.Check(t, c.AddLearner(standby, first))
	h.Check(t, first.CatchUp(standby))
	h.Check(t, c.AddLearner(joiner, first))

	err := first.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
		_, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true})
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "too many learner members") {
		t.Fatalf("a second learner beside the standby: %v", err)
	}
	first.Kill()
	h.Check(t, first.Restart())
	h.Check(t, c.Promote(joiner, first))

	// etcd would refuse the second learner if it replayed the log, and so lack a voter.
	h.Check(t, c.Remove(standby, first))
	etcd := h.Need(c.Reserve(h.Options{Bin: h.EtcdBin()}))(t)
	h.Check(t, c.AddLearner(etcd, first))
	h.Check(t, c.Promote(etcd, first))
	h.Check(t, h.Until(h.Patience, func() error { return h.AreTheVoters(first, joiner, etcd) }))
}
