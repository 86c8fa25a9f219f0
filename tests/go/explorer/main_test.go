// Package explorer runs real members through seeded plans of client work,
// operator commands and faults, and checks general rules against a model.
// scripts/faults.sh runs it with new seeds, and CONTRIBUTING.md says how to
// extend it. It needs `scripts/tools.sh older-etcd` and the program of tests/history.
package explorer

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// fixedSeeds run unless RUSD_TEST_SEED names a seed, or -plan gives a plan.
var fixedSeeds = []uint64{62621, 78570, 335166, 291875, 747854}

// clonePlan runs with the fixed seeds.
const clonePlan = "backup=s3 clone/running:1:1 clone/old:1:2 clone/stopped:1:3 restore/time:1:4"

// racy are the settings and steps whose outcome depends on timing. The fixed seeds have none of them.
var racy = regexp.MustCompile(`\b(operator=|(quota|memory|disk)-mib=|housekeeping=|damage|lose-|replace|prefix-quota|setting/|` +
	`partition/link|disk/(full|nearly-full|hung|failing)|store/(slow|loses-objects|web-page))`)

// slack is how much older than it claims a point may be. The manual allows 2 s if the uploader lags.
const slack = 2 * time.Second

// TestMain sets these.
var (
	chosenSeed, chosenPlan string
	// out is the directory of scripts/faults.sh for the failures so far, and for the logs of their members.
	out string
	// patience is how long a cluster without faults may take to recover.
	patience time.Duration
	// notice is how long doctor may overlook a fault.
	notice time.Duration
	// attempt is how long a request or a command may take while a fault lasts.
	attempt time.Duration
	// isTimed is false for the fixed seeds, which judge a restore to a time only by the order of events.
	isTimed bool
	// shortening is how long the plan of one seed is shortened.
	shortening time.Duration
)

func readSettings() {
	flag.StringVar(&chosenPlan, "plan", "", "a plan to run instead of the fixed seeds")
	flag.StringVar(&out, "out", "", "the directory for failures and logs")
	flag.DurationVar(&patience, "patience", 0, "how long a recovery may take; the default is 1m, and 5m for the fixed seeds")
	flag.Parse()
	chosenSeed = os.Getenv("RUSD_TEST_SEED")
	isTimed = chosenSeed+chosenPlan != ""
	if isTimed {
		patience, shortening = cmp.Or(patience, time.Minute), 5*time.Minute
	} else {
		// The fixed seeds get a limit that an overloaded machine keeps too.
		patience, shortening = cmp.Or(patience, 5*time.Minute), 2*time.Minute
	}
	notice, attempt = patience/3, patience/6
}

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "2")
	readSettings()
	// With static keys and no proxy, no program asks anything but the mock store.
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "AWS_") || strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AWS_ACCESS_KEY_ID", "test-access-key")
	os.Setenv("AWS_SECRET_ACCESS_KEY", "test-secret-key")
	os.Exit(m.Run())
}

func TestExplore(t *testing.T) {
	if chosenPlan != "" {
		explore(t, "plan", h.Need(parsePlan(chosenPlan))(t))
		return
	}
	seeds := fixedSeeds
	if chosenSeed != "" {
		seeds = []uint64{h.Need(strconv.ParseUint(chosenSeed, 10, 64))(t)}
	} else {
		explore(t, "clones", h.Need(parsePlan(clonePlan))(t))
	}
	for _, seed := range seeds {
		explore(t, fmt.Sprint("seed-", seed), drawPlan(seed))
	}
}

func TestTheFixedSeedsDoNotDependOnTiming(t *testing.T) {
	for _, seed := range fixedSeeds {
		if p := drawPlan(seed).String(); racy.MatchString(p) {
			t.Errorf("seed %d now has %q, so choose another: %s", seed, racy.FindString(p), p)
		}
	}
}

func explore(t *testing.T, name string, p plan) {
	t.Run(name, func(t *testing.T) {
		namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
			l := newLab(t, name)
			t.Logf("%s: %s", name, p)
			found := l.play(t, p, true)
			// A run of many seeds shortens each kind of violation only once.
			earlier, _ := os.ReadFile(filepath.Join(out, "failures"))
			deadline := time.Now().Add(shortening)
			for _, v := range found {
				short := p.through(v.step)
				if !strings.Contains(string(earlier), v.title()) {
					short = shorten(short, deadline, func(candidate plan) bool { return l.play(t, candidate, false).has(v.rule, v.kind) })
				}
				t.Errorf("BROKEN %s: %s\nREPEAT scripts/faults.sh plan '%s'", name, v, short)
			}
		})
	})
}
