package membership

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/connectivity"

	h "rusd/tests/harness"
)

// load is clients that compete for a few keys at every host that accepts a connection. They record all calls.
type load struct {
	began   time.Time
	ctx     context.Context
	cancel  context.CancelFunc
	clients sync.WaitGroup
	// serial makes values unique. writes counts the acknowledged ones.
	serial, writes atomic.Int64

	mu    sync.Mutex
	calls []*h.Call
}

type request = pb.InternalRaftRequest

func allKeys() *pb.RangeRequest { return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}} }

func startLoad() *load {
	l := &load{began: time.Now()}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// use gives a host a client of its own.
func (l *load) use(m *h.Member) {
	l.clients.Go(func() {
		for l.ctx.Err() == nil {
			if m.Conn.Connect(); m.Conn.GetState() == connectivity.Ready {
				l.step(m)
			}
			time.Sleep(rand.N(h.Size(400*time.Millisecond, 20*time.Millisecond)))
		}
	})
}

func (l *load) step(m *h.Member) {
	put := &pb.PutRequest{Key: fmt.Append(nil, "/load/", rand.N(5)), Value: fmt.Append(nil, "value ", l.serial.Add(1))}
	if rand.N(3) > 0 {
		if _, err := l.call(l.ctx, m, &request{Put: put}); err == nil {
			l.writes.Add(1)
		}
		return
	}
	read, _ := l.call(l.ctx, m, &request{Range: &pb.RangeRequest{Key: put.Key}})
	for _, kv := range read.Reply.GetResponseRange().GetKvs() {
		l.call(l.ctx, m, &request{Txn: &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: kv.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: kv.ModRevision}}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
		}})
	}
}

func (l *load) call(ctx context.Context, m *h.Member, r *request) (*h.Call, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	call := &h.Call{Member: m.Addr, Request: r}
	err := call.Make(ctx, m.Conn, func() int64 { return time.Since(l.began).Microseconds() })
	if err == nil || r.Range == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.calls = append(l.calls, call)
	}
	return call, err
}

func (l *load) stop() {
	l.cancel()
	l.clients.Wait()
}

// advance waits for more acknowledged writes, unless the load has ended.
func (w *world) advance() {
	w.t.Helper()
	goal := w.load.writes.Load() + h.Size[int64](5, 100)
	if w.load.ctx.Err() == nil {
		h.Check(w.t, h.UntilCount(patience, "acknowledged writes", goal, w.load.writes.Load))
	}
}

// call repeats a recorded request until it succeeds.
func (w *world) call(m *h.Member, build func() *request) (call *h.Call) {
	w.t.Helper()
	w.await(func() (err error) {
		call, err = w.load.call(w.t.Context(), m, build())
		return err
	})
	return call
}

func (w *world) put(m *h.Member) int64 {
	w.t.Helper()
	return w.call(m, func() *request {
		return &request{Put: &pb.PutRequest{Key: []byte("/last"), Value: fmt.Append(nil, w.load.serial.Add(1))}}
	}).Revision
}

func (w *world) read(m *h.Member) *pb.RangeResponse {
	w.t.Helper()
	return w.call(m, func() *request { return &request{Range: allKeys()} }).Reply.GetResponseRange()
}

// checkHistory ends the load. The history of each of these members must explain all that any client has seen.
func (w *world) checkHistory(members ...*h.Member) {
	w.t.Helper()
	w.load.stop()
	var revision int64
	for _, m := range members {
		w.put(m)
		revision = w.read(m).Header.Revision
	}
	for _, m := range members {
		record := h.Record{Calls: slices.Clone(w.load.calls)}
		ctx, cancel := context.WithTimeout(w.t.Context(), patience)
		defer cancel()
		stream := h.Need(pb.NewWatchClient(m.Conn).Watch(ctx))(w.t)
		create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: 1}
		h.Check(w.t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
		for len(record.History) == 0 || record.History[len(record.History)-1].Kv.ModRevision < revision {
			record.History = append(record.History, h.Need(stream.Recv())(w.t).Events...)
		}
		if w.raised > 0 {
			record = record.WithoutGap(w.beforeRaise, w.raised)
		}
		if err := record.Check(); err != nil {
			w.t.Fatalf("the history of %s: %v", m.Name, err)
		}
	}
}
