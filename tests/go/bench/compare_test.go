package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	h "rusd/tests/harness"
)

func TestASeedFixesTheSchedules(t *testing.T) {
	if one := defaultSchedules(1, 8); !slices.Equal(one, defaultSchedules(1, 8)) || slices.Equal(one, defaultSchedules(2, 8)) {
		t.Errorf("the seed does not decide the pairs: %v", one)
	}
	at := func(seed uint64) time.Duration { return h.Need(parseSchedule("lossy@leader", seed))(t)[0].at }
	if first := at(1); first != at(1) || first == at(2) {
		t.Errorf("the seed does not decide the time: %v, %v", first, at(2))
	}
}

func TestDefaultSchedulesAreValidDistinctAndExcusedOnlyByTheReserve(t *testing.T) {
	seen := map[string]bool{}
	for seed, name := range defaultSchedules(1, 10_000) {
		faults := h.Need(parseSchedule(name, uint64(seed)))(t)
		if seen[name] || (excuseOf(faults) == excusesFailures) != (quorumNeedsReserve(faults) || startsBelowReserve(faults)) || faults[0].at < faultEvery || faults[len(faults)-1].at+stopGrace > healAt {
			t.Errorf("%s: %v", name, faults)
		}
		seen[name] = true
	}
	fixed := "\n" + strings.Join(defaultSchedules(1, 0), "\n")
	for _, name := range faultNames() {
		for _, fault := range []string{name + "@leader", name + "@follower"} {
			for _, wanted := range []string{fault + "\n", "stopped@other+" + fault, fault + "+restarted@"} {
				if !strings.Contains(fixed, "\n"+wanted) {
					t.Errorf("no default schedule starts with %q", wanted)
				}
			}
		}
	}
}

