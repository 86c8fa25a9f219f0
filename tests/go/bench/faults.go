package main

import (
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

// faultCase has either sicken or a signal for the leader.
type faultCase struct {
	name string
	// sicken starts a lasting fault, and returns the sick members.
	sicken    func(f *faulty, leader, follower *harness.Member) []*harness.Member
	isRelayed bool
	hasTmpfs  bool
	signal    syscall.Signal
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
		f.background.Go(func() { throttle(f.ctx, f, f.hosts[leader]) })
		return []*harness.Member{leader}
	}}
	cutLink = faultCase{name: "link-cut", isRelayed: true, sicken: func(f *faulty, leader, follower *harness.Member) []*harness.Member {
		f.cut(leader, follower)
		return []*harness.Member{follower}
	}}
	fullFollower = faultCase{name: "follower-full", hasTmpfs: true, sicken: func(f *faulty, _, follower *harness.Member) []*harness.Member {
		f.background.Go(func() { f.fillErr = leaveFree(0)(f.ctx, f, f.hosts[follower]) })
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
		{name: "leader-stopped", signal: syscall.SIGTERM},
		{name: "leader-killed", signal: syscall.SIGKILL},
		{name: "leader-frozen", signal: syscall.SIGSTOP},
	}
)

// faults measures what clients see while one member is sick, and when the leader is lost.
func faults(args []string) error {
	var names []string
	for _, c := range faultCases {
		names = append(names, c.name)
	}
	fs := flag.NewFlagSet("faults", flag.ExitOnError)
	only := fs.String("only", "", "regular expression of the cases: "+strings.Join(names, ", "))
	servers := fs.String("servers", "etcd,rusd", "the programs to measure")
	adapt := fs.Duration("adapt", 10*time.Second, "from the start of a lasting fault to its measurement")
	duration := fs.Duration("duration", 5*time.Second, "of each measurement")
	rounds := fs.Int("rounds", 1, "alternate rounds; medians are reported")
	fs.Parse(args)
	wanted, err := regexp.Compile(*only)
	if err != nil || !slices.ContainsFunc(names, wanted.MatchString) {
		return fmt.Errorf("-only %q matches none of %s", *only, strings.Join(names, ", "))
	}
	rep := newReport()
	for round := 1; round <= *rounds; round++ {
		for _, c := range faultCases {
			if !wanted.MatchString(c.name) {
				continue
			}
			for name := range strings.SplitSeq(*servers, ",") {
				bin := map[string]func() string{"etcd": harness.EtcdBin, "rusd": harness.SubjectBin}[name]
				if bin == nil {
					return fmt.Errorf("-servers has %q: use etcd or rusd", name)
				}
				r := &recorder{subject: name, round: round}
				if err := c.run(r, bin(), *adapt, *duration); err != nil {
					return fmt.Errorf("%s, %s: %w", c.name, name, err)
				}
				rep.add(name, r.measures)
			}
		}
	}
	conditions := fmt.Sprintf("%s. Clusters of three on this machine, medians of %d rounds. Each member's client watches, and sends %d puts "+
		"and as many linearizable gets a second. A lasting fault is measured for %v, from %v after its start. In a p99, a failure counts as %v. A dash is zero.",
		machine(), *rounds, localRate, *duration, *adapt, localDeadline)
	fmt.Println("\n" + rep.markdown(conditions, ""))
	return nil
}

func (f *faulty) without(members ...*harness.Member) []*harness.Member {
	return slices.DeleteFunc(slices.Clone(f.Members), func(m *harness.Member) bool { return slices.Contains(members, m) })
}

// run measures the case on a new cluster.
func (c faultCase) run(r *recorder, bin string, adapt, duration time.Duration) error {
	f, err := startFaulty(harness.Options{Bin: bin}, faultyOptions{isRelayed: c.isRelayed, hasTmpfs: c.hasTmpfs})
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
	followers, begins := f.without(leader), time.Now().Add(settleFor)
	if c.sicken == nil {
		clients := withLocalClients(followers, func() {
			time.Sleep(time.Until(begins))
			err = syscall.Kill(leader.Pid(), c.signal)
			time.Sleep(duration)
		})
		gap, slowest, failed := clients.outage(begins, begins.Add(duration))
		add("no write succeeds for", "ms", ms(gap))
		add("slowest request", "ms", ms(slowest))
		add("failed", "requests", float64(failed))
		add("cancelled", "watches", float64(clients.cancelled[followers[0]]+clients.cancelled[followers[1]]))
		return err
	}
	before, err := followers[1].Status()
	if err != nil {
		return err
	}
	var sick []*harness.Member
	clients := withLocalClients(f.Members, func() {
		time.Sleep(time.Until(begins))
		sick = c.sicken(f, leader, followers[0])
		time.Sleep(adapt + duration)
	})
	for i, members := range [][]*harness.Member{sick, f.without(sick...)} {
		for _, kind := range []string{"put", "get", "event"} {
			if len(members) > 0 {
				name := fmt.Sprintf("%s p99 at a %s member", kind, []string{"sick", "healthy"}[i])
				add(name, "ms", ms(clients.p99(members, kind, begins.Add(adapt))))
			}
		}
	}
	after, err := followers[1].Status()
	if err == nil {
		add("elections", "terms", float64(after.RaftTerm-before.RaftTerm))
	}
	f.cancel()
	f.background.Wait()
	return errors.Join(err, f.fillErr)
}
