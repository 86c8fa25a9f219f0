package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// zoneReport compares its last subject with its first, at the distance in its title.
type zoneReport struct{ *report }

func (r zoneReport) sides() (etcd, rusd string) { return r.subjects[0], r.subjects[len(r.subjects)-1] }

// failed is a sum, because a median would hide one bad round.
func (r zoneReport) failed(subject, row string) (calls int64) {
	for _, m := range r.all[subject][row] {
		calls += m.Failed
	}
	return calls
}

// cell is empty for a row that was not measured.
func (r zoneReport) cell(row string) string {
	if !slices.Contains(r.rows, row) {
		return ""
	}
	etcd, rusd := r.sides()
	base, own := r.median(etcd, row, figure), r.median(rusd, row, figure)
	text := fmt.Sprintf("%s / %s (%s)", short(base), short(own), ratio(own, base))
	if a, b := r.failed(etcd, row), r.failed(rusd, row); a+b > 0 {
		text += fmt.Sprintf(", %d / %d failed", a, b)
	}
	return text
}

// summary is the table that scripts/bench-publish.py copies into the manual.
func (r zoneReport) summary() string {
	etcd, rusd := r.sides()
	lines := []string{fmt.Sprintf("| %s / %s | %[3]s, leader | %[3]s, follower |\n|---|---:|---:|\n", etcd, rusd, r.title)}
	for _, row := range r.rows {
		name, _, _ := strings.Cut(row, " @")
		lines = append(lines, fmt.Sprintf("| %s | %s | %s |\n", name, r.cell(atRole(name, "leader")), r.cell(atRole(name, "follower"))))
	}
	return strings.Join(slices.Compact(lines), "")
}

// check names the rows that are below the floor, or have more failed calls than with etcd.
func (r zoneReport) check(floor float64) (err error) {
	etcd, rusd := r.sides()
	for _, row := range r.rows {
		if r.median(rusd, row, figure) < floor*r.median(etcd, row, figure) || r.failed(rusd, row) > r.failed(etcd, row) {
			err = errors.Join(err, fmt.Errorf("%s: %s is worse than with etcd: %s", r.title, row, r.cell(row)))
		}
	}
	return err
}
