package main

import "testing"

func TestTheTablesShowEveryLatencyOfEverySubject(t *testing.T) {
	r := newReport()
	put := func(rate, p50, p99 float64) measure {
		return measure{Name: "put, 64 clients", Unit: "ops/s", Better: "more", Value: rate, P50: p50, P99: p99, CPU: 50, Switches: 2}
	}
	steady := func(p50, p99 float64) measure {
		return measure{Name: "put, 5000 a second", Unit: "ms p99", Better: "less", Value: p99, P50: p50, P99: p99, CPU: 60, OpenLoop: true}
	}
	// Three rounds: the medians are shown, each of its own column.
	r.add("etcd", []measure{put(20_000, 3, 9), put(10_000, 5, 8), put(30_000, 4, 7)})
	r.add("etcd", []measure{{Name: "memory, empty", Unit: "MB", Better: "less", Value: 30}, steady(1, 4)})
	r.add("rusd", []measure{put(50_000, 1, 2), {Name: "memory, empty", Unit: "MB", Better: "less", Value: 15}, steady(0.5, 2)})
	r.add("rusd", []measure{{Name: "failed", Unit: "requests", Better: "less"}})
	want := `Closed.

| | unit | etcd | rusd | ratio | p50 ms | p99 ms | CPU µs per op | switches per op |
|---|---|---:|---:|---:|---|---|---|---|
| put, 64 clients | ops/s | 20.0 k | 50.0 k | 2.50x | 4.00 / 1.00 | 8.00 / 2.00 | 50.00 / 50.00 | 2.00 / 2.00 |
| memory, empty | MB | 30.00 | 15.00 | 0.50x |  |  |  |  |
| failed | requests | - | 0 | - |  |  |  |  |

Open.

| etcd / rusd | p50 ms | p99 ms | CPU µs per op | switches per op |
|---|---|---|---|---|
| put, 5000 a second | 1.00 / 0.50 | 4.00 / 2.00 | 60.00 / 60.00 |  |
`
	if got := r.markdown("Closed.", "Open."); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestAPairedRatioIsTheMedianOfTheRoundsRatios(t *testing.T) {
	r := newReport()
	r.title = "at once"
	// The ratio of the medians would be 0.60x.
	for _, round := range [][2]float64{{10, 5}, {20, 16}, {30, 12}} {
		r.add("etcd", []measure{{Name: "CPU", Unit: "µs", Value: round[0]}})
		r.add("rusd", []measure{{Name: "CPU", Unit: "µs", Value: round[1]}})
	}
	want := `| at once | unit | etcd | rusd | ratio | rusd, each round |
|---|---|---:|---:|---:|---|
| CPU | µs | 20.00 | 12.00 | 0.50x | 0.500 0.800 0.400 |
`
	if got := r.paired(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
