package mixed

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// TestLinearizable lets one thing after the other happen to a busy cluster.
func TestLinearizable(t *testing.T) {
	t.Parallel()
	for _, etcd := range etcds {
		t.Run(string(etcd), func(t *testing.T) {
			namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
				w := newWorld(t, etcd, false)
				w.Flags = append(w.Flags, shortLog)
				for _, k := range []kind{etcd, rusd, etcd} {
					w.reserve(k)
				}
				w.start(50 * time.Millisecond)
				for range h.GivenSize(t, 1) {
					w.cycle()
				}
				w.traffic.awaitEveryStep()
				w.finish()
			})
		})
	}
}

// cycle has each fault strike a leader of each kind or its follower, replaces a
// member and kills all, in any order.
func (w *world) cycle() {
	events := []func(){w.replaceOne, w.killAll}
	for _, f := range faults {
		events = append(events, func() { w.strike(f, rusd) }, func() { w.strike(f, w.etcd) })
	}
	for _, i := range rand.Perm(len(events)) {
		w.traffic.advance(30)
		events[i]()
	}
}

func (w *world) ofKind(k kind) []*h.Member {
	return slices.DeleteFunc(slices.Clone(w.present), func(m *h.Member) bool { return w.kinds[m] != k })
}

func (w *world) strike(f fault, leads kind) {
	victim := w.ofKind(leads)[0]
	h.Check(w.t, w.Lead(victim))
	if rand.N(3) == 0 {
		victim = w.without(victim)[rand.N(2)]
	}
	w.traffic.advance(10)
	w.t.Logf("%d us: %s of %s while %s leads", w.traffic.nowUs(), f.name, victim.Name, leads)
	heal := f.strike(w, victim)
	w.traffic.advance(rand.Int64N(100))
	if rand.N(3) == 0 {
		w.leaveBehind(victim)
	}
	heal()
	h.Check(w.t, victim.CatchUp(w.without(victim)[0]))
}

// replaceOne gives the majority to the other kind.
func (w *world) replaceOne() {
	old := w.ofKind(rusd)[0]
	if others := w.ofKind(w.etcd); len(others) > 1 {
		old = others[0]
	}
	fresh := w.reserve(w.opposite(w.kinds[old]))
	w.t.Logf("%d us: %s replaces %s", w.traffic.nowUs(), fresh.Name, old.Name)
	w.traffic.use(fresh)
	h.Check(w.t, w.Replace(old, fresh))
	w.traffic.forget(old)
	w.present = w.without(old)
}

func (w *world) killAll() {
	w.t.Logf("%d us: all are killed", w.traffic.nowUs())
	for _, m := range w.present {
		w.kill(m)
	}
	restart(w.t, w.present...)
}

// awaitEveryStep keeps calls that always fail from passing for linearizable.
func (tr *traffic) awaitEveryStep() {
	h.Check(tr.t, h.Until(h.Patience, func() (err error) {
		tr.locked(func() {
			for _, step := range steps {
				if tr.tally[step.name] == 0 {
					err = fmt.Errorf("no %s has succeeded: %v", step.name, tr.tally)
				}
			}
		})
		return err
	}))
}
