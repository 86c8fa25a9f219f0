package memory

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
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

// The delete of each size takes another path: read by the streams, read by the hub, and done in bulk.
func TestACompactionAfterALargeDeleteCancelsNoSyncedWatcher_W18(t *testing.T) {
	m := one(t)
	kv := pb.NewKVClient(m.Conn)
	for keys, size := range map[int]int{60: 100_000, 1100: 10, 5000: 10} {
		ctx, cancel := context.WithCancel(t.Context())
		harness.Check(t, fill(ctx, m.Conn, "/d/", 0, keys, size))
		var watchers sync.WaitGroup
		for first := range 3 {
			create := &pb.WatchCreateRequest{Key: keyOf("/d/", first), RangeEnd: endOf("/d/"), PrevKv: first > 0}
			stream := harness.Need(watch(ctx, m.Conn, create))(t)
			watchers.Go(func() { expectDeletes(t, stream, create, first, keys, size) })
		}
		other := harness.Need(watch(ctx, m.Conn, &pb.WatchCreateRequest{Key: []byte("other")}))(t)
		harness.Need(remove(ctx, m.Conn, "/d/", false))(t)
		put := harness.Need(kv.Put(ctx, &pb.PutRequest{Key: []byte("other")}))(t)
		harness.Need(kv.Compact(ctx, &pb.CompactionRequest{Revision: put.Header.Revision}))(t)
		if got, err := other.Recv(); len(got.GetEvents()) != 1 {
			t.Errorf("after a delete of %d keys, the watcher of another key got %v, error %v", keys, got, err)
		}
		watchers.Wait()
		cancel()
	}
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
	m, ctx := start(t, limited(t)).Members[0], t.Context()
	restart := gauge(t, m)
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
	harness.Check(t, m.Terminate(harness.Patience))
	restart()
	harness.Check(t, harness.Until(harness.Patience, func() error {
		if err := fill(ctx, m.Conn, "after", 0, 1, 1); err != nil {
			return err
		}
		if used := harness.Anonymous(m.Pid()); used > limitBytes*3/8 {
			return fmt.Errorf("the restarted member uses %d MiB", used>>20)
		}
		return nil
	}))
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

// This member has room for both. Another member, which must apply them too, may have only its reserve.
func TestATransactionCopiesNoMoreThanFitsTheReserve(t *testing.T) {
	m := one(t)
	harness.Check(t, fill(t.Context(), m.Conn, large, 0, 3, valueMax))
	for keys, isRefused := range map[int]bool{2: false, 3: true} {
		txn := &pb.TxnRequest{}
		for n := range keys {
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: keyOf(large, n), IgnoreValue: true}))
		}
		if _, err := pb.NewKVClient(m.Conn).Txn(t.Context(), txn); isRefusal(err) != isRefused {
			t.Errorf("copying %d values: %v", keys, err)
		}
	}
}

func TestTheBackupUploadsSmallSegments(t *testing.T) {
	const keys, size = 12, 1_000_000
	dir, kind := t.TempDir(), limited(t)
	kind.Flags = append(kind.Flags, "--backup-url=file://"+dir, "--backup-interval=2s")
	m := start(t, kind).Members[0]
	gauge(t, m)
	harness.Check(t, harness.Until(harness.Patience, func() error { return errorOf(os.Stat(dir + "/00000001/timeline.json")) }))
	for n := range keys {
		// Values of fill overlap, so they would compress.
		value := make([]byte, size)
		rand.Read(value)
		harness.Need(pb.NewKVClient(m.Conn).Put(t.Context(), &pb.PutRequest{Key: keyOf("/d/", n), Value: value}))(t)
	}
	harness.Check(t, harness.Until(harness.Patience, func() error {
		var all int64
		for _, name := range harness.Must(filepath.Glob(dir + "/*/log/*")) {
			if info, err := os.Stat(name); err == nil {
				if all += info.Size(); info.Size() > limitBytes/32+1024 {
					t.Fatalf("%s has %d bytes", name, info.Size())
				}
			}
		}
		if all < keys*size {
			return fmt.Errorf("the archive has %d bytes of log", all)
		}
		return nil
	}))
}

func TestATransactionOfEmptyOperationsIsRefusedBeforeItIsDecoded(t *testing.T) {
	m, txn := one(t), &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{{}}, 900_000)}
	for _, conn := range []*grpc.ClientConn{m.Conn, harness.Need(gateway(m))(t)} {
		if _, err := pb.NewKVClient(conn).Txn(t.Context(), txn); err == nil || !strings.Contains(err.Error(), "too many operations") {
			t.Error(err)
		}
	}
}
