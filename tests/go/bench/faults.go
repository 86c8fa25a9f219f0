package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"rusd/tests/harness"
)

// faultCase has either sicken or lose.
type faultCase struct {
	name string
	// sicken starts a lasting fault, and returns the sick members.
	sicken    func(f *faulty, leader, follower *harness.Member) []*harness.Member
	isRelayed bool
	hasTmpfs  bool
	// lose takes the leader away, for as long as the cluster runs.
	lose            injector
	needsOwnNetwork bool
	// isBalanced measures clients that have every endpoint, instead of one for each member.
	isBalanced   bool
	checksLeases bool
	flags        []string
}

// faultRun has the options of all cases.
type faultRun struct {
	faultyOptions
	flags           []string
	adapt, duration time.Duration
}

func sendSignal(signal syscall.Signal) injector {
	return func(_ context.Context, _ *faulty, h *host) error { return h.signal(signal) }
}

func slowDisk(whose string, each time.Duration) faultCase {
	sicken := func(f *faulty, leader, follower *harness.Member) []*harness.Member {
		sick := map[string][]*harness.Member{"leader": {leader}, "follower": {follower}, "every": f.Members}[whose]
		for _, m := range sick {
			f.hosts[m].syncDelay.Store(&delay{each: each})
		}
		return sick
	}
	return faultCase{name: fmt.Sprintf("%s-disk-%v", whose, each), sicken: sicken}
}

var (
	starvedLeader = faultCase{name: "leader-starved", sicken: func(f *faulty, leader, _ *harness.Member) []*harness.Member {
		f.inject(leader, throttle)
		return []*harness.Member{leader}
	}}
	cutLink = faultCase{name: "link-cut", isRelayed: true, sicken: func(f *faulty, leader, follower *harness.Member) []*harness.Member {
		f.cut(leader, follower)
		return []*harness.Member{follower}
	}}
	fullFollower = faultCase{name: "follower-full", hasTmpfs: true, sicken: func(f *faulty, _, follower *harness.Member) []*harness.Member {
		f.inject(follower, leaveFree(0))
		return []*harness.Member{follower}
	}}
	faultCases = []faultCase{
		{name: "healthy", sicken: func(*faulty, *harness.Member, *harness.Member) []*harness.Member { return nil }},
		slowDisk("follower", 200*time.Millisecond),
		slowDisk("follower", 3*time.Second),
		fullFollower,
		slowDisk("leader", 50*time.Millisecond),
		slowDisk("leader", 900*time.Millisecond),
		slowDisk("every", 200*time.Millisecond),
		starvedLeader,
		cutLink,
		{name: "leader-stopped", lose: sendSignal(syscall.SIGTERM)},
		{name: "leader-killed", lose: sendSignal(syscall.SIGKILL)},
		{name: "leader-frozen", lose: sendSignal(syscall.SIGSTOP)},
		{name: "leader-lost", lose: loseHost, needsOwnNetwork: true},
	}
)

// loopback is the -distance that adds no delay.
const loopback = "0s/0s/0s"

// faults measures what clients see while one member is sick, and when the leader is lost.
func faults(args []string) error {
	var names []string
	cases := slices.Concat(faultCases, timeoutCases)
	for _, c := range cases {
		names = append(names, c.name)
	}
	fs := flag.NewFlagSet("faults", flag.ExitOnError)
	only := fs.String("only", "", "regular expression of the cases: "+strings.Join(names, ", "))
	servers := fs.String("servers", "etcd,rusd", "the programs to measure")
	var run faultRun
	flags := fs.String("flags", "", "flags for all measured servers, separated by spaces")
	apart := fs.String("distance", loopback, distanceSyntax)
	fs.IntVar(&run.size, "members", 3, "the size of the cluster, from 3 to 9")
	fs.DurationVar(&run.adapt, "adapt", 10*time.Second, "from the start of a lasting fault to its measurement")
	fs.DurationVar(&run.duration, "duration", 5*time.Second, "of each measurement")
	rounds := fs.Int("rounds", 1, "alternate rounds; medians are reported")
	fs.Parse(args)
	wanted, err := regexp.Compile(*only)
	if err != nil || !slices.ContainsFunc(names, wanted.MatchString) {
		return fmt.Errorf("-only %q matches none of %s", *only, strings.Join(names, ", "))
	}
	if err := run.prepare(*flags, *apart); err != nil {
		return err
	}
	// The others need minutes to show anything.
	if *only == "" {
		cases = faultCases
	}
	rep := newReport()
	// The manual's tables are filled by their titles.
	rep.title = strings.TrimSpace(strings.TrimPrefix(*apart, loopback) + " " + *flags)
	var skipped error
	for round := 1; round <= *rounds; round++ {
		for _, c := range cases {
			if !wanted.MatchString(c.name) {
				continue
			}
			if c.needsOwnNetwork && !run.hasOwnNetwork {
				skipped = fmt.Errorf("%s was not measured: %w", c.name, errSharedNetwork)
				continue
			}
			for name := range strings.SplitSeq(*servers, ",") {
				bin := map[string]func() string{"etcd": harness.EtcdBin, "rusd": harness.SubjectBin}[name]
				if bin == nil {
					return fmt.Errorf("-servers has %q: use etcd or rusd", name)
				}
				r := &recorder{subject: name, round: round}
				if err := c.run(r, bin(), run); err != nil {
					return fmt.Errorf("%s, %s: %w", c.name, name, err)
				}
				rep.add(name, r.measures)
			}
		}
	}
	conditions := fmt.Sprintf("%s. Clusters of %d on this machine, distance %v, flags %q, medians of %d rounds. Each member's client watches, and sends %d puts "+
		"and as many linearizable gets a second. A lasting fault is measured for %v, from %v after its start. In a p99, a failure counts as %v. A dash is zero.",
		machine(), run.size, run.latency, *flags, *rounds, localRate, run.duration, run.adapt, localDeadline)
	fmt.Println("\n" + rep.markdown(conditions, ""))
	return skipped
}

