package main

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
)

const (
	budgetFile   = "tests/request-budget.tsv"
	budgetHeader = "# The cost of one request on x86-64. See \"Request budget\" in CONTRIBUTING.md.\n# build\trequest\tinstructions\tallocations\treason for the last change\n"
	// budgetMargin is the share by which a count may exceed the recorded one.
	budgetMargin = 0.05
	// allocationMargin is narrower, so that one more allocation in a get fails.
	allocationMargin = 0.025
	// countsInstructions is false on CPUs with another instruction set than that of the budget.
	countsInstructions = runtime.GOARCH == "amd64"
)

// budget holds the recorded counts of each build.
type budget []budgetRow

type budgetRow struct {
	build, request string
	counts
	reason string
}

func readBudget(path string) (b budget, err error) {
	text, err := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		var row budgetRow
		fields := strings.Split(strings.TrimSpace(line), "\t")
		if _, err := fmt.Sscan(line, &row.build, &row.request, &row.instructions, &row.allocations); err != nil || len(fields) != 5 {
			return nil, fmt.Errorf("%s: the line %q needs a build, a request, two counts and a reason, separated by tabs", path, line)
		}
		row.reason = fields[4]
		b = append(b, row)
	}
	return b, err
}

func (b budget) String() string {
	text := budgetHeader
	for _, row := range b {
		text += fmt.Sprintf("%s\t%s\t%.0f\t%.1f\t%s\n", row.build, row.request, row.instructions, row.allocations, row.reason)
	}
	return text
}

// with replaces the rows of one build.
func (b budget) with(build string, measured map[string]counts, reason string) budget {
	b = slices.DeleteFunc(slices.Clone(b), func(row budgetRow) bool { return row.build == build })
	for _, row := range costRows {
		b = append(b, budgetRow{build, row.name, measured[row.name], strings.Join(strings.Fields(reason), " ")})
	}
	slices.SortStableFunc(b, func(x, y budgetRow) int { return strings.Compare(x.build, y.build) })
	return b
}

// check prints each count beside its budget. It fails if one exceeds the margin
// or has no budget.
func (b budget) check(build string, measured map[string]counts, withInstructions bool) error {
	var problems []string
	compare := func(request, unit string, got, recorded, margin float64) {
		change := got/recorded - 1
		line := fmt.Sprintf("a %s takes %.1f %s, %+.1f %% against its budget of %.1f", request, got, unit, 100*change, recorded)
		if change < -margin {
			line += "; lower the budget to keep this gain"
		}
		fmt.Println(line)
		if !(change <= margin) {
			problems = append(problems, line)
		}
	}
	for _, row := range costRows {
		at := slices.IndexFunc(b, func(r budgetRow) bool { return r.build == build && r.request == row.name })
		if at < 0 {
			problems = append(problems, fmt.Sprintf("a %s has no budget for the %s build", row.name, build))
			continue
		}
		if withInstructions {
			compare(row.name, "instructions", measured[row.name].instructions, b[at].instructions, budgetMargin)
		}
		// The release build is stripped, so its allocations cannot be counted.
		if b[at].allocations > 0 {
			compare(row.name, "allocations", measured[row.name].allocations, b[at].allocations, allocationMargin)
		}
	}
	if problems == nil {
		return nil
	}
	return errors.New("\nerror: " + strings.Join(problems, "\nerror: ") + fmt.Sprintf(
		"\nThe margin is %.0f %% for instructions and %.1f %% for allocations. If the cost is justified, run\n    scripts/bench.sh cost %s -update 'THE REASON'\nand commit %s.",
		100*budgetMargin, 100*allocationMargin, build, budgetFile))
}
