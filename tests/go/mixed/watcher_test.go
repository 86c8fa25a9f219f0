package mixed

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// rewatchPeriod is the least time from one watch of a watcher to its next.
const rewatchPeriod = 100 * time.Millisecond

// watcher makes one watch after the other, each from where the last one ended.
type watcher struct {
	*traffic
	key, end []byte
	reached  atomic.Int64
}

func (tr *traffic) newWatcher() *watcher {
	w := &watcher{traffic: tr, key: []byte("0"), end: []byte("z")}
	w.reached.Store(1)
	return w
}

// startResident watches at one member, through all that happens to it.
func (tr *traffic) startResident(at *target) *watcher {
	w, g := tr.newWatcher(), tr.watchers
	g.Go(func() { every(g.ctx, rewatchPeriod, func() { w.watch(g.ctx, at) }) })
	return w
}

// startRovers starts the watchers that keep changing members: the chronicler,
// and one of a few keys that goes back in time.
func (tr *traffic) startRovers() {
	narrow := &watcher{traffic: tr, key: key(2), end: key(4)}
	for w, g := range map[*watcher]*group{tr.chronicler: tr.chronicle, narrow: tr.watchers} {
		g.Go(func() {
			every(g.ctx, rewatchPeriod, func() {
				ctx, cancel := context.WithTimeout(g.ctx, rand.N(time.Second))
				defer cancel()
				if w == narrow {
					w.reached.Store(tr.recent())
				}
				w.watch(ctx, tr.anyTarget())
			})
		})
	}
}

func (w *watcher) watch(ctx context.Context, at *target) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	create := &pb.WatchCreateRequest{Key: w.key, RangeEnd: w.end, StartRevision: w.reached.Load() + 1, PrevKv: true, ProgressNotify: true}
	stream, err := pb.NewWatchClient(at.conn).Watch(ctx)
	if err != nil || stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
		return
	}
	// A member that is new may not know yet who may watch.
	if created, err := stream.Recv(); err != nil || created.Canceled {
		return
	}
	progress := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
	go every(ctx, 250*time.Millisecond, func() { stream.Send(&pb.WatchRequest{RequestUnion: progress}) })
	seen := &h.Watch{Member: at.name, Request: create}
	w.locked(func() { w.record.Watches = append(w.record.Watches, seen) })
	for {
		response, err := stream.Recv()
		if err != nil {
			return
		}
		// A member of etcd 3.5.21 that lags reports progress below the start of the watch.
		isProgress := len(response.Events) == 0 && !response.Canceled
		if w.hasEtcd3521 && !at.isRusd.Load() && isProgress && response.Header.Revision < create.StartRevision-1 {
			continue
		}
		// etcd starts a watch before it notes prev_kv, so its first events can lack them. The next watch reads them again.
		if len(seen.Responses) == 0 && !at.isRusd.Load() && lacksAllPrevKvs(response, w.compacted()) {
			return
		}
		seen.Responses, seen.ReceivedUs = append(seen.Responses, response), append(seen.ReceivedUs, w.nowUs())
		if w == w.chronicler {
			w.record.History = append(w.record.History, response.Events...)
		}
		switch {
		case response.Canceled:
			w.reached.Store(max(w.reached.Load(), response.CompactRevision-1))
			return
		case len(response.Events) > 0:
			w.reached.Store(response.Events[len(response.Events)-1].Kv.ModRevision)
		default:
			w.reached.Store(response.Header.Revision)
		}
	}
}

// compacted is the highest revision that a recorded call has asked to compact.
func (tr *traffic) compacted() (revision int64) {
	tr.locked(func() {
		for _, call := range tr.record.Calls {
			revision = max(revision, call.Request.Compaction.GetRevision())
		}
	})
	return revision
}

// lacksAllPrevKvs says whether no event has a previous value, though one after the compacted revision replaces a key.
func lacksAllPrevKvs(response *pb.WatchResponse, compacted int64) (lacks bool) {
	for _, event := range response.Events {
		if event.PrevKv != nil {
			return false
		}
		lacks = lacks || event.Kv.Version != 1 && event.Kv.ModRevision > compacted
	}
	return lacks
}

func (w *watcher) await(revision int64) error {
	return h.UntilCount(2*h.Patience, "the watcher's revision", revision, w.reached.Load)
}
