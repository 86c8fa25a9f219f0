package proxy

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	election "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	h "rusd/tests/harness"
)

const waitWarning = "give --namespace-locks=false"

// besideEtcdsProxy starts a member with the leases 1 to 3, and etcd's proxy with the namespace ns/.
func besideEtcdsProxy(t *testing.T) (member, theirs client) {
	t.Parallel()
	member = startMember(t, h.SubjectBin())
	process := h.Need(h.StartProxy(h.EtcdBin(), "grpc-proxy", "--namespace=ns/", "--endpoints="+member.Addr))(t)
	t.Cleanup(process.Close)
	for id := range int64(3) {
		h.Need(pb.NewLeaseClient(member.conn).LeaseGrant(member.ctx, &pb.LeaseGrantRequest{ID: id + 1, TTL: 600}))(t)
	}
	return member, connect(t, process)
}

// acquire gives the granted key and the error.
type acquire func(c client, name string, lease int64) string

func take(c client, name string, lease int64) string {
	held, err := lock.NewLockClient(c.conn).Lock(c.ctx, &lock.LockRequest{Name: []byte(name), Lease: lease})
	return fmt.Sprint(string(held.GetKey()), " ", err)
}

func campaign(c client, name string, lease int64) string {
	won, err := election.NewElectionClient(c.conn).Campaign(c.ctx, &election.CampaignRequest{Name: []byte(name), Lease: lease})
	return fmt.Sprint(string(won.GetLeader().GetKey()), " ", err)
}

func (a acquire) later(c client, name string, lease int64) chan string {
	waiter := make(chan string, 1)
	go func() { waiter <- a(c, name, lease) }()
	return waiter
}

func (c client) awaitCount(key, want string) {
	c.t.Helper()
	await(c.t, want, func() any { return h.Need(c.kv().Range(c.ctx, &pb.RangeRequest{Key: []byte(key)}))(c.t).Count })
}

func (c client) revoke(lease int64) {
	c.t.Helper()
	h.Need(pb.NewLeaseClient(c.conn).LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: lease}))(c.t)
}

func forLocksAndElections(t *testing.T, test func(t *testing.T, acquire acquire)) {
	t.Parallel()
	t.Run("lock", func(t *testing.T) { test(t, take) })
	t.Run("election", func(t *testing.T) { test(t, campaign) })
}

func TestWhatEtcdsProxyHoldsIsNotGranted(t *testing.T) {
	forLocksAndElections(t, func(t *testing.T, acquire acquire) {
		member, theirs := besideEtcdsProxy(t)
		ours := start(t, "grpc-proxy", member.Addr, "--namespace=ns/")
		equal(t, acquire(theirs, "job", 1), "job/1 <nil>")
		// Neither an ordinary key nor the caller's own session is another holder.
		member.put("free/1", "")
		equal(t, acquire(ours, "free", 2), "free/2 <nil>")
		equal(t, acquire(theirs, "own", 3), "own/3 <nil>")
		equal(t, acquire(ours, "own", 3), "own/3 <nil>")
		equal(t, strings.Contains(ours.LogTail(20), waitWarning), false)

		waiter := acquire.later(ours, "job", 2)
		ours.awaitLog(waitWarning)
		member.awaitCount("ns/job/2", "0")
		equal(t, len(waiter), 0)
		member.revoke(1)
		equal(t, <-waiter, "job/2 <nil>")
	})
}

func TestAHolderThatAppearsDuringTheWaitIsSeen(t *testing.T) {
	forLocksAndElections(t, func(t *testing.T, acquire acquire) {
		member, theirs := besideEtcdsProxy(t)
		ours := start(t, "grpc-proxy", member.Addr, "--namespace=ns/")
		equal(t, acquire(ours, "job", 1), "job/1 <nil>")
		waiter := acquire.later(ours, "job", 2)
		member.awaitCount("ns/job/2", "1")
		// etcd's proxy does not see the prefixed keys.
		equal(t, acquire(theirs, "job", 3), "job/3 <nil>")
		member.revoke(1)
		member.awaitCount("ns/job/2", "0")
		equal(t, len(waiter), 0)
		member.revoke(3)
		equal(t, <-waiter, "job/2 <nil>")
	})
}

func TestALockNeedsNoPermissionOutsideItsNamespace(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	h.Connect(t, member.Server, "").EnableAuth(t)
	root := member.as("root")
	permission := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("ns/"), RangeEnd: []byte("ns0")}
	grant := &pb.AuthRoleGrantPermissionRequest{Name: "reader", Perm: permission}
	h.Need(pb.NewAuthClient(root.conn).RoleGrantPermission(root.ctx, grant))(t)
	h.Need(pb.NewLeaseClient(root.conn).LeaseGrant(root.ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 600}))(t)
	equal(t, take(start(t, "grpc-proxy", member.Addr, "--namespace=ns/").as("reader"), "job", 1), "job/1 <nil>")
}

func TestLocksWithoutThePrefixShareAQueueWithEtcdsProxy(t *testing.T) {
	member, theirs := besideEtcdsProxy(t)
	bare := start(t, "grpc-proxy", member.Addr, "--namespace=ns/", "--namespace-locks=false")
	equal(t, take(theirs, "job", 1), "job/1 <nil>")
	waiter := acquire(take).later(bare, "job", 3)
	member.awaitCount("job/3", "1")
	equal(t, len(waiter), 0)
	leader := h.Need(election.NewElectionClient(bare.conn).Leader(bare.ctx, &election.LeaderRequest{Name: []byte("job")}))(t)
	equal(t, string(leader.Kv.Key), "job/1")
	// The holder closes its session after the switch.
	bare.revoke(1)
	equal(t, <-waiter, "job/3 <nil>")
}