func TestInvalidSchedulesAreRejected(t *testing.T) {
	for _, name := range []string{"", "lossy", "lossy@m1", "wet@leader", "lossy@leader+", "stopped@leader+frozen@leader", "cut@leader+cut@other+killed@leader+killed@other"} {
		if _, err := parseSchedule(name, 1); err == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}

func scoredTrial(metric string, rusd, etcd float64) trial {
	scored := func(value float64) observation {
		return observation{Scores: map[string]map[string]float64{"all": {metric: value}}}
	}
	return trial{scored(rusd), scored(etcd)}
}

func TestVerdicts(t *testing.T) {
	run := scoredTrial
	times := func(count int, one trial, then ...trial) []trial {
		return append(slices.Repeat([]trial{one}, count), then...)
	}
	good, bad, bothBad := run(stopSeconds, 1, 1), run(stopSeconds, 9, 1), run(stopSeconds, 9, 9)
	lease, invalid := run(lostLeases, 1, 0), trial{Etcd: observation{Invalid: "no start"}}
	for name, c := range map[string]struct {
		trials []trial
		excuse excuse
		want   verdict
	}{
		"better":                 {times(2, run(stopSeconds, 1, 9)), excusesNothing, noWorse},
		"a slightly longer stop": {times(2, run(stopSeconds, 3, 1)), excusesNothing, noWorse},
		"a longer stop":          {times(7, run(stopSeconds, 3.1, 1)), excusesNothing, worse},
		"few more failures":      {times(2, run(failedPercent, 44, 40)), excusesNothing, noWorse},
		"more failures":          {times(7, run(failedPercent, 1.5, 0)), excusesNothing, worse},
		"only twice the p99":     {times(2, run(p99Millis, 40, 4)), excusesNothing, noWorse},
		"only 50 ms more":        {times(2, run(p99Millis, 390, 200)), excusesNothing, noWorse},
		"a higher p99":           {times(7, run(p99Millis, 410, 200)), excusesNothing, worse},
		"an orphaned lock":       {times(7, run(orphanedLocks, 1, 0)), excusesNothing, worse},
		"neither recovers":       {times(7, run(notRecovered, 1, 1)), excusesNothing, worse},
		"one of six":             {times(1, bad, times(5, good)...), excusesNothing, unconfirmed},
		"two of seven":           {times(2, bad, times(5, good)...), excusesNothing, unconfirmed},
		"three of seven":         {[]trial{good, lease, good, good, good, lease, lease}, excusesNothing, worse},
		"as bad in etcd":         {times(3, bad, bothBad, good), excusesNothing, unconfirmed},
		"one outlier of etcd":    {times(6, bad, bothBad), excusesNothing, worse},
		"different metrics":      {[]trial{bad, lease, bad, lease, good, good, good}, excusesNothing, unconfirmed},
		"never valid":            {times(3, invalid), excusesFailures, unknown},
		"no valid confirmation":  {times(2, bad, times(3, invalid)...), excusesNothing, unknown},
		"one invalid run":        {times(1, invalid, times(7, bad)...), excusesNothing, worse},
		"an exception":           {times(5, bad), excusesFailures, excepted},
		"an excused delay":       {times(5, bad), excusesDelays, excepted},
		"more than a delay":      {times(7, run(failedPercent, 5, 0)), excusesDelays, worse},
		"a lasting exception":    {times(7, run(notRecovered, 1, 0)), excusesFailures, worse},
		"a loss in any run":      {[]trial{{Rusd: observation{Invalid: "late", Lost: []string{"k"}}}}, excusesFailures, lostWrites},
	} {
		rules := criteria{defaultP99Margin, c.excuse}
		for n := range c.trials {
			if got, _, more := rules.judge(c.trials[:n]); got != undecided || more < 1 {
				t.Errorf("%s: %q after only %d runs", name, got, n)
			}
		}
		if got, details, more := rules.judge(c.trials); got != c.want || more != 0 {
			t.Errorf("%s: %q %q, want %q", name, got, details, c.want)
		}
	}
}

func TestOmittedRunsCannotChangeAVerdict(t *testing.T) {
	rules := criteria{p99Margin: defaultP99Margin}
	// Each bit says whether one side of one run loses a lease.
	for bits := range 1 << (2 * runsMax) {
		var trials []trial
		for n := range runsMax {
			trials = append(trials, scoredTrial(lostLeases, float64(bits>>n&1), float64(bits>>(runsMax+n)&1)))
		}
		got, runs := undecided, 0
		for more := firstRuns; more > 0; got, _, more = rules.judge(trials[:runs]) {
			runs += more
		}
		if want, _, _ := rules.judge(trials); runs > runsMax || runs > firstRuns && got != want {
			t.Fatalf("%014b: %q after %d runs, and %q after all", bits, got, runs, want)
		}
	}
}

func TestScoresShowAStopOfPutsWhileGetsSucceed(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	for failsUntil, want := range map[int]map[string]float64{
		0:  {failedPercent: 0, stopSeconds: 2, p99Millis: 1000, notRecovered: 0},
		15: {failedPercent: 12.5, stopSeconds: 6, p99Millis: 10_000, notRecovered: 0},
		30: {failedPercent: 50, stopSeconds: 20, p99Millis: 10_000, notRecovered: 1},
	} {
		var calls []localCall
		for second := range 30 {
			get := localCall{kind: "get", due: at(second), done: at(second + 1), revision: 1}
			put := get
			if put.kind = "put"; second < failsUntil {
				put.revision = 0
			}
			calls = append(calls, get, put)
		}
		if got := scoreCalls(calls, at(10), at(30)); !maps.Equal(got, want) {
			t.Errorf("puts fail until %d: %v, want %v", failsUntil, got, want)
		}
	}
}

func TestLateEventsDoNotShortenAStop(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	for _, delay := range []int{0, 6} {
		events := []localCall{
			{kind: "event", due: at(2), done: at(2 + delay), revision: 1},
			{kind: "event", due: at(20), done: at(20), revision: 2},
		}
		if stop := scoreCalls(events, at(0), at(21))[stopSeconds]; stop != 18 {
			t.Errorf("a delay of %d s gives a stop of %v s", delay, stop)
		}
	}
}

func TestMissingWritesAreFound(t *testing.T) {
	put := localCall{kind: "put", revision: 5}
	calls := map[string]localCall{"kept": put, "gone": put, "altered": put, "reapplied": put, "failed": {kind: "put"}, "read": {kind: "get", revision: 5}}
	got := missingWrites(calls, []*mvccpb.KeyValue{
		{Key: []byte("kept"), Value: []byte(valueFor("kept")), ModRevision: 5},
		{Key: []byte("altered"), Value: []byte(valueFor("kept")), ModRevision: 5},
		{Key: []byte("reapplied"), Value: []byte(valueFor("reapplied")), ModRevision: 6},
	})
	if !slices.Equal(got, []string{"altered", "gone", "reapplied"}) {
		t.Error(got)
	}
}

func TestOnlyTheListedFaultsAreExceptions(t *testing.T) {
	for name, want := range map[string]excuse{
		"slow-disk@leader+nearly-full-disk@follower":           excusesDelays,
		"frozen@follower+restarted@other":                      excusesDelays,
		"restarted@other+frozen@follower":                      excusesNothing,
		"stopped@follower+restarted@other":                     excusesNothing,
		"stopped@other+low-disk@follower":                      excusesNothing,
		"low-disk@leader+restarted@leader":                     excusesNothing,
		"slow-disk@leader+low-disk@follower":                   excusesNothing,
		"low-disk@leader+full-disk@other":                      excusesNothing,
		"distant@leader+nearly-full-disk@leader":               excusesNothing,
		"stopped@other+undialable@follower+restarted@follower": excusesFailures,
		"stopped@other+restarted@follower+undialable@follower": excusesNothing,
		"stopped@other+undialable@follower+restarted@leader":   excusesNothing,
		"stopped@other+nearly-full-disk@follower":              excusesFailures,
		"stopped@other+full-disk@follower":                     excusesFailures,
		"nearly-full-disk@follower+stopped@follower":           excusesNothing,
		"full-disk@leader+full-disk@other":                     excusesFailures,
		"nearly-full-disk@leader+restarted@leader":             excusesFailures,
		"full-disk@leader+restarted@leader":                    excusesNothing,
		"nearly-full-disk@follower":                            excusesNothing,
		"undialable@follower+restarted@follower":               excusesNothing,
	} {
		if got := excuseOf(h.Need(parseSchedule(name, 1))(t)); got != want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestTheManualListsTheSameExceptions(t *testing.T) {
	var listed, want []string
	page := h.Need(os.ReadFile(filepath.Join(h.Root(), "docs/reference/stops.md")))(t)
	_, chapter, _ := strings.Cut(string(page), "\n## Deliberate stops\n")
	_, rows, _ := strings.Cut(chapter, "---|\n")
	for row := range strings.Lines(rows) {
		if cells := strings.Split(row, "|"); len(cells) > 2 {
			listed = append(listed, strings.TrimSpace(cells[1]), strings.TrimSpace(cells[2]))
		}
	}
	for _, e := range exceptions {
		want = append(want, e.fault, e.prevents)
	}
	if !slices.Equal(listed, want) {
		t.Errorf("the manual has\n%q\nand compare_exceptions.go has\n%q", listed, want)
	}
}
