package mixed

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
)

// attemptTimeout is when a put is first retried. Nobody answers one that was on
// its way to a leader who handed over.
const attemptTimeout = 500 * time.Millisecond

// ledger is an application on etcd's own client. It puts at a fixed rate, holds
// a lease, and has one watch from beginning to end. Each attempt has a key of
// its own, so that a write that the store doubles is not taken for a retry.
type ledger struct {
	t       testing.TB
	client  *clientv3.Client
	lease   clientv3.LeaseID
	writers *group
	// base is the revision before its first put.
	base int64
	// attempts counts the puts that were sent, preloaded those before a benchmark.
	attempts  atomic.Int64
	preloaded int64

	mu           sync.Mutex
	acknowledged []entry
	// watched has the key of each revision after base.
	watched []string
}

type entry struct {
	key       string
	revision  int64
	due, done time.Time
}

func openLedger(t testing.TB, members []*h.Member) *ledger {
	l := &ledger{t: t, client: h.Need(clientv3.New(clientv3.Config{Endpoints: addrs(members), Logger: zap.NewNop()}))(t)}
	t.Cleanup(func() { l.client.Close() })
	l.lease = h.Need(l.client.Grant(within(t, h.Patience), lastingTTL))(t).ID
	l.base = h.Need(l.client.Get(within(t, h.Patience), "entry/"))(t).Header.Revision
	g := newGroup(t)
	g.Go(func() {
		for response := range l.client.Watch(g.ctx, "", clientv3.WithPrefix(), clientv3.WithRev(l.base+1)) {
			if response.Err() != nil && g.ctx.Err() == nil {
				t.Errorf("the watch ends: %v", response.Err())
			}
			l.mu.Lock()
			for _, event := range response.Events {
				l.watched = append(l.watched, string(event.Kv.Key))
			}
			l.mu.Unlock()
		}
	})
	return l
}

func addrs(members []*h.Member) (addrs []string) {
	for _, m := range members {
		addrs = append(addrs, m.Addr)
	}
	return addrs
}

func (l *ledger) use(members []*h.Member) { l.client.SetEndpoints(addrs(members)...) }

// write starts each put when it is due, whether or not earlier ones have been
// answered. It returns when the first hundred have.
func (l *ledger) write(perSecond int) {
	g, period, due := newGroup(l.t), time.Second/time.Duration(perSecond), time.Now()
	l.writers = g
	goal := len(l.acknowledged) + 100
	g.Go(func() {
		every(g.ctx, period, func() {
			for ; time.Since(due) >= 0; due = due.Add(period) {
				own := due
				g.Go(func() { l.put(own) })
			}
		})
	})
	l.await("puts are acknowledged", goal, func() int { return len(l.acknowledged) })
}

func (l *ledger) put(due time.Time) {
	timeout := attemptTimeout
	err := h.Until(h.Patience, func() error {
		ctx, cancel := context.WithTimeout(l.t.Context(), timeout)
		defer cancel()
		// Or the retries would keep a cluster down that has once been slow.
		timeout = min(4*timeout, h.Patience/3)
		n, lease := l.attempts.Add(1), clientv3.NoLease
		if n%100 == 0 {
			lease = l.lease
		}
		key := fmt.Sprintf("entry/%08d", n)
		put, err := l.client.Put(ctx, key, strings.Repeat("v", 256), clientv3.WithLease(lease))
		if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
			err = status.Error(known.Code(), known.Error())
		}
		switch {
		case err == nil:
			l.mu.Lock()
			defer l.mu.Unlock()
			l.acknowledged = append(l.acknowledged, entry{key, put.Header.Revision, due, time.Now()})
		// An overloaded member refuses a write that has waited too long. That write was not proposed.
		case isTransient(err), errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests):
			return err
		case l.t.Context().Err() == nil:
			l.t.Errorf("a put is refused: %v", err)
		}
		return nil
	})
	if err != nil {
		l.t.Errorf("a put keeps failing: %v", err)
	}
}

func (l *ledger) await(what string, goal int, count func() int) {
	l.t.Helper()
	h.Check(l.t, h.UntilCount(2*h.Patience, what, int64(goal), func() int64 {
		l.mu.Lock()
		defer l.mu.Unlock()
		return int64(count())
	}))
}

// audit stops writing. Each acknowledged put has to be where it was said to be,
// no put may have been made twice, and the watch has to have shown just these.
func (l *ledger) audit() {
	l.t.Helper()
	l.writers.stop()
	all := h.Need(l.client.Get(within(l.t, h.Patience), "entry/", clientv3.WithPrefix(), clientv3.WithKeysOnly()))(l.t)
	if all.Count != all.Header.Revision-l.base {
		l.t.Fatalf("%d keys have taken %d revisions", all.Count, all.Header.Revision-l.base)
	}
	l.await("events have come", len(all.Kvs), func() int { return len(l.watched) })
	l.mu.Lock()
	defer l.mu.Unlock()
	stored := map[string]int64{}
	for _, kv := range all.Kvs {
		stored[string(kv.Key)] = kv.ModRevision
		if shown := l.watched[kv.ModRevision-l.base-1]; shown != string(kv.Key) {
			l.t.Fatalf("the watch showed %s in the place of %v", shown, kv)
		}
	}
	for _, e := range l.acknowledged {
		if stored[e.key] != e.revision {
			l.t.Fatalf("%s was acknowledged at revision %d, and is at %d", e.key, e.revision, stored[e.key])
		}
	}
	l.t.Logf("%d puts sent, %d acknowledged, %d stored and watched", l.attempts.Load(), len(l.acknowledged), all.Count)
}
