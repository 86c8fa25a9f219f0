package memory

import (
	"bufio"
	"bytes"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

// expectDeletes reads one revision, which deletes the keys from first to end that fill has written.
func expectDeletes(t *testing.T, stream pb.Watch_WatchClient, create *pb.WatchCreateRequest, first, end, size int) {
	for more := true; more; {
		response, err := stream.Recv()
		if err != nil || response.Header.GetRevision() == 0 || response.Fragment && !create.Fragment {
			t.Errorf("%v: header %v, error %v", create, response.GetHeader(), err)
			return
		}
		for _, event := range response.Events {
			hasPrevious := bytes.Equal(event.PrevKv.GetValue(), valueOf(first, size))
			if event.Type != mvccpb.DELETE || !bytes.Equal(event.Kv.Key, keyOf("/d/", first)) || hasPrevious != create.PrevKv {
				t.Errorf("%v: event %d is a %v of %s", create, first, event.Type, event.Kv.Key)
				return
			}
			first++
		}
		more = response.Fragment
	}
	if first != end {
		t.Errorf("%v: the revision ends before key %d, not %d", create, first, end)
	}
}

func TestADeleteLargerThanTheLimitReachesEveryWatcherWhole(t *testing.T) {
	const keys, size = 1500, 100_000
	m, ctx := one(t), t.Context()
	kv, gateway := pb.NewKVClient(m.Conn), harness.Need(harness.DialGateway(m.ClientURL, nil))(t)
	harness.Check(t, fill(ctx, m.Conn, "/d/", 0, keys, size))
	for _, conn := range []*grpc.ClientConn{m.Conn, gateway} {
		if _, err := remove(ctx, conn, "/d/", true); !isRefusal(err) {
			t.Fatalf("a delete with prev_kv: %v", err)
		}
	}
	var watchers sync.WaitGroup
	expect := func(conn *grpc.ClientConn, first, end int, create *pb.WatchCreateRequest) {
		if create.Key = keyOf("/d/", first); end > first+1 {
			create.RangeEnd = keyOf("/d/", end)
		}
		stream := harness.Need(watch(ctx, conn, create))(t)
		watchers.Go(func() {
			if len(create.Filters) == 0 {
				expectDeletes(t, stream, create, first, end, size)
			}
			if next, err := stream.Recv(); len(next.GetEvents()) != 1 || string(next.Events[0].Kv.Value) != "next" {
				t.Errorf("%v: %d events follow the delete, error %v", create, len(next.GetEvents()), err)
			}
		})
	}
	expect(m.Conn, 0, keys, &pb.WatchCreateRequest{PrevKv: true})
	expect(m.Conn, 0, keys, &pb.WatchCreateRequest{})
	expect(m.Conn, 0, keys, &pb.WatchCreateRequest{Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NODELETE}})
	expect(m.Conn, 5, 100, &pb.WatchCreateRequest{PrevKv: true, Fragment: true})
	expect(m.Conn, 7, 8, &pb.WatchCreateRequest{PrevKv: true})
	expect(gateway, 3, 20, &pb.WatchCreateRequest{PrevKv: true})
	harness.Need(remove(ctx, m.Conn, "/d/", false))(t)
	harness.Need(kv.Put(ctx, &pb.PutRequest{Key: keyOf("/d/", 7), Value: []byte("next")}))(t)
	watchers.Wait()
}

