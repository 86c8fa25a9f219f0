package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// A schedule has firstRuns, and up to runsMax if one of those differs.
	firstRuns, runsMax = 2, 7
	// confirmingRuns must be worse than etcd's worst before a difference is reported.
	confirmingRuns = 3
	// consistentRuns confirm it too if each is worse than the run beside it. So one outlier of etcd hides nothing.
	consistentRuns = runsMax - 1
	// invalidRunsMax ends the attempts to measure a schedule.
	invalidRunsMax   = 3
	defaultP99Margin = 50 * time.Millisecond
)

// Less is better in each metric.
const (
	failedPercent = "failed %"
	stopSeconds   = "stop s"
	p99Millis     = "p99 ms"
	lostLeases    = "lost leases"
	failedWaiters = "failed lock waiters"
	orphanedLocks = "locks without a holder"
	notRecovered  = "not recovered"
)

// criteria judge the runs of one schedule.
type criteria struct {
	p99Margin time.Duration
	excuse    excuse
}

// isWorse has the thresholds.
func (c criteria) isWorse(metric string, rusd, etcd float64) bool {
	switch metric {
	case failedPercent:
		return rusd > 1.1*etcd+1
	case stopSeconds:
		return rusd > etcd+2
	case p99Millis:
		return rusd > 2*etcd && rusd > etcd+ms(c.p99Margin)
	case notRecovered:
		return rusd > 0
	}
	return rusd > etcd
}

// observation is the result of one schedule on one cluster.
type observation struct {
	// Invalid says why the scores mean nothing.
	Invalid string
	// Scores are by client or watch, and then by metric.
	Scores map[string]map[string]float64
	// Lost describes acknowledged writes that a member lacks.
	Lost []string
	// Errors, Terms and Exits only help to explain a result.
	Errors       map[string]int
	Terms, Exits int
}

// trial is one run of a schedule on both servers.
type trial struct{ Rusd, Etcd observation }

func (t trial) isInvalid() bool { return t.Rusd.Invalid != "" || t.Etcd.Invalid != "" }

// scoreCalls measures the calls that were due from one time until another.
// Puts, gets and events each have a stop, and the longest counts. In the p99, a failure counts as the deadline.
func scoreCalls(calls []localCall, from, to time.Time) map[string]float64 {
	const recoveryWindow = 2 * time.Second
	var took []time.Duration
	var failed, failedLate float64
	successes := map[string][]localCall{}
	for _, call := range calls {
		if call.due.Before(from) {
			continue
		}
		if successes[call.kind] == nil {
			successes[call.kind] = []localCall{{done: to}}
		}
		if call.revision == 0 {
			failed, took = failed+1, append(took, localDeadline)
			if to.Sub(call.due) <= recoveryWindow {
				failedLate = 1
			}
			continue
		}
		took = append(took, min(call.done.Sub(call.due), localDeadline))
		if call.done.Before(to) {
			successes[call.kind] = append(successes[call.kind], call)
		}
	}
	if len(took) == 0 {
		return map[string]float64{notRecovered: 1}
	}
	// Locks are too rare to time a stop.
	delete(successes, "lock")
	var stop time.Duration
	for _, calls := range successes {
		stop = max(stop, longestStop(calls, from))
	}
	slices.Sort(took)
	// A watch has under 100 events, so a single failed put would decide its p99.
	p99 := took[max(0, len(took)-1-max(2, len(took)/100))]
	return map[string]float64{
		failedPercent: 100 * failed / float64(len(took)), stopSeconds: stop.Seconds(),
		p99Millis: ms(p99), notRecovered: failedLate,
	}
}

// longestStop is the greatest age of the newest call that has succeeded. The gaps between responses would be no
// measure: a server would shorten them by answering earlier calls late.
func longestStop(successes []localCall, current time.Time) (stop time.Duration) {
	slices.SortFunc(successes, func(a, b localCall) int { return a.done.Compare(b.done) })
	for _, call := range successes {
		stop = max(stop, call.done.Sub(current))
		if call.due.After(current) {
			current = call.due
		}
	}
	return stop
}

