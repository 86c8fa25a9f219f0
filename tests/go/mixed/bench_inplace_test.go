package mixed

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

var (
	benchKeys   = flag.Int64("keys", 1_000_000, "keys of 256 bytes in BenchmarkInPlace")
	benchRounds = flag.Int("rounds", 1, "how often BenchmarkInPlace restarts, adopts and reverts all members")
	benchRate   = flag.Int("rate", 1000, "puts a second during BenchmarkInPlace")
)

// roll is what rolling restarts of one sort have measured, in seconds and megabytes.
type roll struct {
	title string
	to    kind
	// For each member: from its stop to its start, from its start until it serves, and its peak memory until then.
	offline, toServe, peak []float64
	// For each rusd member: its peak memory when its storage is open, before it has caught up with the cluster.
	peakAtOpen []float64
	// For each roll: the longest time without an acknowledged put, and the slowest put.
	gap, slowest []float64
	// For each roll: its longest gap, and the step in which that began.
	causes []string
}

// step is a part of a roll.
type step struct {
	began time.Time
	name  string
}

// longestGap names the step in which the longest time without an acknowledged put began.
func longestGap(puts []entry, steps []step) string {
	_, gap := delays(puts)
	name := "before the first stop"
	for i := 1; i < len(puts); i++ {
		if puts[i].done.Sub(puts[i-1].done) != gap {
			continue
		}
		for _, s := range steps {
			// The last acknowledgement may precede the step that interrupts the puts.
			if s.began.Before(puts[i-1].done.Add(gap / 2)) {
				name = s.name
			}
		}
	}
	return fmt.Sprintf("%.0f ms %s", 1000*gap.Seconds(), name)
}

// BenchmarkInPlace compares the adoption of three members under load with a rolling restart of etcd.
func BenchmarkInPlace(b *testing.B) {
	restartEtcd, adopt := &roll{title: "restart etcd", to: etcd37}, &roll{title: "adopt", to: rusd}
	restartRusd, goBack := &roll{title: "restart rusd", to: rusd}, &roll{title: "revert", to: etcd37}
	rolls := []*roll{restartEtcd, adopt, restartRusd, goBack}
	for b.Loop() {
		images := []image{newImage(b, etcd37), newImage(b, etcd37), newImage(b, etcd37)}
		var options []h.Options
		for _, i := range images {
			options = append(options, h.Options{Bin: string(i)})
		}
		c := h.Need(h.StartCluster(options, "--quota-backend-bytes=8589934592"))(b)
		b.Cleanup(c.Close)
		fill(b, h.Need(c.Leader())(b), *benchKeys)
		l := openLedger(b, c.Members)
		for range *benchRounds {
			for _, r := range rolls {
				r.measure(b, c, images, l, r == goBack)
			}
		}
		l.audit()
	}
	fmt.Printf("\n%d keys, %d puts a second, medians of %d rounds\n", *benchKeys, *benchRate, *benchRounds)
	fmt.Print("| roll | offline work | start to serving | peak memory until open | peak memory until serving | longest gap | slowest put |\n")
	fmt.Print("|---|---:|---:|---:|---:|---:|---:|\n")
	for _, r := range rolls {
		atOpen := "-"
		if r.to == rusd {
			atOpen = fmt.Sprintf("%.0f MB", median(r.peakAtOpen))
		}
		fmt.Printf("| %s | %.2f s | %.2f s | %s | %.0f MB | %.0f ms | %.0f ms |\n",
			r.title, median(r.offline), median(r.toServe), atOpen, median(r.peak), 1000*median(r.gap), 1000*median(r.slowest))
	}
	fmt.Printf("\nadoption: %.2fx the time of etcd's restart, %.2fx its gap\n",
		median(adopt.toServe)/median(restartEtcd.toServe), median(adopt.gap)/median(restartEtcd.gap))
	fmt.Printf("memory, against a restart of rusd: %.2fx to convert and open, %.2fx with catching up\n",
		median(adopt.peakAtOpen)/median(restartRusd.peak), median(adopt.peak)/median(restartRusd.peak))
	for _, r := range rolls {
		fmt.Printf("%s: seconds to serve %.1f, peak MB %.0f, gaps %q\n", r.title, r.toServe, r.peak, r.causes)
	}
}

// measure restarts each member in turn. The first one leads, so that every roll has the same leader changes to expect.
func (r *roll) measure(b *testing.B, c *h.Cluster, images []image, l *ledger, reverts bool) {
	h.Check(b, c.Lead(c.Members[0]))
	before := len(l.acknowledged)
	l.write(*benchRate)
	var steps []step
	for i, m := range c.Members {
		role := "follower"
		if h.Need(c.Leader())(b) == m {
			role = "leader"
		}
		steps = append(steps, step{time.Now(), "while a " + role + " stops"})
		h.Check(b, m.Terminate(h.Patience))
		stopped := time.Now()
		steps = append(steps, step{stopped, "while a member starts"})
		if reverts {
			revert(b, m, r.to)
		}
		images[i].set(b, r.to)
		opened := timesOpened(b, m)
		started := time.Now()
		h.Check(b, m.Relaunch())
		if r.to == rusd {
			h.Check(b, h.Until(h.StartTimeout, func() error {
				if timesOpened(b, m) == opened {
					return errors.New("the storage is not open yet")
				}
				return nil
			}))
			r.peakAtOpen = append(r.peakAtOpen, peakMB(b, m))
		}
		h.Check(b, m.WaitReady(h.StartTimeout))
		r.offline, r.toServe = append(r.offline, started.Sub(stopped).Seconds()), append(r.toServe, time.Since(started).Seconds())
		r.peak = append(r.peak, peakMB(b, m))
		steps = append(steps, step{time.Now(), "after a start"})
		// An operator lets the clients reconnect before the next member stops.
		time.Sleep(2 * time.Second)
	}
	l.writers.stop()
	took, gap := delays(l.acknowledged[before:])
	r.causes = append(r.causes, longestGap(l.acknowledged[before:], steps))
	r.gap, r.slowest = append(r.gap, gap.Seconds()), append(r.slowest, slices.Max(took).Seconds())
}

// timesOpened counts the line that a member logs once its storage is open.
func timesOpened(b *testing.B, m *h.Member) int {
	return bytes.Count(h.Need(os.ReadFile(m.LogPath()))(b), []byte("serving peer traffic"))
}

func peakMB(b *testing.B, m *h.Member) float64 {
	_, peak, err := h.RSS(m.Pid())
	h.Check(b, err)
	return float64(peak) / 1e6
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// fill writes keys in transactions that are small enough for etcd to take snapshots meanwhile.
func fill(b *testing.B, at *h.Member, keys int64) {
	const perTxn = 32
	var next atomic.Int64
	var all sync.WaitGroup
	value := []byte(strings.Repeat("v", 256))
	for range 16 {
		all.Go(func() {
			for end := next.Add(perTxn); end-perTxn < keys; end = next.Add(perTxn) {
				txn := &pb.TxnRequest{}
				for n := end - perTxn; n < min(end, keys); n++ {
					txn.Success = append(txn.Success, putOf(&pb.PutRequest{Key: fmt.Appendf(nil, "fill/%08d", n), Value: value}))
				}
				if _, err := pb.NewKVClient(at.Conn).Txn(b.Context(), txn); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}
