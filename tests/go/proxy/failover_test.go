package proxy

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	h "rusd/tests/harness"
)

func TestCallsMoveOnFromAFrozenOrKilledMember(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		// The revision shows which one has answered.
		live, victim := startTwin(t, bin), startTwin(t, bin)
		revision := live.put("k", "")
		proxy := start(t, "grpc-proxy", live.Addr+","+victim.Addr)
		renewals := h.Need(pb.NewLeaseClient(proxy.conn).LeaseKeepAlive(proxy.ctx))(t)
		renew := func() int64 {
			h.Check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			return h.Need(renewals.Recv())(t).Header.Revision
		}
		read := func() int64 {
			return h.Need(proxy.kv().Range(proxy.ctx, &pb.RangeRequest{Key: []byte("k")}))(t).Header.Revision
		}
		defer syscall.Kill(victim.Pid(), syscall.SIGCONT)
		for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
			h.Check(t, syscall.Kill(victim.Pid(), syscall.SIGCONT))
			await(t, "true", func() any { return read() != read() })
			h.Check(t, syscall.Kill(victim.Pid(), signal))
			// A signal takes effect a moment later. Without failover, one call of each pair fails or never returns.
			await(t, "true", func() any { return read() == revision && read() == revision })
			equal(t, renew()+renew(), 2*revision)
		}
		contains(t, proxy.LogTail(20), `closed the connections to a silent endpoint","endpoint":"`+victim.ClientURL)
	})
}

func TestAWatchMovesOnFromAFrozenMember(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	// A gateway and a link stand in for two members of one cluster. The second is reachable only after the watch has begun.
	first, link := start(t, "gateway", member.Addr), newLink(t, "")
	proxy := start(t, "grpc-proxy", first.Addr+","+link.addr)
	events := proxy.watch(prefix("/k/"))
	link.cut(member.Addr)
	h.Check(t, syscall.Kill(first.Pid(), syscall.SIGSTOP))
	defer syscall.Kill(first.Pid(), syscall.SIGCONT)
	await(t, "true", func() any { return strings.Contains(proxy.LogTail(20), "closed the connections to a silent endpoint") })
	events.expect(2, member.put("/k/", ""))
}

func TestALearnerAmongTheEndpointsIsSkipped(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		cluster := h.Need(h.StartCluster([]h.Options{{Bin: bin}}, "--strict-reconfig-check=false"))(t)
		t.Cleanup(cluster.Close)
		voter, learner := cluster.Members[0], h.Need(cluster.Reserve(h.Options{Bin: bin}))(t)
		h.Check(t, cluster.AddLearner(learner, voter))
		put := &pb.PutRequest{Key: []byte("k")}
		alone := start(t, "grpc-proxy", learner.Addr)
		contains(t, errorOf(alone.kv().Put(alone.ctx, put)), "rpc not supported for learner")

		// The namespace takes calls through the code that reads their messages.
		for _, namespace := range []string{"", "ns/"} {
			proxy := start(t, "grpc-proxy", learner.Addr+","+voter.Addr, "--namespace="+namespace)
			leases := pb.NewLeaseClient(proxy.conn)
			renewals := h.Need(leases.LeaseKeepAlive(proxy.ctx))(t)
			for i := range 4 {
				// Passes differ in length, so that each kind of call starts at both endpoints.
				for range i {
					proxy.put("k", "")
				}
				request := prefix(fmt.Sprint(i, "/"))
				request.StartRevision = proxy.put(string(request.Key), "")
				proxy.watch(request).expect(request.StartRevision, request.StartRevision)
				lease := h.Need(leases.LeaseGrant(proxy.ctx, &pb.LeaseGrantRequest{TTL: 600}))(t)
				h.Check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease.ID}))
				equal(t, h.Need(renewals.Recv())(t).TTL, 600)
			}
		}
	})
}

