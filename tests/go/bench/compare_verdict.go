package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	// confirmingRuns must all show a difference before it is reported.
	confirmingRuns = 3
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

// differences has a line for each client whose best score with rusd is worse than its worst with etcd.
func (c criteria) differences(trials []trial, ignored ...string) (lines []string) {
	scores := trials[0].Rusd.Scores
	for _, client := range slices.Sorted(maps.Keys(scores)) {
		var found []string
		for _, metric := range slices.Sorted(maps.Keys(scores[client])) {
			var rusd, etcd []float64
			for _, t := range trials {
				rusd, etcd = append(rusd, t.Rusd.Scores[client][metric]), append(etcd, t.Etcd.Scores[client][metric])
			}
			if !slices.Contains(ignored, metric) && c.isWorse(metric, slices.Min(rusd), slices.Max(etcd)) {
				found = append(found, strings.ReplaceAll(fmt.Sprintf("%s %.1f, etcd %.1f", metric, rusd, etcd), ".0", ""))
			}
		}
		if found != nil {
			lines = append(lines, client+": "+strings.Join(found, "; "))
		}
	}
	return lines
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

// judge returns undecided while a schedule needs another run. An exception excuses neither a loss nor a failure to recover.
func (c criteria) judge(trials []trial) (verdict, []string) {
	for _, t := range trials {
		if len(t.Rusd.Lost) > 0 {
			return lostWrites, t.Rusd.Lost
		}
	}
	valid := slices.DeleteFunc(slices.Clone(trials), trial.isInvalid)
	if len(trials)-len(valid) >= invalidRunsMax {
		return unknown, nil
	}
	if len(valid) == 0 {
		return undecided, nil
	}
	found := c.differences(valid)
	switch {
	case found == nil && len(valid) == 1:
		return noWorse, nil
	case found == nil:
		return unconfirmed, c.differences(valid[:len(valid)-1])
	case len(valid) < confirmingRuns:
		return undecided, nil
	case c.excuses(valid) && !slices.ContainsFunc(valid, func(t trial) bool { return !t.Rusd.hasRecovered() }):
		return excepted, found
	}
	return worse, found
}

func (c criteria) excuses(trials []trial) bool {
	return c.excuse == excusesFailures || c.excuse == excusesDelays && c.differences(trials, stopSeconds, p99Millis) == nil
}

func (o observation) hasRecovered() bool {
	for _, scores := range o.Scores {
		if scores[notRecovered] > 0 {
			return false
		}
	}
	return true
}
