package proxy

import (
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
