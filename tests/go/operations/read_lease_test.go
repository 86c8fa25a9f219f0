package operations

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// etcd makes no promises, so a lease needs a quorum of rusd members.
func TestReadLeaseBesideEtcd(t *testing.T) {
	if h.SelfCheck() {
		t.Skip("etcd has no --read-mode")
	}
	rusd := h.Options{Bin: h.SubjectBin(), Flags: []string{"--read-mode=lease"}}
	cluster := h.Need(h.StartCluster([]h.Options{rusd, rusd, {Bin: h.EtcdBin()}}))(t)
	defer cluster.Close()
	leader := cluster.Members[0]
	// byLease reads at the leader, and says whether the counter has moved.
	byLease := func() (bool, error) {
		counter := func() string {
			_, rest, found := strings.Cut(get(t, leader.ClientURL+"/metrics"), "\nrusd_server_lease_reads_total ")
			if !found {
				t.Fatal("the counter is missing")
			}
			return strings.Fields(rest)[0]
		}
		h.Check(t, cluster.Lead(leader))
		before := counter()
		_, err := pb.NewKVClient(leader.Conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("key")})
		return counter() != before, err
	}
	until := func(want bool) {
		t.Helper()
		h.Check(t, h.Until(patience, func() error {
			got, err := byLease()
			if got != want {
				return errors.Join(err, fmt.Errorf("served by lease: %t", got))
			}
			return err
		}))
	}
	until(true)

	// A clean stop outlasts the member's promises. Then only etcd answers heartbeats.
	h.Check(t, cluster.Members[1].Terminate(patience))
	for range 20 {
		if got, _ := byLease(); got {
			t.Fatal("a read is served by lease, and the only follower is etcd")
		}
	}
	until(false)
}
