package explorer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

// clientWork is the table of what clients do. Any request may fail: the rules judge the outcome.
var clientWork = []action{
	{"write", 4, "", nil, (*world).write},
	{"contend", 2, "", nil, (*world).contend},
	{"fill", 4, "small medium large largest", nil, (*world).fill},
	{"churn", 2, "", nil, (*world).churn},
	{"delete", 2, "plain prev-kv", nil, (*world).deleteAll},
	{"fan-out", 2, "watches reads", with("memory-mib"), (*world).fanOut},
	{"compact", 1, "", nil, (*world).compact},
	{"idle", 1, "", nil, func(*world, turn) { time.Sleep(2500 * time.Millisecond) }},
}

// Steps write under appPrefix, and concurrent clients under livePrefix.
const appPrefix, livePrefix = "/app/", "/live/"

// largestValue leaves room only for the key and the envelope of a put in the default --max-request-bytes.
const largestValue = 1572864 - 64

type request = pb.InternalRaftRequest

// isRefusal says whether an error promises that the request was not proposed.
func isRefusal(err error) bool {
	says := func(text string) bool { return strings.Contains(err.Error(), text) }
	return says("too many requests") || says("too large") || says("there is no connection available")
}

// ask makes a call, and records it in the model.
func (w *world) ask(ctx context.Context, m *member, r *request) (*h.Call, error) {
	call := &h.Call{Member: m.Name, Request: r}
	if w.mayLose.Load() {
		return call, errors.New("the clients wait for the damaged member")
	}
	err := call.Make(ctx, m.Conn, w.model.nowUs)
	if digest(r); err == nil {
		digest(call.Reply)
	} else if r.Put != nil && isRefusal(err) {
		w.model.mu.Lock()
		w.model.refused[string(r.Put.Value)] = true
		w.model.mu.Unlock()
	}
	if err == nil || r.Range == nil {
		w.model.record(call)
	}
	return call, err
}

func (w *world) send(m *member, r *request) error {
	_, err := w.ask(w.within(w.timeout()), w.via(m), r)
	if err != nil {
		w.logf("a request fails: %v", err)
	}
	return err
}

// put has a value that no other has.
func (w *world) put(key string, size int) *pb.PutRequest {
	value := fmt.Append(nil, w.model.unique(), " ")
	padding := make([]byte, max(0, size-len(value)))
	// Values that cannot be compressed fill disks and links, but a debug build encrypts only 2 MB a second.
	if w.config.has("encryption") || w.config.has("memory-mib") {
		rand.Read(padding[:len(padding)/32])
	} else {
		rand.Read(padding)
	}
	return &pb.PutRequest{Key: []byte(key), Value: append(value, padding...)}
}

func putOp(put *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func prefixEnd(prefix string) []byte { return []byte(clientv3.GetPrefixRangeEnd(prefix)) }

func (w *world) write(t turn) {
	for range 12 {
		key := fmt.Sprint(appPrefix, "key/", t.IntN(40))
		r := &request{Put: w.put(key, pick(t, 0, 0, 100, 5000))}
		if t.IntN(6) == 0 {
			r = &request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(key)}}
		}
		if w.send(t.m, r) != nil {
			return
		}
	}
}

// room is the amount of data against which work is sized: a part of the tightest bound of the configuration.
func (w *world) room() int {
	switch c := w.config; {
	case c.has("quota-mib"):
		return c.bytes("quota-mib")
	case c.has("disk-mib"):
		return c.bytes("disk-mib") / 2
	case c.has("memory-mib"):
		return c.bytes("memory-mib") / 8
	}
	return 2 << 20
}

func (w *world) fill(t turn) {
	size := map[string]int{"small": 2100, "medium": 100_000, "large": 1_000_000, "largest": largestValue}[t.variant]
	w.writeBulk(t.m, size, min(w.room()*pick(t, 30, 70, 70, 110)/100/size+1, 1500))
}

// writeBulk writes the same keys each time. Small values go in transactions.
func (w *world) writeBulk(m *member, size, count int) (err error) {
	var batch []*pb.RequestOp
	for n := 0; n < count && err == nil; n++ {
		put := w.put(fmt.Sprintf("%sbulk/%04d", appPrefix, n), size)
		if size > 10_000 {
			err = w.send(m, &request{Put: put})
		} else if batch = append(batch, putOp(put)); len(batch) == 50 || n == count-1 {
			err, batch = w.send(m, &request{Txn: &pb.TxnRequest{Success: batch}}), nil
		}
	}
	return err
}

// churn writes more than there is room for, but compacts so often that the data stays small.
func (w *world) churn(t turn) {
	for range 10 {
		if w.writeBulk(t.m, 100_000, min(w.room()/8/100_000, 20)) != nil {
			return
		}
		w.compact(t)
	}
}

func (w *world) compact(t turn) {
	if w.follow() != nil || w.model.reached == w.model.compacted {
		return
	}
	if revision := w.model.reached; w.send(t.m, &request{Compaction: &pb.CompactionRequest{Revision: revision, Physical: true}}) == nil {
		w.model.compacted = revision
	}
}