func TestWithoutAQuorumHistoryIsReplayedToThoseWhoMayReadIt(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		// A simple token would not outlast the restart.
		tokens := "--auth-token=jwt,ttl=1h,sign-method=HS256,priv-key=" + h.File(t, []byte(strings.Repeat("k", 32)))
		cluster := h.Need(h.StartCluster([]h.Options{{Bin: bin}, {Bin: bin}},
			"--heartbeat-interval=50", "--election-timeout=500", "--bcrypt-cost=4", tokens))(t)
		t.Cleanup(cluster.Close)
		survivor, lost := connect(t, cluster.Members[0].Server), cluster.Members[1]
		h.Connect(t, survivor.Server, "").EnableAuth(t)
		proxy := start(t, "grpc-proxy", survivor.Addr+","+lost.Addr)
		admin, reader := survivor.as("root"), survivor.as("reader")
		reader.conn = proxy.conn
		before := reader.watch(prefix("/k/"))
		revision := admin.put("/k/a/", "")
		before.expect(revision, revision)
		lost.Kill()
		survivor.awaitSeries("/metrics", "etcd_server_has_leader", 0)

		streams := []stream{before}
		// The first range has a watcher already, and the second has none.
		for _, request := range []*pb.WatchCreateRequest{prefix("/k/"), prefix("/k/a/")} {
			request.StartRevision = 1
			streams = append(streams, reader.watch(request))
			streams[len(streams)-1].expect(revision, revision)
			contains(t, proxy.watch().create(request), "user name is empty")
		}
		contains(t, reader.watch().create(prefix("/")), "permission denied")
		strict := reader.with("hasleader", "true").watch()
		h.Check(t, strict.Send(creating(prefix("/k/"))))
		contains(t, errorOf(strict.Recv()), "etcdserver: no leader")

		h.Check(t, lost.Relaunch())
		h.Check(t, h.Until(h.Patience, func() error {
			return errorOf(admin.kv().Put(admin.ctx, &pb.PutRequest{Key: []byte("/k/a/")}))
		}))
		for _, s := range streams {
			s.expect(revision+1, revision+1)
		}
	})
}

// The proxy misses a revocation and a write. Then the cluster loses its quorum, and a new watcher asks for history.
func TestWithoutAQuorumNewHistoryReachesNoRevokedWatcher_W08(t *testing.T) {
	t.Parallel()
	rusd := h.Options{Bin: h.SubjectBin()}
	cluster := h.Need(h.StartCluster([]h.Options{rusd, rusd}, "--heartbeat-interval=50", "--election-timeout=500", "--bcrypt-cost=4"))(t)
	t.Cleanup(cluster.Close)
	survivor := connect(t, cluster.Members[0].Server)
	h.Connect(t, survivor.Server, "").EnableAuth(t)
	link := newLink(t, survivor.Addr)
	proxy := start(t, "grpc-proxy", link.addr)
	admin, root, revoked := survivor.as("root"), proxy.as("root"), proxy.as("reader").watch(prefix("/k/"))
	link.cut("")
	h.Need(pb.NewAuthClient(admin.conn).UserRevokeRole(admin.ctx, &pb.AuthUserRevokeRoleRequest{Name: "reader", Role: "reader"}))(t)
	revision := admin.put("/k/", "")
	cluster.Members[1].Kill()
	survivor.awaitSeries("/metrics", "etcd_server_has_leader", 0)
	link.cut(survivor.Addr)
	request := prefix("/k/")
	request.StartRevision = 1
	root.watch(request).expect(revision, revision)
	contains(t, errorOf(revoked.Recv()), "Unavailable desc = the cluster no longer accepts")
}

func TestTheListOfProxiesOutlastsTheMembers(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	flags := []string{"--resolver-prefix=proxies", "--resolver-ttl=600"}
	first := start(t, "grpc-proxy", member.Addr, flags...)
	start(t, "grpc-proxy", member.Addr, flags...)
	listed := func() any {
		return len(h.Need(pb.NewClusterClient(first.conn).MemberList(first.ctx, &pb.MemberListRequest{}))(t).Members)
	}
	await(t, "2", listed)
	member.Kill()
	equal(t, listed(), 2)
}

