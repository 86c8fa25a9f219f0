package differential

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"rusd/tests/harness"
)

// proxied compares one server behind rusd's proxy with the other one, which is called directly.
type proxied struct {
	title, namespace string
	beforeEtcd       bool
	// shortFiles are the files of cases in a short run.
	shortFiles []string
}

var proxies = []proxied{
	{title: "rusd", shortFiles: []string{"watch", "metadata", "kv_range_stream"}},
	{title: "namespace", namespace: "ns/", shortFiles: []string{"kubernetes", "kv_txn", "recipes"}},
	{title: "etcd", beforeEtcd: true, shortFiles: []string{"kubernetes"}},
}

func (p proxied) start(flags ...string) (*harness.Pair, error) {
	pair, err := harness.StartPair(flags...)
	if err != nil {
		return nil, err
	}
	behind := pair.Subject
	if p.beforeEtcd {
		behind = pair.Etcd
	}
	if err := behind.UseProxy("--namespace=" + p.namespace); err != nil {
		pair.Close()
		return nil, err
	}
	if p.namespace != "" {
		maskPrefix(pair, p.namespace)
	}
	return pair, nil
}

// maskPrefix hides what the prefix changes: the hash of the stored keys, and the size of a request.
func maskPrefix(pair *harness.Pair, prefix string) {
	mask := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		err := invoke(ctx, method, request, reply, conn, options...)
		if hashed, ok := reply.(*pb.HashKVResponse); ok {
			hashed.Hash = 1
		}
		if text, _, found := strings.Cut(status.Convert(err).Message(), "larger than max ("); found {
			return status.Error(status.Code(err), text+"larger than max")
		}
		return err
	}
	for _, side := range pair.Sides() {
		chain := []grpc.UnaryClientInterceptor{mask}
		if side == pair.Subject {
			chain = append(chain, prefixPermissions(prefix))
		}
		side.Conn.Close()
		side.Conn = harness.Must(grpc.NewClient(side.Conn.Target(), grpc.WithChainUnaryInterceptor(chain...),
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30), grpc.WaitForReady(true))))
	}
}

// prefixPermissions grants as an operator must. Roles belong to the whole cluster, so they name the stored keys.
func prefixPermissions(prefix string) grpc.UnaryClientInterceptor {
	stored := func(key []byte) []byte {
		if len(key) == 0 || string(key) == "\x00" {
			return key
		}
		return append([]byte(prefix), key...)
	}
	return func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		switch r := request.(type) {
		case *pb.AuthRoleGrantPermissionRequest:
			if r.Perm != nil {
				perm := &authpb.Permission{PermType: r.Perm.PermType, Key: stored(r.Perm.Key), RangeEnd: stored(r.Perm.RangeEnd)}
				request = &pb.AuthRoleGrantPermissionRequest{Name: r.Name, Perm: perm}
			}
		case *pb.AuthRoleRevokePermissionRequest:
			request = &pb.AuthRoleRevokePermissionRequest{Role: r.Role, Key: stored(r.Key), RangeEnd: stored(r.RangeEnd)}
		}
		err := invoke(ctx, method, request, reply, conn, options...)
		if role, ok := reply.(*pb.AuthRoleGetResponse); ok {
			for _, perm := range role.Perm {
				perm.Key, perm.RangeEnd = bytes.TrimPrefix(perm.Key, []byte(prefix)), bytes.TrimPrefix(perm.RangeEnd, []byte(prefix))
			}
		}
		return err
	}
}

func needsRusd(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("etcd's proxy does not answer as a member does")
	}
	t.Parallel()
}

func TestScriptsThroughTheProxy_O21(t *testing.T) {
	needsRusd(t)
	for _, p := range proxies {
		files := map[string][]*Case{}
		for _, c := range harness.Must(Load("cases")) {
			if p.namespace != "" && c.Title == openEnd {
				t.Run(p.title+"/"+openEnd, p.refusesAnOverlapWithAnOpenEnd)
			} else if c.Title == historyHeader {
				t.Run(p.title+"/"+historyHeader, p.namesARevisionThatItKnowsToBeComplete)
			} else if c.File != "http" && harness.Size(slices.Contains(p.shortFiles, c.File), true) {
				files[c.File] = append(files[c.File], c)
			}
		}
		for file, cases := range files {
			t.Run(p.title+"/"+file, func(t *testing.T) {
				t.Parallel()
				runGroup(t, p.start, cases)
			})
		}
	}
}

const openEnd = "KV-T07 a delete with an open end is not seen as overlapping"

// In a namespace an open end becomes the end of the prefix, so the cluster sees the overlap. This asserts that
// documented difference.
func (p proxied) refusesAnOverlapWithAnOpenEnd(t *testing.T) {
	pair := harness.Must(p.start())
	defer pair.Close()
	kv := pb.NewKVClient(pair.Subject.Conn)
	putAndDeleteFrom := func(key string) error {
		_, err := kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte{0}}}},
			{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("b")}}},
		}})
		return err
	}
	if err := putAndDeleteFrom("a"); !strings.Contains(status.Convert(err).Message(), "duplicate key") {
		t.Errorf("an overlapping delete and put: got %v, want the error for a duplicate key", err)
	}
	harness.Check(t, putAndDeleteFrom("c"))
}

const historyHeader = "W-13 the header of the last response of history has the current revision"

// The proxy cannot trust a member's header, because etcd's runs ahead. So its own may stop at the last event.
func (p proxied) namesARevisionThatItKnowsToBeComplete(t *testing.T) {
	pair := harness.Must(p.start())
	defer pair.Close()
	conn := pair.Subject.Conn
	if p.beforeEtcd {
		conn = pair.Etcd.Conn
	}
	put := func(key string) int64 {
		return harness.Need(pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte(key)}))(t).Header.Revision
	}
	event, current := put("a"), put("b")
	stream := harness.Need(pb.NewWatchClient(conn).Watch(t.Context()))(t)
	create := &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: event}
	harness.Check(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	harness.Need(stream.Recv())(t)
	if got := harness.Need(stream.Recv())(t); len(got.Events) != 1 || got.Header.Revision < event || got.Header.Revision > current {
		t.Errorf("got %v, want one event and a header from %d to %d", got, event, current)
	}
}

func TestRandomSequencesThroughTheProxy(t *testing.T) {
	needsRusd(t)
	for _, p := range harness.Size(proxies[1:2], proxies) {
		t.Run(p.title, func(t *testing.T) {
			randomSequences(t, func() (*harness.Pair, error) { return p.start() })
		})
	}
}

func TestPermissionsThroughTheProxy(t *testing.T) {
	needsRusd(t)
	for _, caller := range matrixCallers {
		if !harness.Size(strings.HasPrefix(caller.title, "revoked") || caller.title == "exact", true) {
			continue
		}
		t.Run(caller.title, func(t *testing.T) {
			t.Parallel()
			var flags []string
			if caller.expires {
				flags = []string{"--auth-token-ttl=1"}
			}
			pair := authPair(t, nil, flags...)
			harness.Check(t, pair.Subject.UseProxy())
			caller.compare(t, pair, false)
		})
	}
}
