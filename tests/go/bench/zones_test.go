package main

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestDistancesAreParsed(t *testing.T) {
	for text, want := range map[string]string{"regions": "regions", "2ms/1ms/4ms": "zones", "70ms/0/100ms": "70ms/0s/100ms"} {
		if d, err := parseDistance(text); err != nil || d.String() != want {
			t.Errorf("%s: got %v, %v", text, d, err)
		}
	}
	for _, text := range []string{"", "far", "2ms", "2/1/4", "-2ms/1ms/4ms"} {
		if _, err := parseDistance(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestAFailedCallIsNotPartOfTheRate(t *testing.T) {
	outcomes := []error{nil, errors.New("refused"), nil}
	res := repeatCall(func(_ context.Context, caller int) error { return outcomes[caller] }, len(outcomes), 0)
	if res.hist.total != 2 || res.errors != 1 || res.first != "refused" {
		t.Errorf("%d succeeded, and %d failed with %q", res.hist.total, res.errors, res.first)
	}
}

func TestZonesReportASlowRowAndAFailureInOneRound(t *testing.T) {
	r := zoneReport{newReport()}
	r.title = "zones"
	for _, failed := range []int64{0, 7, 0} {
		r.add("etcd", []measure{{Name: "put @leader", Value: 200}, {Name: "put @follower", Value: 200}})
		r.add("rusd", []measure{{Name: "put @leader", Value: 160}, {Name: "put @follower", Value: 400, Failed: failed}})
	}
	want := `| etcd / rusd | zones, leader | zones, follower |
|---|---:|---:|
| put | 200 / 160 (0.80x) | 200 / 400 (2.00x), 0 / 7 failed |
`
	if got := r.summary(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	for floor, rows := range map[float64]int{0: 1, 0.75: 1, 0.9: 2} {
		if err := r.check(floor); err == nil || strings.Count(err.Error(), "is worse") != rows {
			t.Errorf("floor %v: %v", floor, err)
		}
	}
}
