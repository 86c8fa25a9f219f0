package operations

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
)

// electionErrors are what move-leader returns if an election interferes.
var electionErrors = []string{
	"etcdserver: not leader",
	"etcdserver: no leader",
	"etcdserver: leader changed",
	"etcdserver: request timed out, leader transfer took too long",
}

func TestLeaderPriorityBesideEtcd(t *testing.T) {
	if h.SelfCheck() {
		t.Skip("etcd has no --leader-priority")
	}
	t.Parallel()
	with := func(priority string) h.Options {
		return h.Options{Bin: h.SubjectBin(), Flags: []string{"--leader-priority=" + priority}}
	}
	kinds := []h.Options{with("0"), with("5"), with("9"), {Bin: h.EtcdBin()}}
	cluster := h.Need(h.StartCluster(kinds, "--election-timeout=500", "--heartbeat-interval=50"))(t)
	defer cluster.Close()
	low, middle, high, etcd := cluster.Members[0], cluster.Members[1], cluster.Members[2], cluster.Members[3]
	move := func(from, to *h.Member) error {
		_, err := pb.NewMaintenanceClient(from.Conn).MoveLeader(t.Context(), &pb.MoveLeaderRequest{TargetID: to.ID})
		return err
	}
	// An etcd leader knows no priorities, so the test moves leadership away from it. That sets no hold.
	awaitLeader := func(want *h.Member) {
		t.Helper()
		h.Check(t, h.Until(2*patience, func() error {
			leader, err := cluster.Leader()
			if err != nil || leader == want {
				return err
			}
			if leader == etcd {
				err = move(etcd, low)
			}
			return fmt.Errorf("%s leads, not %s: %v", leader.Name, want.Name, err)
		}))
	}
	awaitLeader(high)

	// The member with the highest priority shuts down, and later returns.
	h.Check(t, high.Terminate(patience))
	awaitLeader(middle)
	h.Check(t, high.Restart())

	// An operator's choice holds. Only an election ends that, and adds a term.
	var before *pb.StatusResponse
	for attempt := 1; ; attempt++ {
		awaitLeader(high)
		h.Check(t, h.Until(patience, func() (err error) {
			before, err = high.Status()
			return err
		}))
		err := move(high, low)
		if err == nil {
			break
		}
		if attempt == 5 || !slices.Contains(electionErrors, status.Convert(err).Message()) {
			t.Fatalf("move-leader, attempt %d: %v", attempt, err)
		}
	}
	h.Check(t, h.Until(patience, func() error {
		if !strings.Contains(read(high.LogPath()), `"cause":"requested"`) {
			return errors.New("the former leader has not logged the request")
		}
		return nil
	}))
	const transfer = "transferring leadership to a member with a higher priority"
	logged := len(read(low.LogPath()))
	time.Sleep(3 * time.Second)
	if since := read(low.LogPath())[logged:]; strings.Contains(since, transfer) {
		if after, err := low.Status(); err == nil && after.RaftTerm <= before.RaftTerm+2 && after.Leader == middle.ID {
			t.Fatalf("the priorities have overridden the operator:\n%s", since)
		}
	}
}
