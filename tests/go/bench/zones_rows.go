package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
)

// zoneLoad stores what a row needs, and returns its operation.
type zoneLoad func(*zoneClient) zoneCall

type zoneRow struct {
	name    string
	callers int
	prepare zoneLoad
}

// rowsFor has one row for each number of callers.
func rowsFor(name string, prepare zoneLoad, callers ...int) (rows []zoneRow) {
	for _, count := range callers {
		rows = append(rows, zoneRow{fmt.Sprint(name, ", ", count), count, prepare})
	}
	return rows
}

var plainRows = slices.Concat(
	rowsFor("put", putting(256), 1, 16, 500),
	rowsFor("put of 15 kB", putting(15_000), 1, 64),
	rowsFor("put of 1 MB", putting(1_000_000), 1, 8),
	rowsFor("txn of 128 puts", unprepared(putBatch), 32),
	rowsFor("txn that compares a range", withKeys(1100, 8, compareRange), 32),
	rowsFor("put and delete a prefix", unprepared(putAndDelete), 32),
	rowsFor("get", withKeys(1, 256, getStored), 1, 16),
	rowsFor("list of 600 small keys", withKeys(600, 64, listStored), 16),
	rowsFor("list of 7.5 MB", withKeys(500, 15_000, listStored), 1, 4),
	rowsFor("streamed list of 7.5 MB", withKeys(500, 15_000, streamStored), 1),
	rowsFor("grant and revoke", unprepared(grantAndRevoke), 32),
	rowsFor("renewal", withLeases(1, renewAll), 1, 64),
	rowsFor("100 renewals on a stream", withLeases(100, renewAll), 1),
	rowsFor("time to live", withLeases(1, queryTTL), 1, 32),
	rowsFor("list of leases", withLeases(100, listLeases), 1),
	rowsFor("put until its event", putUntilEvent, 1),
	rowsFor("200 watches created on a stream", unprepared(createWatches), 1),
	rowsFor("replay of 15 MB", replayStored, 1),
	rowsFor("progress request", requestProgress, 1),
	rowsFor("Lock and Unlock of 32 locks", withLeases(32, locking(32)), 32),
	rowsFor("Lock and Unlock of one lock", withLeases(32, locking(1)), 32),
	rowsFor("STM increment", unprepared(increment), 16),
	rowsFor("list of members", unprepared(listMembers), 1),
	rowsFor("list of alarms", unprepared(listAlarms), 1),
	rowsFor("put and compact", unprepared(putAndCompact), 1),
)

var secureRows = slices.Concat(
	rowsFor("TLS user: put", putting(256), 1, 500),
	rowsFor("TLS user: get", withKeys(1, 256, getStored), 16),
	rowsFor("TLS user: list of 7.5 MB", withKeys(500, 15_000, listStored), 1),
	rowsFor("TLS user: put until its event", putUntilEvent, 1),
	rowsFor("TLS user: 100 renewals on a stream", onOpenStreams(withLeases(100, renewAll), 1), 1),
	rowsFor("TLS user: put on a lease of 10,000 keys", withLargeLease(putLeased), 16),
	rowsFor("TLS user: renewal of a lease of 10,000 keys", onOpenStreams(withLargeLease(renewAll), 16), 16),
)

// zoneOperation is a zoneCall with no state but the client's.
type zoneOperation func(ctx context.Context, c *zoneClient, caller int) error

func (op zoneOperation) on(c *zoneClient) zoneCall {
	return func(ctx context.Context, caller int) error { return op(ctx, c, caller) }
}

func unprepared(op zoneOperation) zoneLoad { return op.on }

func withKeys(count, size int, op zoneOperation) zoneLoad {
	return func(c *zoneClient) zoneCall {
		c.fill(count, size)
		return op.on(c)
	}
}

func withLeases(count int, op zoneOperation) zoneLoad {
	return func(c *zoneClient) zoneCall {
		c.grant(count)
		return op.on(c)
	}
}

func withLargeLease(op zoneOperation) zoneLoad {
	return func(c *zoneClient) zoneCall {
		c.grant(1)
		c.fill(10_000, 8, clientv3.WithLease(c.leases[0]))
		return op.on(c)
	}
}

// putting cycles through 4 MB of values, so that compression finds no repeats within a batch.
func putting(size int) zoneLoad {
	return func(c *zoneClient) zoneCall {
		values := make([]string, 4_000_000/size)
		for i := range values {
			values[i] = halfRandom(size)
		}
		var sent atomic.Int64
		return func(ctx context.Context, caller int) error {
			return errOf(c.Put(ctx, callerKey(caller), values[int(sent.Add(1))%len(values)]))
		}
	}
}

func putLeased(ctx context.Context, c *zoneClient, caller int) error {
	return errOf(c.Put(ctx, callerKey(caller), "v", clientv3.WithLease(c.leases[0])))
}

func putBatch(ctx context.Context, c *zoneClient, caller int) error {
	return errOf(c.Txn(ctx).Then(putOps(callerKey(caller), 128, 1)...).Commit())
}

func compareRange(ctx context.Context, c *zoneClient, caller int) error {
	allExist := clientv3.Compare(clientv3.ModRevision(storedPrefix).WithPrefix(), ">", 0)
	return errOf(c.Txn(ctx).If(allExist).Then(clientv3.OpPut(callerKey(caller), "v")).Commit())
}

func putAndDelete(ctx context.Context, c *zoneClient, caller int) error {
	if _, err := c.Put(ctx, callerKey(caller)+"key", "v"); err != nil {
		return err
	}
	return errOf(c.Delete(ctx, callerKey(caller), clientv3.WithPrefix()))
}

