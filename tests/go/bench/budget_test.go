package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func costing(instructions, allocations float64) map[string]counts {
	return map[string]counts{"get": {1000, 20}, "put": {instructions, allocations}, "txn": {3000, 60}}
}

func TestACountAboveTheMarginFailsAndNamesTheRemedy(t *testing.T) {
	path := filepath.Join(t.TempDir(), "budget")
	written := budget{}.with("debug", costing(9, 9), "first").with("debug", costing(2000, 40), "a\treason")
	if err := os.WriteFile(path, []byte(written.String()), 0o644); err != nil {
		t.Fatal(err)
	}
	b, err := readBudget(path)
	if err != nil || len(b) != 3 || b[1].reason != "a reason" {
		t.Fatalf("read %v, %v", b, err)
	}
	for _, c := range []struct {
		build            string
		measured         map[string]counts
		withInstructions bool
		want             string
	}{
		{"debug", costing(2090, 40.8), true, ""},
		{"debug", costing(1000, 20), true, ""},
		{"debug", costing(2200, 40), false, ""},
		{"debug", costing(2200, 40), true, "a put takes 2200.0 instructions, +10.0 %"},
		{"debug", costing(2000, 43), false, "a put takes 43.0 allocations"},
		{"release", costing(1, 1), true, "no budget for the release build"},
	} {
		err := b.check(c.build, c.measured, c.withInstructions)
		if (err == nil) != (c.want == "") || err != nil && !(strings.Contains(err.Error(), c.want) && strings.Contains(err.Error(), c.build+" -update")) {
			t.Errorf("%v: got %v, want %q", c.measured, err, c.want)
		}
	}
}

func TestAProfileCountsOnlyAllocationsFromOutsideTheAllocator(t *testing.T) {
	got := parseProfile(`events: Ir
fn=__rust_alloc
0 30
+4 7
cfn=mi_malloc_aligned
calls=9 0
0 400
cfn=mi_free
calls=5 0
0 90
fn=mi_realloc_aligned
cfn=mi_malloc_aligned
calls=2 0
0 100

totals: 1234
`)
	if got != (counts{1234, 7}) {
		t.Errorf("got %v", got)
	}
}

func TestTheConnectionIsNotPartOfARequest(t *testing.T) {
	run := func(requests, connections float64) map[string]counts {
		return map[string]counts{"raft": {1000*requests + 9000*connections, 4 * requests}}
	}
	got, err := perRequest(costRow{name: "put", threads: []string{"raft"}}, run(10, 1), run(138, 1), 128)
	if err != nil || got != (counts{1000, 4}) {
		t.Errorf("got %v, %v", got, err)
	}
	// A short run that includes other work would make requests look free.
	if got, err := perRequest(costRow{name: "put", threads: []string{"raft"}}, run(10, 20), run(138, 1), 128); err == nil {
		t.Errorf("got %v, want an error", got)
	}
}

func TestOneMoreMessageOrSyncExceedsTheBudgetOfThreeMembers(t *testing.T) {
	for cost, fits := range map[clusterCounts]bool{
		{6, 3, 15}: true, {7, 3, 15}: false, {6, 4, 15}: false, {6, 3, 30}: false, {6, 0, 15}: false,
	} {
		if err := cost.check(clusterBudget[0].at, clusterBudget[0].most); (err == nil) != fits {
			t.Errorf("%v: %v", cost, err)
		}
	}
}
