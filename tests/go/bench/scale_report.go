package main

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

const (
	largeTable  = "large"
	joinTable   = "join"
	smallTable  = "small"
	leaseTable  = "lease"
	expiryTable = "expiry"

	rowDisk    = "disk, GB"
	rowMemory  = "memory, GB"
	rowStart   = "CPU to start, s"
	rowGet     = "CPU per random get, µs"
	peakSuffix = ": peak memory, GB"
)

// chartRows are the rows of the table of small values that get a panel in the chart.
var chartRows = []string{rowDisk, rowMemory, rowStart, rowGet, "delete all keys" + peakSuffix, "delete all keys: slowest other put, ms"}

type scaleCell struct {
	table, subject, row string
	keys                int
}

// scaleResults holds the figures of `bench scale`.
type scaleResults struct {
	settings *scaleSettings
	subjects []string
	// rows are those of each table, in the order in which they were measured.
	rows   map[string][]string
	values map[scaleCell]float64
}

// noting returns what records the figures of one subject at one size.
func (r *scaleResults) noting(table, subject string, keys int) func(row string, value float64) {
	if r.values == nil {
		r.rows, r.values = map[string][]string{}, map[scaleCell]float64{}
	}
	if !slices.Contains(r.subjects, subject) {
		r.subjects = append(r.subjects, subject)
	}
	return func(row string, value float64) {
		if !slices.Contains(r.rows[table], row) {
			r.rows[table] = append(r.rows[table], row)
		}
		r.values[scaleCell{table, subject, row, keys}] = value
		fmt.Printf("  %-12s %10d keys  %-48s %s\n", subject, keys, row, threeDigits(value))
	}
}

func threeDigits(v float64) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

func (r *scaleResults) markdown(machine string) string {
	s := r.settings
	var b strings.Builder
	fmt.Fprintf(&b, "%s. One member, default flags but the quota, one run. Half of each value is random. "+
		"Keys are written in transactions of up to 16 kB. "+
		"Memory is resident memory, which for etcd includes its mapped file. Other puts come at 200 a second, until %v after a delete or compaction.\n", machine, s.duration)
	sizes := strings.ReplaceAll(strings.Trim(fmt.Sprint(s.sizes), "[]"), " ", ", then ")
	r.table(&b, largeTable, fmt.Sprintf("%d keys of %d bytes", s.largeKeys, s.largeValue), s.largeKeys)
	r.table(&b, joinTable, fmt.Sprintf("%d keys of %d bytes", s.joinKeys, s.largeValue), s.joinKeys)
	r.table(&b, smallTable, fmt.Sprintf("%d-byte values: %s keys", s.value, sizes), s.sizes...)
	r.table(&b, leaseTable, fmt.Sprintf("a lease with %d keys", s.leaseKeys), s.leaseKeys)
	r.table(&b, expiryTable, fmt.Sprintf("%d leases that expire together", s.expiringLeases), s.expiringLeases)
	return b.String()
}

// table writes a column for each subject. A cell has a figure for each size, or "-" where none was measured.
func (r *scaleResults) table(b *strings.Builder, table, title string, sizes ...int) {
	if len(r.rows[table]) == 0 {
		return
	}
	fmt.Fprintf(b, "\n| %s | %s |\n|---|%s\n", title, strings.Join(r.subjects, " | "), strings.Repeat("---:|", len(r.subjects)))
	for _, row := range r.rows[table] {
		fmt.Fprintf(b, "| %s |", row)
		for _, subject := range r.subjects {
			figures := slices.Repeat([]string{"-"}, len(sizes))
			for i, keys := range sizes {
				if v, ok := r.values[scaleCell{table, subject, row, keys}]; ok {
					figures[i] = threeDigits(v)
				}
			}
			fmt.Fprintf(b, " %s |", strings.Join(figures, ", "))
		}
		b.WriteString("\n")
	}
}

const panelWidth, panelHeight, panelMargin = 300, 200, 50

var lineColours = []string{"#777777", "#d55e00", "#0072b2", "#009e73"}

// svg draws cost against size: a panel for each of chartRows, with a line for each subject.
func (r *scaleResults) svg() string {
	var b strings.Builder
	const columns = 3
	height := 50 + panelHeight*((len(chartRows)+columns-1)/columns)
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="11">`+"\n", columns*panelWidth, height)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	fmt.Fprintf(&b, `<text x="10" y="20" font-size="14">Cost against number of keys (logarithmic), %d-byte values; lower is better</text>`+"\n", r.settings.value)
	for i, subject := range r.subjects {
		fmt.Fprintf(&b, `<text x="%d" y="38" fill="%s">%s</text>`+"\n", 10+100*i, lineColours[i%len(lineColours)], html.EscapeString(subject))
	}
	for i, row := range chartRows {
		fmt.Fprintf(&b, `<g transform="translate(%d,%d)">`+"\n", i%columns*panelWidth, 50+i/columns*panelHeight)
		r.panel(&b, row)
		b.WriteString("</g>\n")
	}
	return b.String() + "</svg>\n"
}

func (r *scaleResults) panel(b *strings.Builder, row string) {
	const left, right, top, bottom = panelMargin, panelWidth - panelMargin, 30, panelHeight - 30
	sizes, highest := r.settings.sizes, 0.0
	for cell, v := range r.values {
		if cell.table == smallTable && cell.row == row {
			highest = max(highest, v)
		}
	}
	fmt.Fprintf(b, `<text x="%d" y="16" font-weight="bold">%s</text>`+"\n", left, html.EscapeString(row))
	if highest == 0 {
		return
	}
	x := func(keys int) float64 {
		if len(sizes) == 1 {
			return (left + right) / 2
		}
		return left + (right-left)*math.Log(float64(keys)/float64(sizes[0]))/math.Log(float64(sizes[len(sizes)-1])/float64(sizes[0]))
	}
	fmt.Fprintf(b, `<path d="M%d %dV%dH%d" fill="none" stroke="black"/>`+"\n", left, top, bottom, right)
	fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="end">%s</text><text x="%[1]d" y="%[4]d" text-anchor="end">0</text>`+"\n", left-6, top+4, threeDigits(highest), bottom)
	for _, keys := range sizes {
		fmt.Fprintf(b, `<text x="%.1f" y="%d" text-anchor="middle">%d</text>`+"\n", x(keys), bottom+15, keys)
	}
	for i, subject := range r.subjects {
		colour, points := lineColours[i%len(lineColours)], ""
		for _, keys := range sizes {
			if v, ok := r.values[scaleCell{smallTable, subject, row, keys}]; ok {
				y := bottom - (bottom-top)*v/highest
				points += fmt.Sprintf("%.1f,%.1f ", x(keys), y)
				fmt.Fprintf(b, `<circle cx="%.1f" cy="%.1f" r="3" fill="%s"/>`+"\n", x(keys), y, colour)
			}
		}
		fmt.Fprintf(b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", strings.TrimSpace(points), colour)
	}
}
