package mixed

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// BenchmarkMoving replaces all three members at 1,000 puts a second. A put takes
// from when it was due until it is acknowledged, retries included; a gap is a
// time in which none is.
func BenchmarkMoving(b *testing.B) {
	table := "| move | took | puts | retries | p50 | p99 | slowest put | longest gap |\n|---|---:|---:|---:|---:|---:|---:|---:|\n"
	for _, move := range [][2]kind{{etcd37, etcd37}, {etcd37, rusd}, {rusd, etcd37}} {
		title := fmt.Sprint(move[0], " to ", move[1])
		b.Run(title, func(b *testing.B) {
			for b.Loop() {
				table += fmt.Sprintf("| %s | %s |\n", title, moveAll(b, move[0], move[1]).summary())
			}
		})
	}
	fmt.Print("\n", table)
}

func moveAll(b *testing.B, from, to kind) *ledger {
	c := h.Need(h.StartCluster(slices.Repeat([]h.Options{from.options()}, 3)))(b)
	defer c.Close()
	l := openLedger(b, c.Members)
	l.preload(100_000)
	l.write(1000)
	for i, old := range c.Running() {
		fresh := h.Need(c.Reserve(to.options()))(b)
		h.Check(b, c.AddLearner(fresh, old))
		h.Check(b, c.Promote(fresh, old))
		l.use(c.Members[i+1:])
		h.Check(b, c.Retire(old, fresh))
	}
	l.audit()
	return l
}

// preload puts keys that are not timed, so that who joins gets a snapshot.
func (l *ledger) preload(keys int64) {
	var all sync.WaitGroup
	for range 200 {
		all.Go(func() {
			for l.attempts.Load() < keys {
				l.put(time.Now())
			}
		})
	}
	all.Wait()
	l.acknowledged, l.preloaded = nil, l.attempts.Load()
}

// delays are how long each put took, and the longest time without an acknowledgement.
func delays(puts []entry) (took []time.Duration, gap time.Duration) {
	for i, e := range puts {
		took = append(took, e.done.Sub(e.due))
		gap = max(gap, e.done.Sub(puts[max(0, i-1)].done))
	}
	return took, gap
}

func (l *ledger) summary() string {
	puts := l.acknowledged
	took, gap := delays(puts)
	slices.Sort(took)
	n := len(puts)
	row := fmt.Sprintf("%.0f s | %d | %d", puts[n-1].done.Sub(puts[0].due).Seconds(), n, int(l.attempts.Load()-l.preloaded)-n)
	for _, d := range []time.Duration{took[n/2], took[n*99/100], took[n-1], gap} {
		row += fmt.Sprintf(" | %.1f ms", d.Seconds()*1000)
	}
	return row
}
