// Package sweep fails each file system call of a scenario in turn, or kills the process at it.
//
// The program may exit with an error. It must not serve without an acknowledged write, report a false success, take
// the error for damage, or hang. A second attempt without the fault must work.
//
//	-scenarios=REGEXP   only these scenarios
//	-faults=REGEXP      only these faults, as in "EIO pread data/member/wal/.* #3$"
//	-trials=N           the size of the sample for each scenario and engine, or "chosen", or "all"
//
// With a sample of 0, each scenario also logs the sizes of those two forms.
package sweep

import (
	"cmp"
	"flag"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

var (
	scenarioPattern = flag.String("scenarios", "", "a regular expression that selects the scenarios")
	faultPattern    = flag.String("faults", "", "a regular expression that selects the faults")
	givenForm       = flag.String("trials", "", `the size of the sample, or "chosen", or "all"; the default is 20, and 2 with -short`)
)

var engines = []string{"store", "redb", "sled"}

func TestStore(t *testing.T) { sweepEngine(t, "store") }
func TestRedb(t *testing.T)  { sweepEngine(t, "redb") }
func TestSled(t *testing.T)  { sweepEngine(t, "sled") }

func sweepEngine(t *testing.T, engine string) {
	namespace.Run(t, 0, func(t *testing.T) {
		form := h.Need(parseForm(cmp.Or(*givenForm, h.Size("2", "20"))))(t)
		var tried, injected atomic.Int64
		var running sync.WaitGroup
		places := make(chan struct{}, scenariosAtOnce(engine, form))
		for i, s := range scenarios {
			// A short run shares the scenarios among the engines, and leaves out those of single features.
			isShort := s.files == "" && (engine == engines[i%len(engines)] || strings.HasPrefix(s.always, engine))
			if testing.Short() && !isShort || slices.Contains(s.except, engine) || !matches(*scenarioPattern, s.name) {
				continue
			}
			w := sweep{plan: plan{s, engine, form, *faultPattern}}
			places <- struct{}{}
			running.Go(func() {
				defer func() { <-places }()
				t.Run(s.name, w.runLabs)
				tried.Add(w.tried.Load())
				injected.Add(w.injected.Load())
			})
		}
		running.Wait()
		t.Logf("%s: %d tried, %d injected, %v of CPU", engine, tried.Load(), injected.Load(), cpuTime())
		h.Check(t, checkInjected(tried.Load(), injected.Load()))
	})
}

// The engine store has most of the chosen faults. It outlasts the others, and a single scenario leaves cores idle.
func scenariosAtOnce(engine string, f form) int {
	if engine == "store" && f == chosenFaults {
		return 2
	}
	return 1
}

func matches(pattern, text string) bool { return h.Must(regexp.MatchString(pattern, text)) }

// checkInjected allows for background threads, which do not make the same calls in every run.
func checkInjected(tried, injected int64) error {
	if 2*injected < tried {
		return fmt.Errorf("only %d of %d faults were injected: if a file's name differs between runs, add it to `varying`", injected, tried)
	}
	return nil
}

// cpuTime includes the children that have exited.
func cpuTime() (sum time.Duration) {
	for _, who := range []int{unix.RUSAGE_SELF, unix.RUSAGE_CHILDREN} {
		var usage unix.Rusage
		unix.Getrusage(who, &usage)
		sum += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	return sum.Round(time.Millisecond)
}

// A sweep runs the trials of one scenario and engine, in several labs at a time.
type sweep struct {
	plan
	// claimed has the ID of each fault that a lab has taken.
	claimed         sync.Map
	tried, injected atomic.Int64
}

func (w *sweep) runLabs(t *testing.T) {
	count, started := 1, time.Now()
	if w.form < 0 {
		// A trial also waits for timers.
		count = min(cmp.Or(w.labsPerCore, 2)*runtime.GOMAXPROCS(0), 16)
	}
	var labs sync.WaitGroup
	for i := range count {
		labs.Go(func() { t.Run(fmt.Sprint("lab", i), w.runLab) })
	}
	labs.Wait()
	tried, injected := w.tried.Load(), w.injected.Load()
	t.Logf("%s %s: %d tried, %d injected in %v", w.engine, w.name, tried, injected, time.Since(started).Round(time.Second))
	// A smaller sample can miss by chance. It counts only in the engine's sum.
	if w.form < 0 || w.form >= 20 {
		h.Check(t, checkInjected(tried, injected))
	}
}

// Data directories contain their members' ports. So each lab prepares its own, and lists the calls on those.
func (w *sweep) runLab(t *testing.T) {
	l := newLab(t, w.engine)
	defer l.end()
	w.prepare(l)
	l.save()
	calls := l.trial(t, w.scenario, fault{}, nil)
	if w.form == 0 {
		t.Logf("%s %s: %d faults, %d chosen", w.engine, w.name, w.count(calls, allFaults), w.count(calls, chosenFaults))
	}
	for _, c := range h.Need(w.choose(calls))(t) {
		if _, isTaken := w.claimed.LoadOrStore(c.id(), true); !isTaken {
			w.tried.Add(1)
			t.Run(c.String(), func(t *testing.T) { l.trial(t, w.scenario, c.fault, &w.injected) })
		}
	}
}
