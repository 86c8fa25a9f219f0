package proxy

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

const disagreement = "--endpoints name different clusters"

// revision gives the revision of a linearizable read, or its error.
func (c client) revision() any {
	response, err := c.kv().Range(c.ctx, &pb.RangeRequest{Key: []byte("k")})
	if err != nil {
		return err
	}
	return response.Header.Revision
}

func (c client) awaitLog(text string) {
	c.t.Helper()
	await(c.t, "true", func() any {
		c.revision()
		return strings.Contains(c.LogTail(100), text)
	})
}

func TestOnlyTheClusterOfMostEndpointsIsServed(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		own, other := startMember(t, bin), startMember(t, bin)
		// An endpoint names its cluster without a login.
		h.Connect(t, own.Server, "").EnableAuth(t)
		proxy := start(t, "grpc-proxy", other.Addr+","+own.Addr+","+newLink(t, own.Addr).addr)
		root := proxy.as("root")
		for i := range int64(6) {
			equal(t, root.put("k", ""), 2+i)
		}
		proxy.awaitLog(disagreement)
		equal(t, other.revision(), any(int64(1)))
	})
}

func TestATieServesNothingUntilItEnds(t *testing.T) {
	t.Parallel()
	own, other := startMember(t, h.SubjectBin()), startMember(t, h.SubjectBin())
	link := newLink(t, other.Addr)
	proxy := start(t, "grpc-proxy", own.Addr+","+link.addr)
	for range 4 {
		contains(t, errorOf(proxy.kv().Put(proxy.ctx, &pb.PutRequest{Key: []byte("k")})), disagreement)
	}
	link.cut(own.Addr)
	await(t, "1", proxy.revision)
}

func TestAWatchNeverContinuesOnAnotherCluster(t *testing.T) {
	t.Parallel()
	own, other := startMember(t, h.SubjectBin()), startMember(t, h.SubjectBin())
	first, second := newLink(t, ""), newLink(t, "")
	proxy := start(t, "grpc-proxy", own.Addr+","+first.addr+","+second.addr)
	events := proxy.watch(prefix("/k/"))
	other.put("/k/", "foreign")
	// The first endpoint stays up, as a member does that a restore has left behind.
	first.cut(other.Addr)
	second.cut(other.Addr)
	await(t, "2", proxy.revision)
	contains(t, errorOf(events.Recv()), "the cluster was replaced")
}

func TestAnotherClusterAdmitsNobodyToAWatch(t *testing.T) {
	t.Parallel()
	own, other, toOther := startMember(t, h.SubjectBin()), startMember(t, h.SubjectBin()), newLink(t, "")
	h.Connect(t, own.Server, "").EnableAuth(t)
	proxy := start(t, "grpc-proxy", own.Addr+","+newLink(t, own.Addr).addr+","+toOther.addr)
	proxy.as("root").watch(prefix("/k/"))
	toOther.cut(other.Addr)
	proxy.awaitLog(disagreement)
	for range 6 {
		contains(t, proxy.watch().create(prefix("/k/")), "user name is empty")
	}
}