// difference is a metric of a client that was worse with rusd in some trial.
type difference struct {
	client, metric string
	rusd, etcd     []float64
	// paired counts rusd's runs that are worse than etcd's of the same trial, and clear those worse than all of etcd's.
	paired, clear int
}

// shortfall is how many more runs must show the difference to confirm it.
func (d difference) shortfall() int {
	return max(0, min(confirmingRuns-d.clear, consistentRuns-d.paired))
}

func (d difference) String() string {
	return strings.ReplaceAll(fmt.Sprintf("%s: %s %.1f, etcd %.1f", d.client, d.metric, d.rusd, d.etcd), ".0", "")
}

func (c criteria) differences(trials []trial) (found []difference) {
	// A score of zero may be absent from a run.
	names := map[[2]string]bool{}
	for _, t := range trials {
		for client, scores := range t.Rusd.Scores {
			for metric := range scores {
				names[[2]string{client, metric}] = true
			}
		}
	}
	for name := range names {
		d := difference{client: name[0], metric: name[1]}
		for _, t := range trials {
			d.rusd, d.etcd = append(d.rusd, t.Rusd.Scores[d.client][d.metric]), append(d.etcd, t.Etcd.Scores[d.client][d.metric])
		}
		for i, score := range d.rusd {
			if c.isWorse(d.metric, score, d.etcd[i]) {
				d.paired++
			}
			if c.isWorse(d.metric, score, slices.Max(d.etcd)) {
				d.clear++
			}
		}
		if d.paired > 0 {
			found = append(found, d)
		}
	}
	return found
}

type verdict string

const (
	undecided   verdict = ""
	noWorse     verdict = "ok"
	unconfirmed verdict = "unconfirmed"
	excepted    verdict = "exception"
	worse       verdict = "WORSE"
	lostWrites  verdict = "LOST"
	unknown     verdict = "UNKNOWN"
)

// judge returns a verdict, or else how many more runs the schedule needs at least.
// It omits the last runs if they could confirm no difference. An exception excuses neither a loss nor a failure to recover.
func (c criteria) judge(trials []trial) (v verdict, details []string, more int) {
	for _, t := range trials {
		if len(t.Rusd.Lost) > 0 {
			return lostWrites, t.Rusd.Lost, 0
		}
	}
	valid := slices.DeleteFunc(slices.Clone(trials), trial.isInvalid)
	if len(trials)-len(valid) >= invalidRunsMax {
		return unknown, nil, 0
	}
	if len(valid) < firstRuns {
		return undecided, nil, firstRuns - len(valid)
	}
	found := c.differences(valid)
	if found == nil {
		return noWorse, nil, 0
	}
	hasRecovered := !slices.ContainsFunc(valid, func(t trial) bool { return !t.Rusd.hasRecovered() })
	// A difference that has not shown yet needs confirmingRuns.
	shortfall, lines := confirmingRuns, map[verdict][]string{}
	for _, d := range found {
		kind := unconfirmed
		if !hasRecovered || !c.excuses(d.metric) {
			if shortfall = min(shortfall, d.shortfall()); d.shortfall() == 0 {
				kind = worse
			}
		} else if d.paired >= confirmingRuns {
			kind = excepted
		}
		lines[kind] = append(lines[kind], d.String())
	}
	if left := runsMax - len(valid); left > 0 && shortfall <= left {
		return undecided, nil, max(1, left-confirmingRuns+1)
	}
	for _, v = range []verdict{worse, excepted, unconfirmed} {
		if lines[v] != nil {
			break
		}
	}
	return v, slices.Sorted(slices.Values(lines[v])), 0
}

func (c criteria) excuses(metric string) bool {
	return c.excuse == excusesFailures || c.excuse == excusesDelays && (metric == stopSeconds || metric == p99Millis)
}

func (o observation) hasRecovered() bool {
	for _, scores := range o.Scores {
		if scores[notRecovered] > 0 {
			return false
		}
	}
	return true
}
