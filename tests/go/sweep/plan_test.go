package sweep

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// A form is the size of a sample, or one of the constants.
type form int

const (
	chosenFaults form = -1 - iota
	allFaults
)

func parseForm(text string) (form, error) {
	if named, ok := map[string]form{"chosen": chosenFaults, "all": allFaults}[text]; ok {
		return named, nil
	}
	size, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return 0, fmt.Errorf(`-trials is %q: give a number, "chosen" or "all"`, text)
	}
	return form(size), nil
}

// Known bugs were at calls 2, 4 and 9. Later calls mostly repeat a loop.
const firstCalls = 10

// frozenFiles are those of redb and sled. The code for the other files is the same with store. Only sled's start
// copies the engine's whole directory.
var frozenFiles = regexp.MustCompile(`-redb/data\.redb|engine-\d+-sled`)

// A plan decides which faults of a scenario are tried.
type plan struct {
	scenario
	engine string
	form   form
	filter string
}

type choice struct {
	fault
	// isLast says that the call was chosen only as the last of its kind.
	isLast bool
}

// id is equal in labs whose last calls have different numbers.
func (c choice) id() fault {
	if c.isLast {
		c.nth = 0
	}
	return c.fault
}

// choose takes the calls of a run without a fault.
func (p plan) choose(calls []call) ([]choice, error) {
	if err := p.checkReach(calls); err != nil {
		return nil, err
	}
	counts := map[call]int{}
	for _, c := range calls {
		counts[c.kind()]++
	}
	filter, files, known := regexp.MustCompile(p.filter), regexp.MustCompile(p.files), regexp.MustCompile(p.always)
	isFrozen := p.form == chosenFaults && p.engine != "store"
	var always, others []choice
	for _, c := range calls {
		isCoveredByStore := isFrozen && !frozenFiles.MatchString(c.path)
		for _, f := range c.faults() {
			switch {
			case !filter.MatchString(f.String()):
			case p.form == allFaults || p.always != "" && known.MatchString(p.engine+" "+f.String()):
				always = append(always, choice{f, false})
			case isCoveredByStore || !files.MatchString(c.path):
			case p.isResumed || c.nth <= firstCalls:
				others = append(others, choice{f, false})
			case c.nth == counts[c.kind()]:
				others = append(others, choice{f, true})
			}
		}
	}
	if strings.HasPrefix(p.always, p.engine) && len(always) == 0 && p.filter == "" {
		return nil, fmt.Errorf("no fault matches %s", p.always)
	}
	// A scenario that only moves an engine's directory makes no call on the files in it.
	if len(calls) == 0 || len(always)+len(others) == 0 && p.filter == "" && !isFrozen {
		return nil, errors.New("no call was seen on the scenario's files")
	}
	if p.form >= 0 {
		// With a hash, each run tries the same faults, and each engine others.
		rank := func(c choice) uint32 { return crc32.ChecksumIEEE([]byte(p.engine + p.name + c.id().String())) }
		slices.SortFunc(others, func(a, b choice) int { return cmp.Compare(rank(a), rank(b)) })
		others = others[:min(int(p.form), len(others))]
	}
	return append(always, others...), nil
}

func (p plan) count(calls []call, f form) int {
	p.form = f
	chosen, _ := p.choose(calls)
	return len(chosen)
}

func (s scenario) checkReach(calls []call) error {
	files := regexp.MustCompile(s.files)
	for _, pattern := range s.reaches {
		wanted := regexp.MustCompile(pattern)
		if !slices.ContainsFunc(calls, func(c call) bool { return files.MatchString(c.path) && wanted.MatchString(c.name+" "+c.path) }) {
			return fmt.Errorf("no call matches %s", pattern)
		}
	}
	return nil
}

func TestPlan(t *testing.T) {
	var calls []call
	for nth := 1; nth <= 13; nth++ {
		calls = append(calls, call{"read", "log", 0, nth})
	}
	calls = append(calls, call{"read", "engine-000001-sled/db", 0, 1})
	for _, c := range []struct {
		plan
		want string
	}{
		{plan{scenario{}, "store", chosenFaults, ""}, "[1 2 3 4 5 6 7 8 9 10 13 1]"},
		{plan{scenario{isResumed: true}, "store", chosenFaults, "log #1"}, "[1 10 11 12 13]"},
		{plan{scenario{always: "sled .*#12"}, "sled", chosenFaults, ""}, "[12 1]"},
		{plan{scenario{always: "sled .*#12"}, "sled", 0, ""}, "[12]"},
		{plan{scenario{files: "db"}, "store", chosenFaults, ""}, "[1]"},
		{plan{scenario{files: "db"}, "sled", allFaults, "#1"}, "[1 10 11 12 13 1]"},
	} {
		var numbers []int
		for _, f := range h.Need(c.choose(calls))(t) {
			numbers = append(numbers, f.nth)
		}
		if fmt.Sprint(numbers) != c.want {
			t.Errorf("%+v chose the calls %v", c, numbers)
		}
	}
	for _, s := range []scenario{{always: "store kill"}, {files: "index"}, {reaches: []string{"write log"}}} {
		if _, err := (plan{s, "store", chosenFaults, ""}).choose(calls); err == nil {
			t.Errorf("%+v passes without its calls", s)
		}
	}
	if checkInjected(10, 5) != nil || checkInjected(11, 5) == nil {
		t.Error("the minimum of injected faults is not half")
	}
}
