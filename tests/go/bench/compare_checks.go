package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

// observe scores the applications after their load, and checks what each member has stored.
func (o *observation) observe(f *faulty, applications []*application, from, to time.Time) error {
	o.Scores, o.Errors = map[string]map[string]float64{}, map[string]int{}
	calls := map[string]localCall{}
	for _, a := range applications {
		maps.Copy(calls, a.calls)
		o.Scores[a.name] = scoreCalls(slices.Collect(maps.Values(a.calls)), from, to)
		o.Scores[a.name][lostLeases] = float64(a.lostLeases.Load())
		o.observeWatches(a, from, to)
	}
	var serving *grpc.ClientConn
	for i, m := range f.Members {
		stored, err := readPrefix(f.ctx, m.Conn, dataPrefix)
		if err != nil {
			o.Scores[roles[i]][notRecovered] = 1
			continue
		}
		serving = m.Conn
		if missing := missingWrites(calls, stored.Kvs); missing != nil {
			o.Lost = append(o.Lost, fmt.Sprintf("the %s lacks %d acknowledged puts, such as %s", roles[i], len(missing), missing[0]))
		}
	}
	for _, a := range applications {
		if serving != nil {
			if err := a.releaseLocks(f.ctx, serving, o.Scores[a.name]); err != nil && o.hasRecovered() {
				return fmt.Errorf("releasing the locks: %w", err)
			}
		}
		a.mu.Lock()
		for text, count := range a.errors {
			o.Errors[text] += count
		}
		a.mu.Unlock()
	}
	return nil
}

// missingWrites returns the acknowledged puts that are not stored with their value and revision.
func missingWrites(calls map[string]localCall, stored []*mvccpb.KeyValue) []string {
	missing := maps.Clone(calls)
	maps.DeleteFunc(missing, func(_ string, call localCall) bool { return call.kind != "put" || call.revision == 0 })
	for _, kv := range stored {
		if key := string(kv.Key); kv.ModRevision == missing[key].revision && string(kv.Value) == valueFor(key) {
			delete(missing, key)
		}
	}
	return slices.Sorted(maps.Keys(missing))
}

// observeWatches records the worst scores of an application's watches. An event is timed from when its put was due.
// Timing it from the response would favor a server that responds late.
func (o *observation) observeWatches(a *application, from, to time.Time) {
	worst := map[string]float64{notRecovered: 0}
	for _, seen := range a.watches {
		var events []localCall
		incomplete := harness.Until(time.Until(to.Add(localDeadline)), func() (err error) {
			a.mu.Lock()
			defer a.mu.Unlock()
			events = nil
			for key, call := range a.calls {
				if call.kind != "put" {
					continue
				}
				events = append(events, localCall{kind: "event", due: call.due, done: seen[key].done, revision: seen[key].revision})
				if call.revision != 0 && seen[key].revision != call.revision {
					err = errors.New("an acknowledged put has no event")
				}
			}
			return err
		})
		if a.countError("watch", incomplete); incomplete != nil {
			worst[notRecovered] = 1
		}
		scores := scoreCalls(events, from, to)
		for _, metric := range []string{stopSeconds, p99Millis} {
			worst[metric] = max(worst[metric], scores[metric])
		}
	}
	o.Scores[a.name+" (watch)"] = worst
}

// releaseLocks lets each waiter take its lock and release it. A key that remains would block every later caller.
func (a *application) releaseLocks(ctx context.Context, direct *grpc.ClientConn, scores map[string]float64) error {
	for _, w := range a.waiters {
		waiting, cancel := context.WithTimeout(ctx, localDeadline)
		defer cancel()
		_, err := lockpb.NewLockClient(direct).Unlock(waiting, &lockpb.UnlockRequest{Key: w.heldKey})
		if err != nil {
			return err
		}
		select {
		case err = <-w.result:
		case <-waiting.Done():
			err = waiting.Err()
		}
		if a.countError("lock waiter", err); err != nil {
			scores[failedWaiters]++
		}
		left, err := readPrefix(ctx, direct, w.name)
		if err != nil {
			return err
		}
		scores[orphanedLocks] += float64(left.Count)
	}
	return nil
}
