package main

import (
	"cmp"
	"context"
	"os"
	"slices"
	"time"

	"rusd/tests/harness"
)

// mixSide is the members and the clients of one subject, for one case in one round.
type mixSide struct {
	mixRun
	mixCase
	recorder
	members *harness.Cluster
	// relayed is nil for a single member.
	relayed *faulty
	plane   *controlPlane
}

// start returns when the members are idle. The side must be closed after an error too.
func (s *mixSide) start(sub subject) (err error) {
	kind := harness.Options{Bin: sub.bin, Flags: sub.flags}
	if dir := scratch(os.TempDir()); s.hasTLS {
		kind.TLS = harness.NewAuthority(dir, "ca").Issue(dir, "root")
	}
	if s.distance == nil {
		s.members, err = harness.StartCluster([]harness.Options{kind})
	} else if s.relayed, err = s.distance.start(kind); err == nil {
		s.members = &s.relayed.Cluster
	}
	if err != nil {
		return err
	}
	if s.plane, err = startControlPlane(slices.Repeat(s.members.Members, cmp.Or(s.connections, 1)), s.mixRun, s.isEncrypted); err != nil {
		return err
	}
	s.prepare(s.plane)
	return first(context.Cause(s.plane.ctx), (&cluster{recorder: &s.recorder, Cluster: s.members}).awaitIdle())
}

func (s *mixSide) close() {
	if s.plane != nil {
		s.plane.close()
	}
	if s.relayed != nil {
		s.relayed.close()
	} else if s.members != nil {
		s.members.Close()
	}
}

// mixUsage is what all members have used so far.
type mixUsage struct {
	at                 time.Time
	cpu                time.Duration
	wakeUps, peerBytes int64
}

func (s *mixSide) used() (sum mixUsage, err error) {
	if sum.at = time.Now(); s.relayed != nil {
		links, _ := s.relayed.distances.Load(peerLinks)
		sum.peerBytes = links.(*delay).bytes.Load()
	}
	for _, m := range s.members.Members {
		cpu, errCPU := harness.CPU(m.Pid())
		wakeUps, errWakeUps := harness.WakeUps(m.Pid())
		sum.cpu, sum.wakeUps, err = sum.cpu+cpu, sum.wakeUps+wakeUps, first(err, errCPU, errWakeUps)
	}
	return sum, err
}

func (s *mixSide) note(name, unit string, value float64) {
	s.add(measure{Name: s.name + ": " + name, Unit: unit, Better: "less", Value: value})
}

// load runs the calls, and records what they cost.
func (s *mixSide) load() error {
	before, errBefore := s.used()
	s.pace(s.plane)
	errLoad := s.plane.finish()
	after, errAfter := s.used()
	_, peak, errPeak := harness.RSS(s.members.Members[0].Pid())
	disk, errDisk := harness.DiskUse(s.members.Members[0].DataDir())
	if err := first(errLoad, errBefore, errAfter, errPeak, errDisk); err != nil {
		return err
	}
	s.plane.mu.Lock()
	defer s.plane.mu.Unlock()
	cpu, seconds := after.cpu-before.cpu, after.at.Sub(before.at).Seconds()
	s.note("CPU of all members", "cores", cpu.Seconds()/seconds)
	if s.per != "" {
		count := float64(s.plane.histogram(s.per).total)
		s.note("CPU for each "+s.per, "µs", 1000*ms(cpu)/count)
		s.note(s.per+"s", "1/s", count/seconds)
	}
	s.note("wake-ups", "1/s", float64(after.wakeUps-before.wakeUps)/seconds)
	s.note("peak memory of one member", "MB", float64(peak)/1e6)
	s.note("disk of one member", "MB", float64(disk)/1e6)
	if s.relayed != nil {
		s.note("between members", "MB/s", float64(after.peerBytes-before.peerBytes)/1e6/seconds)
	}
	if s.isTogether {
		return nil
	}
	return s.noteLatencies()
}

// noteLatencies needs the plane's lock.
func (s *mixSide) noteLatencies() error {
	quantile := func(kind string, share float64) float64 { return ms(s.plane.histogram(kind).quantile(share)) }
	if s.relayed == nil {
		s.note(s.per+" p99", "ms", quantile(s.per, 0.99))
		return nil
	}
	delays, err := s.relayed.measureDistance()
	if err != nil {
		return err
	}
	for _, kind := range []string{"write", "get", "event"} {
		limit := ms(delays.limit(kind))
		s.note(kind+" p50", "ms", quantile(kind, 0.5))
		s.note(kind+" p50, its limit", "ms", limit)
		s.note(kind+" p50, above its limit", "%", 100*(quantile(kind, 0.5)/limit-1))
		s.note(kind+" p99", "ms", quantile(kind, 0.99))
	}
	s.note("list of all pods", "ms", quantile("list", 0.5))
	return nil
}
