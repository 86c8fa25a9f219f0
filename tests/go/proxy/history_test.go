package proxy

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	h "rusd/tests/harness"
)

// traffic records what clients of the proxy ask and are told.
type traffic struct {
	client
	began     time.Time
	mu        sync.Mutex
	record    h.Record
	succeeded atomic.Int64
	// last is the revision at which watchers stop, once it is known.
	last atomic.Int64
}

func (tr *traffic) nowUs() int64 { return time.Since(tr.began).Microseconds() + 1 }

func (tr *traffic) call() {
	key := func(prefix int) []byte { return fmt.Appendf(nil, "%d/%d", prefix, rand.N(3)) }
	put := func(prefix int) *pb.PutRequest {
		return &pb.PutRequest{Key: key(prefix), Value: fmt.Append(nil, rand.Uint64()), PrevKv: true}
	}
	op := func(prefix int) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put(prefix)}}
	}
	requests := []*pb.InternalRaftRequest{
		{Put: put(rand.N(3))},
		{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{op(0), op(1)}}},
		{Range: &pb.RangeRequest{Key: key(0), RangeEnd: []byte("9")}},
		{DeleteRange: &pb.DeleteRangeRequest{Key: key(1), RangeEnd: key(2)}},
	}
	call := &h.Call{Member: "proxy", Request: requests[rand.N(len(requests))]}
	ctx, cancel := context.WithTimeout(tr.ctx, 2*time.Second)
	defer cancel()
	if call.Make(ctx, tr.conn, tr.nowUs) == nil {
		tr.succeeded.Add(1)
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.record.Calls = append(tr.record.Calls, call)
}

func (tr *traffic) advance() {
	goal := tr.succeeded.Load() + 40
	h.Check(tr.t, h.UntilCount(h.Patience, "successful calls", goal, tr.succeeded.Load))
}

// follow has several watchers on one stream, which must never end. It keeps asking for progress.
func (tr *traffic) follow(from int64) error {
	s, err := pb.NewWatchClient(tr.conn).Watch(tr.ctx)
	if err != nil {
		return err
	}
	var watches []*h.Watch
	for _, request := range []*pb.WatchCreateRequest{prefix("0/"), prefix("1/"), {Key: []byte("0"), RangeEnd: []byte("9")}} {
		request.StartRevision, request.PrevKv, request.ProgressNotify = from, true, true
		watches = append(watches, &h.Watch{Member: "proxy", Request: request})
		s.Send(creating(request))
	}
	go func() {
		for s.Send(progressRequest) == nil {
			time.Sleep(100 * time.Millisecond)
		}
	}()
	for newest := int64(0); ; {
		response, err := s.Recv()
		if err != nil || response.Canceled {
			return fmt.Errorf("the watch ended: %v %v", response, err)
		}
		for id, w := range watches {
			if !response.Created && (response.WatchId == -1 || response.WatchId == int64(id)) {
				w.Responses, w.ReceivedUs = append(w.Responses, response), append(w.ReceivedUs, tr.nowUs())
			}
		}
		for _, event := range response.Events {
			newest = max(newest, event.Kv.ModRevision)
		}
		if response.WatchId == -1 && response.Header.Revision < newest {
			return fmt.Errorf("progress %d comes after an event of revision %d", response.Header.Revision, newest)
		}
		if last := tr.last.Load(); response.WatchId == -1 && last > 0 && response.Header.Revision >= last {
			break
		}
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.record.Watches = append(tr.record.Watches, watches...)
	return nil
}

func TestHistoryWhileMembersAndConnectionsFail(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		cluster := h.Need(h.StartCluster([]h.Options{{Bin: bin}, {Bin: bin}, {Bin: bin}},
			"--heartbeat-interval=50", "--election-timeout=500", "--watch-progress-notify-interval=200ms"))(t)
		t.Cleanup(cluster.Close)
		var links []*link
		var endpoints []string
		for i, m := range cluster.Members {
			links = append(links, newLink(t, m.Addr))
			endpoints = append(endpoints, links[i].addr)
		}
		tr := &traffic{client: start(t, "grpc-proxy", strings.Join(endpoints, ",")), began: time.Now()}
		writing, stop := context.WithCancel(tr.ctx)
		defer stop()
		var writers sync.WaitGroup
		for range 4 {
			writers.Go(func() {
				for ; writing.Err() == nil; time.Sleep(rand.N(40 * time.Millisecond)) {
					tr.call()
				}
			})
		}
		rounds := h.Size(2, 12)
		watched := make(chan error, rounds)
		for round := range rounds {
			go func() { watched <- tr.follow(int64(2 + 5*round)) }()
			tr.advance()
			for i, l := range links {
				l.cut(cluster.Members[i].Addr)
			}
			tr.advance()
			victim := cluster.Members[rand.N(3)]
			if round%2 == 0 {
				victim = h.Need(cluster.Leader())(t)
			}
			victim.Kill()
			tr.advance()
			h.Check(t, victim.Restart())
		}
		stop()
		writers.Wait()
		tr.finish(connect(t, cluster.Members[0].Server), watched)
		if bin == h.EtcdBin() {
			completePrevKvs(&tr.record)
		}
		h.Check(t, tr.record.Check())

		strict := tr.with("hasleader", "true").watch()
		strict.Send(creating(prefix("x")))
		// During an election this fails already, with the same error.
		strict.Recv()
		cluster.Members[0].Kill()
		cluster.Members[1].Kill()
		contains(t, errorOf(strict.Recv()), "etcdserver: no leader")
		contains(t, get(t, nil, tr.ClientURL+"/health"), "503 ")
	})
}

// finish waits for the watchers, and records the history of a member.
func (tr *traffic) finish(member client, watched chan error) {
	newest := func() (revision int64) {
		h.Check(tr.t, h.Until(h.Patience, func() error {
			now, err := member.kv().Range(member.ctx, &pb.RangeRequest{Key: []byte("0")})
			revision = now.GetHeader().GetRevision()
			return err
		}))
		return revision
	}
	tr.last.Store(newest())
	for range cap(watched) {
		h.Check(tr.t, <-watched)
	}
	all := member.watch(&pb.WatchCreateRequest{Key: []byte("0"), RangeEnd: []byte("9"), StartRevision: 1})
	for seen, last := int64(0), newest(); seen < last; {
		for _, event := range all.next().Events {
			tr.record.History, seen = append(tr.record.History, event), event.Kv.ModRevision
		}
	}
	tr.t.Logf("%d of %d calls succeeded; %d events", tr.succeeded.Load(), len(tr.record.Calls), len(tr.record.History))
}

// completePrevKvs makes up for a race in etcd, which can leave prev_kv out of the first events of a watch.
func completePrevKvs(record *h.Record) {
	latest, previous := map[string]*mvccpb.KeyValue{}, map[string]*mvccpb.KeyValue{}
	for _, event := range record.History {
		if event.Kv.Version != 1 {
			previous[event.Kv.String()] = latest[string(event.Kv.Key)]
		}
		latest[string(event.Kv.Key)] = event.Kv
	}
	for _, watch := range record.Watches {
		for _, response := range watch.Responses {
			for _, event := range response.Events {
				event.PrevKv = cmp.Or(event.PrevKv, previous[event.Kv.String()])
			}
		}
	}
}