// failingMember starts a mock that names the cluster of a member, and answers every other call with an error.
// It returns its address and its count of those calls.
func failingMember(t *testing.T, member client, answer func(context.Context) error) (string, *atomic.Int64) {
	listener, calls := h.Need(net.Listen("tcp", freeAddr()))(t), new(atomic.Int64)
	header := h.Need(pb.NewMaintenanceClient(member.conn).Status(member.ctx, &pb.StatusRequest{}))(t).Header
	mock := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
		var first pb.WatchRequest
		if method, _ := grpc.MethodFromServerStream(call); method == pb.Watch_Watch_FullMethodName && call.RecvMsg(&first) == nil {
			if create := first.GetCreateRequest(); bytes.Equal(create.GetKey(), create.GetRangeEnd()) {
				return call.SendMsg(&pb.WatchResponse{Header: header, Created: true, Canceled: true})
			}
		}
		calls.Add(1)
		return answer(call.Context())
	}))
	go mock.Serve(listener)
	t.Cleanup(mock.Stop)
	return listener.Addr().String(), calls
}

// besideAFailingMember starts a proxy, and waits until it uses both the member and such a mock.
func besideAFailingMember(t *testing.T, member client, answer func(context.Context) error) client {
	mock, calls := failingMember(t, member, answer)
	proxy := start(t, "grpc-proxy", member.Addr+","+mock)
	await(t, "true", func() any {
		_, err := proxy.kv().Range(proxy.with("hasleader", "true").ctx, &pb.RangeRequest{Key: []byte("k")})
		return err == nil && calls.Load() > 0
	})
	return proxy
}

func TestASickMemberIsSkippedUnlessItMayHaveWritten(t *testing.T) {
	t.Parallel()
	member, put := startMember(t, h.SubjectBin()), &pb.PutRequest{Key: []byte("k")}
	proxy := besideAFailingMember(t, member, func(context.Context) error { return rpctypes.ErrGRPCUnhealthy })
	for i := range int64(4) {
		equal(t, proxy.put("k", ""), 2+i)
	}

	proxy = besideAFailingMember(t, member, func(context.Context) error { return rpctypes.ErrGRPCTimeout })
	for range 4 {
		h.Need(proxy.kv().Range(proxy.ctx, &pb.RangeRequest{Key: put.Key}))(t)
	}
	await(t, rpctypes.ErrGRPCTimeout.Error(), func() any { return errorOf(proxy.kv().Put(proxy.ctx, put)) })
}

func TestAMemberWithoutALeaderIsAvoided(t *testing.T) {
	t.Parallel()
	proxy := besideAFailingMember(t, startMember(t, h.SubjectBin()), func(call context.Context) error {
		if metadata.ValueFromIncomingContext(call, "hasleader") == nil {
			<-call.Done()
		}
		return rpctypes.ErrGRPCNoLeader
	})
	h.Check(t, h.Until(h.Patience, func() (err error) {
		ctx, cancel := context.WithTimeout(proxy.ctx, 2*time.Second)
		defer cancel()
		for i := 0; i < 4 && err == nil; i++ {
			_, err = proxy.kv().Put(ctx, &pb.PutRequest{Key: []byte("k")})
		}
		return err
	}))
}

func TestWatchesDoNotAllReconnectAtOnce(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	link := newLink(t, member.Addr)
	events := start(t, "grpc-proxy", link.addr).watch()
	const keys = 300
	for i := range keys {
		equal(t, events.create(prefix(fmt.Sprint(i, "/"))), "")
	}
	var ended atomic.Int64
	slow, calls := failingMember(t, member, func(call context.Context) error {
		<-call.Done()
		ended.Add(1)
		return call.Err()
	})
	link.cut(slow)
	await(t, "true", func() any { return calls.Load() > 100 })
	time.Sleep(500 * time.Millisecond)
	equal(t, calls.Load()-ended.Load() < keys, true)
	link.cut(member.Addr)
	member.awaitSeries("/metrics", watchesOnMember, keys)
	events.expect(2, member.put("0/", ""))
}
