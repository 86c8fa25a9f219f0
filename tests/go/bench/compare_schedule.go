package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// The times of a schedule count from the start of the load.
const (
	faultEvery = 5 * time.Second
	healAt     = 28 * time.Second
	loadEndsAt = 45 * time.Second
	// untilHealed is longer than any fault lasts.
	untilHealed = time.Hour
	faultsMax   = 3
)

// roles name the members as they are before the first fault. Of the two followers, "follower" has the lower ID.
var roles = []string{"leader", "follower", "other"}

type faultKind struct {
	// A member has at most one fault in each part.
	name, part string
	inject     injector
}

// A drawn pair starts in this order, so that the first fault leaves the second something to affect.
var faultKinds = []faultKind{
	{"slow-disk", "disk", delaySyncs(200 * time.Millisecond)},
	{"very-slow-disk", "disk", delaySyncs(2 * time.Second)},
	{"stalled-disk", "disk", delaySyncs(untilHealed)},
	{"low-disk", "disk", fillDisk(50e6)},
	{"nearly-full-disk", "disk", leaveFree(2 << 20)},
	{"distant", "network", addRoundTrip(200 * time.Millisecond)},
	{"narrow", "network", limitRate("400kbit")},
	{"lossy", "network", losePackets(15)},
	{"undialable", "network", refuseDials},
	{"cut", "network", cutNextLink},
	{"isolated", "network", losePackets(100)},
	{"throttled", "process", throttle},
	{"frozen", "process", freeze},
	{"full-disk", "disk", leaveFree(0)},
	{"restarted", "process", takeDown(stopGrace, 0)},
	// etcd waits 7 s for its streams, and still votes meanwhile. rusd ends them after 0.5 s. Both return at the same time,
	// so a later SIGKILL would give etcd a shorter fault.
	{"stopped", "process", takeDown(700*time.Millisecond, untilHealed)},
	{"killed", "process", takeDown(0, untilHealed)},
}

func faultNames() (names []string) {
	for _, kind := range faultKinds {
		names = append(names, kind.name)
	}
	return names
}

// scheduledFault is one fault of a schedule.
type scheduledFault struct {
	faultKind
	role int
	at   time.Duration
}

// parseSchedule reads a name such as "stopped@other+slow-disk@leader". The seed delays each fault by up to a second.
func parseSchedule(name string, seed uint64) (faults []scheduledFault, err error) {
	random := rand.New(rand.NewPCG(seed, 0))
	for i, text := range strings.Split(name, "+") {
		kindName, roleName, _ := strings.Cut(text, "@")
		kind, role := slices.Index(faultNames(), kindName), slices.Index(roles, roleName)
		if kind < 0 || role < 0 || i == faultsMax {
			return nil, fmt.Errorf("the schedule %q has %q: join up to %d of FAULT@ROLE with +, from the faults %v and the roles %v", name, text, faultsMax, faultNames(), roles)
		}
		next := scheduledFault{faultKinds[kind], role, time.Duration(i+1)*faultEvery + time.Duration(random.Int64N(int64(time.Second)))}
		if slices.ContainsFunc(faults, func(f scheduledFault) bool { return f.role == role && f.part == next.part }) {
			return nil, fmt.Errorf("the schedule %q has two faults of one member's %s: give %q another role", name, next.part, text)
		}
		faults = append(faults, next)
	}
	return faults, nil
}

// defaultSchedules has each fault alone, beside a stopped member and beside a restart. The seed chooses further pairs.
func defaultSchedules(seed uint64, further int) []string {
	var singles, besideStop, besideRestart []string
	for _, kind := range faultKinds {
		for _, role := range roles[:2] {
			fault, restarted := kind.name+"@"+role, role
			if kind.part == "process" {
				restarted = "other"
			}
			singles = append(singles, fault)
			besideStop = append(besideStop, "stopped@other+"+fault)
			besideRestart = append(besideRestart, fault+"+restarted@"+restarted)
		}
	}
	fixed := slices.Concat(singles, besideStop, besideRestart)
	var pairs []string
	for i, first := range singles {
		for _, kind := range faultKinds[i/2:] {
			for _, role := range roles {
				pair := first + "+" + kind.name + "@" + role
				if _, err := parseSchedule(pair, seed); err == nil && !slices.Contains(fixed, pair) {
					pairs = append(pairs, pair)
				}
			}
		}
	}
	rand.New(rand.NewPCG(seed, 1)).Shuffle(len(pairs), func(i, j int) { pairs[i], pairs[j] = pairs[j], pairs[i] })
	return append(fixed, pairs[:min(further, len(pairs))]...)
}
