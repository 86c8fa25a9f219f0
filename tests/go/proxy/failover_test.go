package proxy

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func TestCallsMoveOnFromAFrozenOrKilledMember(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		// Members of two clusters: the revision shows which one has answered.
		live, victim := startMember(t, bin), startMember(t, bin)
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