// prepare checks the options, and uses the network namespace if it is new.
func (run *faultRun) prepare(flags, apart string) error {
	if run.size < 3 || run.size > 9 {
		return fmt.Errorf("-members is %d: use 3 to 9", run.size)
	}
	latency, err := parseDistance(apart)
	if err != nil {
		return err
	}
	err = enterNetwork()
	run.flags, run.latency, run.hasOwnNetwork = strings.Fields(flags), *latency, err == nil
	if errors.Is(err, errSharedNetwork) && run.latency == (distance{}) {
		return nil
	}
	return err
}

func (f *faulty) without(members ...*harness.Member) []*harness.Member {
	return slices.DeleteFunc(slices.Clone(f.Members), func(m *harness.Member) bool { return slices.Contains(members, m) })
}

// run measures the case on a new cluster.
func (c faultCase) run(r *recorder, bin string, run faultRun) error {
	run.isRelayed, run.hasTmpfs = c.isRelayed, c.hasTmpfs
	f, err := startFaulty(harness.Options{Bin: bin, Flags: slices.Concat(c.flags, run.flags)}, run.faultyOptions)
	if err != nil {
		return err
	}
	defer f.close()
	if c.hasTmpfs {
		if err := harness.Until(localDeadline, func() error { return f.Lead(f.Members[1]) }); err != nil {
			return err
		}
	}
	leader, err := f.Leader()
	if err != nil {
		return err
	}
	add := func(name, unit string, value float64) {
		r.add(measure{Name: c.name + ": " + name, Unit: unit, Better: "less", Value: value})
	}
	lose := func() error { return c.lose(f.ctx, f, f.hosts[leader]) }
	if c.isBalanced {
		return measureBalanced(f, bin, lose, add)
	}
	followers, begins := f.without(leader), time.Now().Add(settleFor)
	if c.sicken == nil {
		var lost <-chan error
		clients := withLocalClients(followers, func() {
			time.Sleep(time.Until(begins))
			lost = async(lose)
			time.Sleep(run.duration)
		})
		clients.reportOutage(begins, begins.Add(run.duration), add)
		f.cancel()
		return <-lost
	}
	var earlyLeases func() int64
	if c.checksLeases {
		earlyLeases = checkLeases(f.ctx, f.Members)
	}
	before, err := followers[1].Status()
	if err != nil {
		return err
	}
	var sick []*harness.Member
	clients := withLocalClients(f.Members, func() {
		time.Sleep(time.Until(begins))
		sick = c.sicken(f, leader, followers[0])
		time.Sleep(run.adapt + run.duration)
	})
	for i, members := range [][]*harness.Member{sick, f.without(sick...)} {
		for _, kind := range []string{"put", "get", "event"} {
			if len(members) > 0 {
				name := fmt.Sprintf("%s p99 at a %s member", kind, []string{"sick", "healthy"}[i])
				add(name, "ms", ms(clients.p99(members, kind, begins.Add(run.adapt))))
			}
		}
	}
	after, err := followers[1].Status()
	if err == nil {
		add("elections", "terms", float64(after.RaftTerm-before.RaftTerm))
		// A handover also begins a term.
		add("handovers of a sick leader", "transfers", sumOf(f.Members, "rusd_server_sick_leader_transfers_total"))
	}
	err = errors.Join(err, f.heal())
	f.cancel()
	if c.checksLeases {
		clients.reportOutage(begins, begins.Add(run.adapt+run.duration), add)
		add("ended early", "leases", float64(earlyLeases()))
	}
	return err
}