func putAndCompact(ctx context.Context, c *zoneClient, caller int) error {
	put, err := c.Put(ctx, callerKey(caller), "v")
	if err != nil {
		return err
	}
	return errOf(c.Compact(ctx, put.Header.Revision))
}

func increment(ctx context.Context, c *zoneClient, caller int) error {
	return errOf(concurrency.NewSTM(c.Client, func(stm concurrency.STM) error {
		// A missing key counts as 0.
		count, _ := strconv.Atoi(stm.Get(callerKey(caller)))
		stm.Put(callerKey(caller), strconv.Itoa(count+1))
		return nil
	}, concurrency.WithAbortContext(ctx)))
}

func getStored(ctx context.Context, c *zoneClient, _ int) error {
	return errOf(c.Get(ctx, storedPrefix+"0"))
}

func listStored(ctx context.Context, c *zoneClient, _ int) error {
	return errOf(c.Get(ctx, storedPrefix, clientv3.WithPrefix()))
}

func streamStored(ctx context.Context, c *zoneClient, _ int) error {
	all := &pb.RangeRequest{Key: []byte(storedPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(storedPrefix))}
	parts, err := pb.NewKVClient(c.ActiveConnection()).RangeStream(ctx, all, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	for err == nil {
		if _, err = parts.Recv(); err == io.EOF {
			return nil
		}
	}
	return err
}

func listLeases(ctx context.Context, c *zoneClient, _ int) error  { return errOf(c.Leases(ctx)) }
func listMembers(ctx context.Context, c *zoneClient, _ int) error { return errOf(c.MemberList(ctx)) }
func listAlarms(ctx context.Context, c *zoneClient, _ int) error  { return errOf(c.AlarmList(ctx)) }

func grantAndRevoke(ctx context.Context, c *zoneClient, _ int) error {
	lease, err := c.Grant(ctx, 3600)
	if err != nil {
		return err
	}
	return errOf(c.Revoke(ctx, lease.ID))
}

func queryTTL(ctx context.Context, c *zoneClient, _ int) error {
	return errOf(c.TimeToLive(ctx, c.leases[0]))
}

// pipeline sends all requests before it reads a response. A stream can also refuse a request in its response.
func pipeline[Q, R any](stream grpc.BidiStreamingClient[Q, R], count int, request func(int) *Q, isAccepted func(*R) bool) error {
	for i := range count {
		// After EOF, Recv returns the cause.
		if err := stream.Send(request(i)); err != nil && err != io.EOF {
			return err
		}
	}
	for range count {
		if response, err := stream.Recv(); err != nil {
			return err
		} else if !isAccepted(response) {
			return fmt.Errorf("the response %v", response)
		}
	}
	return nil
}

func renewAll(ctx context.Context, c *zoneClient, _ int) error {
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	return renewOn(stream, c)
}

// onOpenStreams takes the leases of a load, and renews them on streams that stay open. etcd's client logs in for each
// new stream, so a row that opened one would measure bcrypt.
func onOpenStreams(load zoneLoad, callers int) zoneLoad {
	return func(c *zoneClient) zoneCall {
		load(c)
		open, cancel := context.WithCancel(c.Ctx())
		streams := make([]pb.Lease_LeaseKeepAliveClient, callers)
		c.setUp(callers, func(_ context.Context, caller int) (err error) {
			streams[caller], err = pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(open)
			return err
		})
		return func(ctx context.Context, caller int) error {
			defer context.AfterFunc(ctx, cancel)()
			return renewOn(streams[caller], c)
		}
	}
}

func renewOn(stream pb.Lease_LeaseKeepAliveClient, c *zoneClient) error {
	renewal := func(i int) *pb.LeaseKeepAliveRequest { return &pb.LeaseKeepAliveRequest{ID: int64(c.leases[i])} }
	return pipeline(stream, len(c.leases), renewal, func(r *pb.LeaseKeepAliveResponse) bool { return r.TTL > 0 })
}

func createWatches(ctx context.Context, c *zoneClient, _ int) error {
	stream, err := pb.NewWatchClient(c.ActiveConnection()).Watch(ctx)
	if err != nil {
		return err
	}
	creation := func(i int) *pb.WatchRequest {
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key(i)}}}
	}
	return pipeline(stream, 200, creation, func(r *pb.WatchResponse) bool { return r.Created && !r.Canceled })
}

func putUntilEvent(c *zoneClient) zoneCall {
	responses := c.watch(keyPrefix)
	return func(ctx context.Context, _ int) error {
		if _, err := c.Put(ctx, keyPrefix, "v"); err != nil {
			return err
		}
		return receiveEvents(ctx, responses, 1)
	}
}

func requestProgress(c *zoneClient) zoneCall {
	responses := c.watch(keyPrefix)
	return func(ctx context.Context, _ int) error {
		if err := c.RequestProgress(ctx); err != nil {
			return err
		}
		return receiveEvents(ctx, responses, 0)
	}
}

func replayStored(c *zoneClient) zoneCall {
	const events = 1000
	from := clientv3.WithRev(c.fill(events, 15_000))
	return func(ctx context.Context, _ int) error {
		return receiveEvents(ctx, c.Watch(ctx, storedPrefix, clientv3.WithPrefix(), from), events)
	}
}

// locking spreads the callers over so many locks. Each caller needs a lease.
func locking(locks int) zoneOperation {
	return func(ctx context.Context, c *zoneClient, caller int) error {
		service := v3lockpb.NewLockClient(c.ActiveConnection())
		lock, err := service.Lock(ctx, &v3lockpb.LockRequest{Name: key(caller % locks), Lease: int64(c.leases[caller])})
		if err != nil {
			return err
		}
		return errOf(service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: lock.Key}))
	}
}
