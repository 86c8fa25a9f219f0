// Package sweep fails each file system call of a scenario in turn, or kills the process at it.
//
// The program may exit with an error. It must not serve without an acknowledged write, report a false success, take
// the error for damage, or hang. A second attempt without the fault must work.
//
//	RUSD_SWEEP_SCENARIOS=REGEXP   only these scenarios
//	RUSD_SWEEP_FAULTS=REGEXP      only these faults, as in "EIO pread data/member/wal/.* #3$"
//	RUSD_SWEEP_TRIALS=N           the size of the sample for each scenario and engine, or "all"
package sweep

import (
	"cmp"
	"hash/crc32"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

var engines = []string{"store", "redb", "sled"}

func TestStore(t *testing.T) { sweepEngine(t, "store") }
func TestRedb(t *testing.T)  { sweepEngine(t, "redb") }
func TestSled(t *testing.T)  { sweepEngine(t, "sled") }

func sweepEngine(t *testing.T, engine string) {
	namespace.Run(t, 0, func(t *testing.T) {
		for i, s := range scenarios {
			// A short run shares the scenarios among the engines.
			if testing.Short() && engine != engines[i%len(engines)] && !strings.HasPrefix(s.always, engine) {
				continue
			}
			if selects("RUSD_SWEEP_SCENARIOS", s.name) {
				t.Run(s.name, func(t *testing.T) { sweep(t, engine, s) })
			}
		}
	})
}

func selects(variable, name string) bool {
	return h.Must(regexp.MatchString(os.Getenv(variable), name))
}

func sweep(t *testing.T, engine string, s scenario) {
	seed := newLab(t, engine)
	defer seed.end()
	s.prepare(seed)
	seed.save()
	control := seed.trial(t, s, fault{})
	if len(control.calls) == 0 {
		t.Fatal("no file system call was seen")
	}
	var all []fault
	for _, c := range control.calls {
		all = append(all, c.faults()...)
	}
	chosen, injected := sample(t, engine, s, all), 0
	for _, f := range chosen {
		t.Run(f.String(), func(t *testing.T) {
			if seed.trial(t, s, f).injected {
				injected++
			}
		})
	}
	// Background threads do not make the same calls in every run.
	t.Logf("%d calls, %d faults, %d tried, %d injected and survived", len(control.calls), len(all), len(chosen), injected)
}

// sample chooses by a hash, so that each run tries the same faults, and each engine others.
func sample(t *testing.T, engine string, s scenario, all []fault) []fault {
	size := h.Size(2, 20)
	switch text := os.Getenv("RUSD_SWEEP_TRIALS"); text {
	case "":
	case "all":
		size = math.MaxInt
	default:
		size = h.Need(strconv.Atoi(text))(t)
	}
	var always, others []fault
	for _, f := range all {
		switch {
		case !selects("RUSD_SWEEP_FAULTS", f.String()):
		case s.always != "" && h.Must(regexp.MatchString(s.always, engine+" "+f.String())):
			always = append(always, f)
		default:
			others = append(others, f)
		}
	}
	if strings.HasPrefix(s.always, engine) && len(always) == 0 && os.Getenv("RUSD_SWEEP_FAULTS") == "" {
		t.Fatalf("no fault matches %s", s.always)
	}
	rank := func(f fault) uint32 { return crc32.ChecksumIEEE([]byte(engine + s.name + f.String())) }
	slices.SortFunc(others, func(a, b fault) int { return cmp.Compare(rank(a), rank(b)) })
	return append(always, others[:min(size, len(others))]...)
}