func (w *world) deleteAll(t turn) {
	w.send(t.m, &request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(appPrefix), RangeEnd: prefixEnd(appPrefix), PrevKv: t.variant == "prev-kv"}})
}

// fanOut has many clients receive one large value at once.
func (w *world) fanOut(t turn) {
	m, key, clients := w.via(t.m), appPrefix+"shared", pick(t, 20, 200)
	ctx, cancel := context.WithTimeout(w.t.Context(), w.timeout())
	var all sync.WaitGroup
	defer all.Wait()
	if t.variant == "reads" {
		w.send(m, &request{Put: w.put(key, 1_000_000)})
	}
	for range clients {
		if t.variant == "reads" {
			all.Go(func() { pb.NewKVClient(m.Conn).Range(ctx, &pb.RangeRequest{Key: []byte(key)}) })
		} else if stream, err := pb.NewWatchClient(m.Conn).Watch(ctx); err == nil {
			stream.Send(watchRequest(&pb.WatchCreateRequest{Key: []byte(key), PrevKv: true}))
			stream.Recv()
			all.Go(func() { stream.Recv() })
		}
	}
	if w.send(m, &request{Put: w.put(key, 1_000_000)}) != nil {
		cancel()
	}
	w.t.Cleanup(cancel)
}

// contend runs concurrent clients for a second.
func (w *world) contend(t turn) {
	clients := w.startClients(t.Uint64(), 10*time.Millisecond)
	time.Sleep(time.Second)
	clients.stop()
}

// startTraffic keeps clients busy from a fault until the cluster has recovered.
func (w *world) startTraffic() {
	if w.config.has("traffic") && w.background == nil && !w.isCalm() {
		w.background = w.startClients(0, 200*time.Millisecond)
	}
}

func (w *world) stopTraffic() {
	if w.background != nil {
		w.background.stop()
		w.background = nil
	}
}

// startClients starts three clients that meet on a few keys. They ask any member, whatever it is going through.
func (w *world) startClients(salt uint64, pause time.Duration) *group {
	g := newGroup()
	for client := range 3 {
		t := turn{Rand: dice(salt, client)}
		g.every(pause, func() {
			ctx, cancel := context.WithTimeout(g.ctx, time.Second)
			defer cancel()
			w.compete(ctx, t, pick(t, w.members...))
		})
	}
	return g
}

func (w *world) compete(ctx context.Context, t turn, m *member) {
	key := fmt.Sprint(livePrefix, t.IntN(5))
	switch t.IntN(10) {
	case 0, 1, 2:
		w.ask(ctx, m, &request{Put: w.put(key, 0)})
	case 3:
		w.ask(ctx, m, &request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), PrevKv: true}})
	case 4, 5, 6:
		w.ask(ctx, m, &request{Range: &pb.RangeRequest{Key: []byte(livePrefix), RangeEnd: prefixEnd(livePrefix)}})
	case 7, 8:
		read, _ := w.ask(ctx, m, &request{Range: &pb.RangeRequest{Key: []byte(key)}})
		seen := &pb.Compare_ModRevision{}
		for _, kv := range read.Reply.GetResponseRange().GetKvs() {
			seen.ModRevision = kv.ModRevision
		}
		compare := []*pb.Compare{{Key: []byte(key), Target: pb.Compare_MOD, TargetUnion: seen}}
		w.ask(ctx, m, &request{Txn: &pb.TxnRequest{Compare: compare, Success: []*pb.RequestOp{putOp(w.put(key, 0))}}})
	default:
		// The lease outlasts the run, unless a step of the wall clock ends it.
		lease := w.model.unique()
		put := w.put(fmt.Sprint("/leased/", lease), 0)
		put.Lease = lease
		if _, err := w.ask(ctx, m, &request{LeaseGrant: &pb.LeaseGrantRequest{ID: lease, TTL: 7200}}); err != nil {
			return
		}
		if _, err := w.ask(ctx, m, &request{Put: put}); err == nil && t.IntN(4) > 0 {
			w.ask(ctx, m, &request{LeaseRevoke: &pb.LeaseRevokeRequest{ID: lease}})
		}
	}
}

// probe writes a new key through every member. It fails at a member that only relays the write.
func (w *world) probe() error { return w.probeWith(0) }

func (w *world) probeWith(valueBytes int) error {
	if w.mayLose.Load() {
		w.follow()
	}
	for _, m := range w.members {
		if _, err := w.ask(w.within(attempt), m, &request{Put: w.put(fmt.Sprint(appPrefix, "probe/", w.model.unique()), valueBytes)}); err != nil {
			return fmt.Errorf("a put at %s: %w", m.Name, err)
		}
		if status, _ := m.Status(); strings.Contains(fmt.Sprint(status.GetErrors()), "relaying: ") {
			return fmt.Errorf("%s reports %v", m.Name, status.Errors)
		}
	}
	return nil
}
