package explorer

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// shorten leaves out steps and then settings, as long as the plan still fails and there is time.
func shorten(p plan, deadline time.Time, fails func(plan) bool) plan {
	try := func(candidate plan) bool {
		if time.Now().After(deadline) || !fails(candidate) {
			return false
		}
		p = candidate
		return true
	}
	for size := max(len(p.steps)/2, 1); size > 0; size /= 2 {
		for at := 0; at < len(p.steps); {
			rest := slices.Delete(slices.Clone(p.steps), at, min(at+size, len(p.steps)))
			if !try(plan{p.config, rest}) {
				at += size
			}
		}
	}
	for _, s := range slices.Backward(settings) {
		simpler := maps.Clone(p.config)
		delete(simpler, s.name)
		if p.config.has(s.name) && simpler.isConsistent() {
			try(plan{simpler, p.steps})
		}
	}
	return p
}

func (c config) isConsistent() bool {
	return !slices.ContainsFunc(settings, func(s setting) bool { return c.has(s.name) && s.fits != nil && !s.fits(c) })
}

func TestShorteningKeepsOnlyTheCause(t *testing.T) {
	long := h.Need(parsePlan("members=3 backup=s3 encryption=on write:1:1 pause:2:2 write:1:3 heal:0:4 compact:0:5 write:1:6"))(t)
	short := shorten(long, time.Now().Add(time.Hour), func(p plan) bool {
		return p.config.has("backup") && strings.Contains(p.String(), "pause") && strings.Contains(p.String(), "compact")
	})
	if want := "backup=s3 pause:2:2 compact:0:5"; short.String() != want {
		t.Fatalf("got %s, want %s", short, want)
	}
}
