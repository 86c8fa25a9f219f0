package mixed

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// round is a cell of the matrix: which member a fault strikes, and how that
// catches up with a leader of the other kind.
type round struct {
	victim    kind
	role, way string
	fault     fault
	// What the cell leaves open differs from one pass to the next.
	etcd, bystander kind
	secure          bool
}

// roundOf goes through all 72 cells, and again. Each dozen has every kind with
// every fault, in every role, and on both ways.
func roundOf(n int) round {
	random := rand.New(rand.NewPCG(uint64(n), 0))
	turn := n%12/3 + n/12
	r := round{
		victim: []kind{etcd36, etcd37, rusd}[n%3],
		fault:  faults[n%4],
		role:   []string{"leader", "follower", "learner"}[turn%3],
		way:    []string{"snapshot", "log"}[turn%2],
		secure: random.IntN(2) == 0,
	}
	if r.etcd = r.victim; r.victim == rusd {
		r.etcd = etcds[(n/6+n/72)%2]
	}
	r.bystander = []kind{r.etcd, rusd}[random.IntN(2)]
	return r
}

func (r round) cell() string {
	return fmt.Sprintf("%s_%s_%s_%s", r.victim, r.role, r.way, r.fault.name)
}

func TestRoundsLeaveOutNoCell(t *testing.T) {
	cells := map[string]bool{}
	for n := range 72 {
		cells[roundOf(n).cell()] = true
	}
	if len(cells) != 72 {
		t.Fatalf("only %d cells: %v", len(cells), cells)
	}
}

// RUSD_TEST_SIZE sets the number of rounds.
func TestMatrix(t *testing.T) {
	t.Parallel()
	for n := range h.GivenSize(t, h.Size(4, 12)) {
		r := roundOf(n)
		t.Run(fmt.Sprintf("%03d_%s", n, r.cell()), func(t *testing.T) { namespace.Run(t, syscall.CLONE_NEWNET, r.play) })
	}
}

func (r round) play(t *testing.T) {
	w, sender, victim := r.setUp(t)
	w.traffic.advance(20)
	before := w.snapshotsApplied(victim)

	heal := r.fault.strike(w, victim)
	h.Check(t, among(w.without(victim)).Lead(sender))
	addUser(t, sender, "meanwhile")
	w.traffic.advance(20)
	if r.way == "snapshot" {
		for _, m := range w.without(victim) {
			// An etcd that has sent a snapshot would keep its log for half a minute.
			if w.logged(m, "sending merged snapshot") > 0 {
				t.Logf("restarting %s", m.Name)
				w.kill(m)()
			}
		}
		w.leaveBehind(victim)
	}
	heal()
	h.Check(t, victim.CatchUp(sender))
	if r.role == "learner" {
		h.Check(t, w.Promote(victim, h.Need(w.Leader())(t)))
	}
	w.traffic.advance(20)
	if applied := w.snapshotsApplied(victim) - before; (applied > 0) != (r.way == "snapshot") {
		t.Errorf("%s was to catch up by the %s, and has applied %d snapshots", victim.Name, r.way, applied)
	}
	w.finish()

	// What it was sent also has to be good for a start.
	h.Check(t, w.Lead(sender))
	w.kill(victim)()
	sameState(t, []*h.Member{sender, victim})
}

func (r round) setUp(t *testing.T) (w *world, sender, victim *h.Member) {
	w = newWorld(t, r.etcd, r.secure)
	if r.way == "snapshot" {
		w.Flags = append(w.Flags, shortLog)
	}
	sender = w.reserve(w.opposite(r.victim))
	w.reserve(r.bystander)
	if r.role != "learner" {
		victim = w.reserve(r.victim)
	}
	w.start(100 * time.Millisecond)
	if r.role == "leader" {
		h.Check(t, w.Lead(victim))
		return w, sender, victim
	}
	h.Check(t, w.Lead(sender))
	if r.role == "learner" {
		// A leader takes no change of members before it has applied an entry.
		w.traffic.advance(10)
		victim = w.reserve(r.victim)
		h.Check(t, w.AddLearner(victim, sender))
		w.traffic.use(victim)
	}
	return w, sender, victim
}

func (w *world) opposite(k kind) kind {
	if k == rusd {
		return w.etcd
	}
	return rusd
}
