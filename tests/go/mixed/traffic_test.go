package mixed

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	h "rusd/tests/harness"
)

// traffic is clients and watchers that never retry, and write down all that
// they are told.
type traffic struct {
	t     *testing.T
	began time.Time
	kinds map[*h.Member]kind
	// hasEtcd3521 says that the members which are not rusd run that patch.
	hasEtcd3521 bool
	// unique numbers values and leases.
	unique atomic.Int64
	// chronicler is the watcher whose events are the history. Nothing is
	// compacted that it has yet to see.
	chronicler                   *watcher
	clients, watchers, chronicle *group

	mu      sync.Mutex
	targets []*target
	record  h.Record
	// hashes are by revision and compacted revision.
	hashes map[[2]int64]uint32
	// tally counts what succeeded at a rusd by its name, and what failed by its error.
	tally map[string]int
}

// target is a member that clients use. Its watcher never goes elsewhere.
type target struct {
	name    string
	isRusd  atomic.Bool
	conn    *grpc.ClientConn
	watcher *watcher
}

// group is goroutines that end together, with the test at the latest.
type group struct {
	sync.WaitGroup
	ctx    context.Context
	cancel context.CancelFunc
}

func newGroup(t testing.TB) *group {
	g := &group{}
	g.ctx, g.cancel = context.WithCancel(t.Context())
	t.Cleanup(g.stop)
	return g
}

func (g *group) stop() {
	g.cancel()
	g.Wait()
}

func newTraffic(t *testing.T) *traffic {
	tr := &traffic{
		t: t, began: time.Now(), hashes: map[[2]int64]uint32{}, tally: map[string]int{},
		clients: newGroup(t), watchers: newGroup(t), chronicle: newGroup(t),
	}
	tr.chronicler = tr.newWatcher()
	return tr
}

// startTraffic starts clients that each take a step in every period.
func startTraffic(t *testing.T, kinds map[*h.Member]kind, period time.Duration) *traffic {
	tr := newTraffic(t)
	tr.kinds = kinds
	tr.hasEtcd3521 = slices.Contains(slices.Collect(maps.Values(kinds)), etcd3521)
	for m := range kinds {
		tr.use(m)
	}
	tr.startRovers()
	// The impatient keep the load up; the patient hear what a member answers
	// when it wakes.
	for _, patienceMs := range []time.Duration{300, 300, 500, 1000, 3000, 10_000} {
		c := &client{traffic: tr, at: tr.anyTarget(), patience: patienceMs * time.Millisecond}
		tr.clients.Go(func() { every(tr.clients.ctx, period, c.step) })
	}
	return tr
}

func (tr *traffic) locked(do func()) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	do()
}

func (tr *traffic) nowUs() int64 { return time.Since(tr.began).Microseconds() }

func (tr *traffic) use(m *h.Member) {
	at := &target{name: m.Name, conn: h.Need(h.DialTLS(m.Addr, m.TLS()))(tr.t)}
	at.isRusd.Store(tr.kinds[m] == rusd)
	tr.t.Cleanup(func() { at.conn.Close() })
	at.watcher = tr.startResident(at)
	tr.locked(func() { tr.targets = append(tr.targets, at) })
}

func (tr *traffic) forget(m *h.Member) {
	tr.locked(func() {
		i := slices.IndexFunc(tr.targets, func(at *target) bool { return at.name == m.Name })
		tr.targets[i].conn.Close()
		tr.targets = slices.Delete(tr.targets, i, i+1)
	})
}

func (tr *traffic) anyTarget() (at *target) {
	tr.locked(func() { at = tr.targets[rand.N(len(tr.targets))] })
	return at
}

// advance waits until the store has made so many more revisions.
func (tr *traffic) advance(revisions int64) {
	tr.t.Helper()
	h.Check(tr.t, tr.chronicler.await(tr.chronicler.reached.Load()+revisions))
}

// finish ends the traffic on a cluster that is well, and checks the record.
func (tr *traffic) finish() {
	tr.t.Helper()
	tr.clients.stop()
	for _, at := range tr.targets {
		if err := at.watcher.await(tr.lastWord(at)); err != nil {
			tr.t.Errorf("on %s: %v", at.name, err)
		}
	}
	// Leases go on expiring, and the history has to have all that anybody saw.
	tr.watchers.stop()
	h.Check(tr.t, tr.chronicler.await(tr.lastWord(tr.anyTarget())))
	tr.chronicle.stop()
	tr.t.Logf("%d calls, %d watches, %d events: %v", len(tr.record.Calls), len(tr.record.Watches), len(tr.record.History), tr.tally)
	if err := tr.record.Check(); err != nil {
		file := h.Need(os.CreateTemp("", "rusd-record-"))(tr.t)
		defer file.Close()
		h.Need(file.Write(tr.record.Encode()))(tr.t)
		tr.t.Fatalf("%s, begun at %v: %v", file.Name(), tr.began, err)
	}
}

// lastWord writes at a member and reads everything there. It returns the
// revision of that.
func (tr *traffic) lastWord(at *target) (revision int64) {
	c := &client{traffic: tr, at: at, patience: 3 * time.Second}
	h.Check(tr.t, h.Until(h.Patience, func() error {
		if err := c.put(); err != nil {
			return fmt.Errorf("%s does not write: %w", at.name, err)
		}
		read, err := c.ask(&request{Range: everything(0)})
		revision = read.Revision
		return err
	}))
	return revision
}
