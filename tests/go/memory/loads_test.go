package memory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"rusd/tests/harness"
)

// large is the prefix of the keys with values of the largest size.
const large = "/large/"

func largeKeys() int { return harness.Size(16, 128) }

func largeKey() []byte { return keyOf(large, rand.N(largeKeys())) }

func direct(m *harness.Member) (*grpc.ClientConn, error) { return harness.DialTLS(m.Addr, m.TLS()) }

func gateway(m *harness.Member) (*grpc.ClientConn, error) {
	return harness.DialGateway(m.ClientURL, m.TLS())
}

// loads has a row for each kind of request. Its callers share one connection to each member.
var loads = []struct {
	name    string
	callers int
	pause   time.Duration
	dial    func(*harness.Member) (*grpc.ClientConn, error)
	call    func(context.Context, *grpc.ClientConn) error
}{
	{"put", 16, 0, direct, putLarge},
	{"put, gateway", 4, time.Second, gateway, putLarge},
	{"put, gzip", 16, 2 * time.Second, direct, putCompressed},
	{"put, small", 100, 100 * time.Millisecond, direct, putSmall},
	{"get", 100, 2 * time.Second, direct, get},
	{"get, gateway", 4, time.Second, gateway, get},
	{"list", 8, time.Second, direct, list},
	{"list, gateway", 2, 3 * time.Second, gateway, list},
	{"range stream", 2, 5 * time.Second, direct, rangeStream},
	{"txn", 4, time.Second, direct, rewrite},
	{"fill and delete", 2, 0, direct, fillAndDelete},
	{"watch", 8, time.Second, direct, follow},
	{"watch, WebSocket", 1, 5 * time.Second, gateway, follow},
	{"watch, stalled", 100, time.Second, direct, stall},
	{"lease, lock, election", 2, time.Second, direct, coordinate},
	{"compact", 1, 5 * time.Second, direct, compact},
	{"maintenance", 1, 15 * time.Second, direct, maintain},
}

func errorOf[T any](_ T, err error) error { return err }

func drain[T any](stream grpc.ServerStreamingClient[T], err error) error {
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func putLarge(ctx context.Context, conn *grpc.ClientConn) error {
	return errorOf(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: largeKey(), Value: valueOf(rand.N(1000), valueMax), PrevKv: rand.N(2) == 0}))
}

func putCompressed(ctx context.Context, conn *grpc.ClientConn) error {
	return errorOf(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: largeKey(), Value: make([]byte, valueMax)}, grpc.UseCompressor(gzip.Name)))
}

func putSmall(ctx context.Context, conn *grpc.ClientConn) error {
	return errorOf(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: keyOf("/small/", rand.N(20_000)), Value: noise[:rand.N(1<<rand.N(16))]}))
}

func get(ctx context.Context, conn *grpc.ClientConn) error {
	return errorOf(pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: largeKey()}))
}

// list asks for one key, for all keys, or for anything in between.
func list(ctx context.Context, conn *grpc.ClientConn) error {
	prefix := []string{large, "/small/", "/"}[rand.N(3)]
	request := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: endOf(prefix), Limit: rand.N[int64](1 << rand.N(8)), KeysOnly: rand.N(4) == 0}
	if rand.N(4) == 0 {
		request.SortOrder, request.SortTarget = pb.RangeRequest_DESCEND, pb.RangeRequest_SortTarget(rand.N(5))
	}
	return errorOf(pb.NewKVClient(conn).Range(ctx, request))
}

func rangeStream(ctx context.Context, conn *grpc.ClientConn) error {
	return drain(pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte("/"), RangeEnd: endOf("/")}))
}

// rewrite is a small request that reads and writes up to 128 large values.
func rewrite(ctx context.Context, conn *grpc.ClientConn) error {
	txn := &pb.TxnRequest{}
	for n := range min(largeKeys(), 1<<rand.N(8)) {
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: keyOf(large, n)}}}
		if rand.N(2) == 0 {
			op = putOp(&pb.PutRequest{Key: keyOf(large, n), IgnoreValue: true, PrevKv: rand.N(2) == 0})
		}
		txn.Success = append(txn.Success, op)
	}
	return errorOf(pb.NewKVClient(conn).Txn(ctx, txn))
}

func fillAndDelete(ctx context.Context, conn *grpc.ClientConn) error {
	prefix, size := fmt.Sprint("/bulk/", rand.N(2)), 100+rand.N(1<<rand.N(20))
	filled := fill(ctx, conn, prefix, 0, min(5000, 30<<20/size), size)
	if _, err := remove(ctx, conn, prefix, true); !isRefusal(err) {
		return errors.Join(filled, err)
	}
	return errors.Join(filled, errorOf(remove(ctx, conn, prefix, false)))
}

// follow watches all keys, and panics if it misses a revision.
func follow(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := watch(ctx, conn, &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true, Fragment: rand.N(2) == 0})
	var last int64
	for left := 30; err == nil && left > 0; left-- {
		var response *pb.WatchResponse
		if response, err = stream.Recv(); response.GetCanceled() {
			return fmt.Errorf("canceled: compacted at %d", response.CompactRevision)
		}
		for _, event := range response.GetEvents() {
			if revision := event.Kv.ModRevision; last != 0 && revision != last && revision != last+1 {
				panic(fmt.Sprintf("a watcher got revision %d after %d", revision, last))
			}
			last = event.Kv.ModRevision
		}
	}
	return err
}

// stall opens a watch and never reads it.
func stall(ctx context.Context, conn *grpc.ClientConn) error {
	pause(ctx, rand.N(3*time.Second))
	_, err := watch(ctx, conn, &pb.WatchCreateRequest{Key: largeKey(), RangeEnd: endOf(large), PrevKv: true})
	pause(ctx, rand.N(20*time.Second))
	return err
}

func coordinate(ctx context.Context, conn *grpc.ClientConn) error {
	leases, elections := pb.NewLeaseClient(conn), v3electionpb.NewElectionClient(conn)
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 30})
	if err != nil {
		return err
	}
	name := fmt.Append(nil, "/election/", lease.ID)
	renewals, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	return errors.Join(
		renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease.ID}),
		errorOf(renewals.Recv()),
		errorOf(v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("/lock"), Lease: lease.ID})),
		errorOf(elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: lease.ID, Value: noise[:valueMax]})),
		errorOf(elections.Leader(ctx, &v3electionpb.LeaderRequest{Name: name})),
		errorOf(leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease.ID, Keys: true})),
		errorOf(leases.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})),
		errorOf(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID})),
	)
}

func compact(ctx context.Context, conn *grpc.ClientConn) error {
	status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	pause(ctx, 3*time.Second)
	return errorOf(pb.NewKVClient(conn).Compact(ctx, &pb.CompactionRequest{Revision: status.Header.Revision}))
}

func maintain(ctx context.Context, conn *grpc.ClientConn) error {
	switch client := pb.NewMaintenanceClient(conn); rand.N(3) {
	case 0:
		return drain(client.Snapshot(ctx, &pb.SnapshotRequest{}))
	case 1:
		return errorOf(client.HashKV(ctx, &pb.HashKVRequest{}))
	default:
		return errorOf(client.Defragment(ctx, &pb.DefragmentRequest{}))
	}
}