func TestWatchersAndReadersOfOneLargeValue(t *testing.T) {
	m, ctx := one(t), t.Context()
	kv, key, value := pb.NewKVClient(m.Conn), []byte("k"), noise[:1_000_000]
	var clients sync.WaitGroup
	for range 200 {
		stream := harness.Need(watch(ctx, m.Conn, &pb.WatchCreateRequest{Key: key}))(t)
		clients.Go(func() {
			if got, err := stream.Recv(); err != nil || !bytes.Equal(got.Events[0].Kv.Value, value) {
				t.Errorf("a watcher lacks the value: %v", err)
			}
		})
	}
	harness.Need(kv.Put(ctx, &pb.PutRequest{Key: key, Value: value}))(t)
	clients.Wait()
	// This moves the value out of the recent records, which readers share.
	harness.Check(t, fill(ctx, m.Conn, "other", 0, 4, valueMax))
	for range 200 {
		clients.Go(func() {
			if got, err := kv.Range(ctx, &pb.RangeRequest{Key: key}); !isRefusal(err) && (err != nil || !bytes.Equal(got.Kvs[0].Value, value)) {
				t.Errorf("a reader lacks the value: %v", err)
			}
		})
	}
	clients.Wait()
	harness.Need(kv.Put(ctx, &pb.PutRequest{Key: []byte("after"), Value: value}))(t)
}

func TestWatchersOverHTTP1KeepNoBuffer(t *testing.T) {
	m, ctx := one(t), t.Context()
	var clients sync.WaitGroup
	for range 100 {
		create := strings.NewReader(`{"create_request": {"key": "aw=="}}`)
		request := harness.Need(http.NewRequestWithContext(ctx, "POST", m.ClientURL+"/v3/watch", create))(t)
		lines := bufio.NewReader(harness.Need(http.DefaultClient.Do(request))(t).Body)
		harness.Need(lines.ReadBytes('\n'))(t)
		clients.Go(func() {
			if line, err := lines.ReadBytes('\n'); err != nil || len(line) < 1_000_000 {
				t.Errorf("a watcher has read %d bytes: %v", len(line), err)
			}
		})
	}
	harness.Need(pb.NewKVClient(m.Conn).Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: noise[:1_000_000]}))(t)
	clients.Wait()
}

func TestAFullMemberRecoversByADeleteAndACompaction(t *testing.T) {
	m, ctx := one(t), t.Context()
	kv, end := pb.NewKVClient(m.Conn), strings.Repeat("k", 10_000)
	var err error
	// The index stores a common prefix once, so these keys differ at their start.
	for n := 0; err == nil && n < 2*limitBytes/len(end); n += 100 {
		txn := &pb.TxnRequest{}
		for i := range 100 {
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: append(keyOf("/k/", n+i), end...)}))
		}
		_, err = kv.Txn(ctx, txn)
	}
	if !isRefusal(err) {
		t.Fatalf("the keys ended with %v", err)
	}
	deleted := harness.Need(remove(ctx, m.Conn, "/k/", false))(t)
	harness.Need(kv.Compact(ctx, &pb.CompactionRequest{Revision: deleted.Header.Revision, Physical: true}))(t)
	harness.Check(t, harness.Until(harness.Patience, func() error { return fill(ctx, m.Conn, "after", 0, 1, valueMax) }))
}

func TestAMemberCatchesUpFromALeaderWithoutALimit(t *testing.T) {
	for name, bin := range map[string]string{"rusd": harness.SubjectBin(), "etcd": harness.EtcdBin()} {
		t.Run(name, func(t *testing.T) {
			c := start(t, harness.Options{Bin: bin}, harness.Options{Bin: bin}, limited(t))
			leader, late := c.Members[0], c.Members[2]
			restart := gauge(t, late)
			harness.Check(t, c.Lead(leader))
			late.Kill()
			for n := range harness.Size(100, 400) {
				harness.Check(t, harness.Until(harness.Patience, func() error { return fill(t.Context(), leader.Conn, "/d/", n, n+1, valueMax) }))
			}
			restart()
			harness.Check(t, late.CatchUp(leader))
		})
	}
}

func TestATransactionOfEmptyOperationsIsRefusedBeforeItIsDecoded(t *testing.T) {
	m, txn := one(t), &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{{}}, 900_000)}
	for _, conn := range []*grpc.ClientConn{m.Conn, harness.Need(gateway(m))(t)} {
		if _, err := pb.NewKVClient(conn).Txn(t.Context(), txn); err == nil || !strings.Contains(err.Error(), "too many operations") {
			t.Error(err)
		}
	}
}
