package proxy

import (
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func TestKeepAlivesTakeAFrozenMemberOutOfUse(t *testing.T) {
	t.Parallel()
	// Members of two clusters: the revision shows which one has answered.
	live, frozen := startMember(t, h.SubjectBin()), startMember(t, h.SubjectBin())
	revision := live.put("k", "")
	proxy := start(t, "grpc-proxy", live.Addr+","+frozen.Addr)
	renewals := h.Need(pb.NewLeaseClient(proxy.conn).LeaseKeepAlive(proxy.ctx))(t)
	renew := func() int64 {
		h.Check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		return h.Need(renewals.Recv())(t).Header.Revision
	}
	await(t, "true", func() any { return renew() != renew() })
	h.Check(t, syscall.Kill(frozen.Pid(), syscall.SIGSTOP))
	defer syscall.Kill(frozen.Pid(), syscall.SIGCONT)
	// The proxy gives up the old connection, and reports that a new one fails.
	await(t, "true", func() any {
		return renew() == revision && strings.Contains(proxy.LogTail(20), `cannot connect to an endpoint","endpoint":"`+frozen.ClientURL)
	})
	h.Check(t, syscall.Kill(frozen.Pid(), syscall.SIGCONT))
	await(t, "true", func() any { return renew() != revision })
}
