package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"rusd/tests/harness"
)

const (
	// sideCommand is the internal command that runs one side. It reads a side from its input, and prints true once
	// its cluster serves. When the input ends, it runs the schedule and prints the observation.
	sideCommand = "compare-faults-side"
	sideTimeout = 5 * time.Minute
	// latenessMax invalidates a run on a machine that is too busy to keep the schedule.
	latenessMax = time.Second
)

// side is one schedule on one server.
type side struct {
	Schedule string
	Seed     uint64
	Bin      string
	Flags    []string
	Distance string
	// Logs is the start of the paths of the members' logs.
	Logs string
	// HealthyMedianMax invalidates a run whose cluster is slow without a fault.
	HealthyMedianMax time.Duration
}

// run starts the side in a sandbox. The schedule begins when ready returns.
func (s side) run(ctx context.Context, ready func()) (o observation, err error) {
	ready = sync.OnceFunc(ready)
	defer ready()
	dir, err := os.MkdirTemp("", "rusd-side-")
	if err != nil {
		return o, err
	}
	defer os.Remove(dir)
	ctx, cancel := context.WithTimeout(ctx, sideTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "/proc/self/exe", sideCommand)
	// Idle processors of the Go runtime spin. One is enough for this load, also in etcd.
	cmd.Env, cmd.Stderr, cmd.SysProcAttr = append(os.Environ(), "TMPDIR="+dir, "GOMAXPROCS=1"), &stderr, &sandbox
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return o, err
	}
	replies := json.NewDecoder(out)
	err = cmp.Or(json.NewEncoder(in).Encode(s), replies.Decode(new(bool)))
	ready()
	err = cmp.Or(err, in.Close(), replies.Decode(&o))
	if err = cmp.Or(cmd.Wait(), err); err != nil {
		return o, errors.New(cmp.Or(strings.TrimSpace(stderr.String()), cmp.Or(ctx.Err(), err).Error()))
	}
	return o, nil
}

func runSide() error {
	debug.SetGCPercent(400)
	var s side
	if err := enterSandbox(); err != nil {
		return err
	}
	if err := json.NewDecoder(os.Stdin).Decode(&s); err != nil {
		return err
	}
	faults, err := parseSchedule(s.Schedule, s.Seed)
	if err != nil {
		return err
	}
	latency, err := parseDistance(s.Distance)
	if err != nil {
		return err
	}
	f, err := startFaulty(harness.Options{Bin: s.Bin, Flags: s.Flags}, faultyOptions{
		hasOwnNetwork: true, latency: *latency, isIsolated: true,
		isRelayed: findFault(faults, "distant") >= 0, hasLargeDisks: findFault(faults, "low-disk") >= 0,
	})
	if err != nil {
		return err
	}
	defer f.close()
	fmt.Println(true)
	io.Copy(io.Discard, os.Stdin)
	o, err := s.play(f, faults)
	for i, m := range f.Members {
		err = errors.Join(err, os.WriteFile(s.Logs+"-"+roles[i]+".log", []byte(m.LogTail(5000)+"\n"), 0o644))
	}
	return errors.Join(err, json.NewEncoder(os.Stdout).Encode(o))
}

// assignRoles puts the members in the order of the roles, and starts their applications.
func (f *faulty) assignRoles() (applications []*application, err error) {
	leader, err := f.Leader()
	if err != nil {
		return nil, err
	}
	slices.SortFunc(f.Members, func(a, b *harness.Member) int { return cmp.Compare(a.ID, b.ID) })
	f.Members = append([]*harness.Member{leader}, f.without(leader)...)
	for i, name := range append([]string{"all"}, roles...) {
		members := f.Members
		if i > 0 {
			members = members[i-1 : i]
		}
		a, err := startApplication(f.ctx, name, members)
		if err != nil {
			return nil, fmt.Errorf("starting the client %q: %w", name, err)
		}
		applications = append(applications, a)
	}
	// Granted together, these leases have about the same age at a fault on both sides.
	var granting sync.WaitGroup
	errs := make([]error, len(applications))
	for i, a := range applications {
		granting.Go(func() { errs[i] = a.keepBulkLeases(f.ctx, f.Members[max(0, i-1)]) })
	}
	granting.Wait()
	return applications, errors.Join(errs...)
}

// play runs the load and the faults. An error makes the scores invalid.
func (s side) play(f *faulty, faults []scheduledFault) (o observation, err error) {
	applications, err := f.assignRoles()
	if err != nil {
		return o, err
	}
	start := time.Now()
	validity, invalidate := context.WithCancelCause(context.Background())
	defer invalidate(nil)
	for _, h := range f.hosts {
		f.background.Go(func() { invalidate(h.supervise(f.ctx)) })
	}
	var running sync.WaitGroup
	for i, a := range applications {
		running.Go(func() {
			if late := a.load(f.ctx, start, rand.New(rand.NewPCG(s.Seed, uint64(i)))); late > latenessMax {
				invalidate(fmt.Errorf("a request was sent %v late: lower -parallel", late.Round(time.Millisecond)))
			}
		})
	}
	from := start.Add(faultEvery)
	time.Sleep(time.Until(from))
	before, err := f.Members[0].Status()
	if before.GetLeader() != f.Members[0].ID {
		return o, cmp.Or(err, errors.New("the leader changed before the first fault"))
	}
	if 2*applications[0].answeredWithin(s.HealthyMedianMax) < int(faultEvery/requestEvery) {
		return o, fmt.Errorf("most requests took over %v before the first fault: lower -parallel", s.HealthyMedianMax)
	}
	faulting, cancel := context.WithDeadline(f.ctx, start.Add(healAt))
	defer cancel()
	for _, fault := range faults {
		time.Sleep(time.Until(start.Add(fault.at)))
		running.Go(func() {
			if err := fault.inject(faulting, f, f.hosts[f.Members[fault.role]]); err != nil {
				invalidate(fmt.Errorf("%s: %w", fault.name, err))
			}
		})
	}
	running.Wait()
	err = o.observe(f, applications, from, start.Add(loadEndsAt))
	for _, h := range f.hosts {
		after, _ := h.Status()
		o.Terms = max(o.Terms, int(after.GetRaftTerm())-int(before.RaftTerm))
		o.Exits += int(h.exits.Load())
	}
	return o, errors.Join(err, context.Cause(validity))
}
