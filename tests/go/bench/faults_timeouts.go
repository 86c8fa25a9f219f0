package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// These cases show what a short election timeout gains and costs. They run only if -only names them.
var timeoutCases = []faultCase{
	{name: "endpoint-lost", lose: loseHost, needsOwnNetwork: true, isBalanced: true},
	{name: "saturated", sicken: func(f *faulty, _, _ *harness.Member) []*harness.Member {
		f.inject(nil, saturate)
		return nil
	}},
	{name: "all-lossy", needsOwnNetwork: true, sicken: func(f *faulty, _, _ *harness.Member) []*harness.Member {
		f.inject(nil, func(ctx context.Context, _ *faulty, _ *host) error {
			return filter(ctx, "input", "drop", "ct mark != 0 numgen random mod 100 == 0")
		})
		return nil
	}},
	{name: "leader-link-full", needsOwnNetwork: true, flags: shortLog, sicken: fillLeadersLink},
	atFollower("follower-paused", false, pauseRepeatedly(func(_ *faulty, h *host) (*host, error) { return h, nil })),
	atFollower("follower-starved", false, throttle),
	atFollower("follower-deaf", true, dropOneWay(false)),
	atFollower("follower-mute", true, dropOneWay(true)),
	{name: "leader-paused", checksLeases: true, sicken: func(f *faulty, _, _ *harness.Member) []*harness.Member {
		f.inject(nil, pauseRepeatedly(func(f *faulty, _ *host) (*host, error) {
			leader, err := f.Leader()
			return f.hosts[leader], err
		}))
		return nil
	}},
}

func atFollower(name string, needsOwnNetwork bool, fault injector) faultCase {
	return faultCase{name: name, needsOwnNetwork: needsOwnNetwork, sicken: func(f *faulty, _, follower *harness.Member) []*harness.Member {
		f.inject(follower, fault)
		return []*harness.Member{follower}
	}}
}

// saturate puts from 256 clients, as fast as the members serve them.
func saturate(ctx context.Context, f *faulty, _ *host) (err error) {
	puts := load{addr: addrsOf(f.Members), clients: 256, duration: time.Second, make: func(int) operation { return newPut(10_000, 256) }}
	for ctx.Err() == nil && err == nil {
		_, err = withoutFailures(puts.run())
	}
	return err
}

// pauseRepeatedly stops the chosen member for 0.3 to 0.7 s, once in 3 s.
func pauseRepeatedly(choose func(*faulty, *host) (*host, error)) injector {
	return func(ctx context.Context, f *faulty, h *host) error {
		const every = 3 * time.Second
		for pause := every; waitFor(ctx, every-pause); {
			paused, err := choose(f, h)
			if err != nil {
				return err
			}
			pause = 300*time.Millisecond + rand.N(400*time.Millisecond)
			err = paused.signal(syscall.SIGSTOP)
			time.Sleep(pause)
			if err := first(err, paused.signal(syscall.SIGCONT)); err != nil {
				return err
			}
		}
		return nil
	}
}

// dropOneWay drops the packets that a member sends to its peers, or those that it receives.
func dropOneWay(isOutgoing bool) injector {
	return func(ctx context.Context, _ *faulty, h *host) error {
		called, calling := "original", "reply"
		if isOutgoing {
			called, calling = calling, called
		}
		return filter(ctx, "input", "drop",
			fmt.Sprintf("%s ct protocol tcp ct original proto-dst != %d ct direction %s", h.links(), h.peerPort, calling),
			fmt.Sprintf("%s ct protocol tcp ct original proto-dst %d ct direction %s", h.links(), h.peerPort, called))
	}
}

// shortLog makes a member of etcd that has missed a few hundred entries need a snapshot.
var shortLog = []string{"--snapshot-catchup-entries=100", "--snapshot-count=200", "--quota-backend-bytes=8589934592"}

// retainedLogMiB is what a leader of rusd keeps for a member that is down.
const retainedLogMiB = 1024

// fillLeadersLink limits the leader to a rate at which its queue holds 50 ms. A follower then needs a snapshot of over 5 minutes.
func fillLeadersLink(f *faulty, leader, follower *harness.Member) []*harness.Member {
	f.inject(leader, func(ctx context.Context, f *faulty, h *host) error {
		f.hosts[follower].Kill()
		var written atomic.Int64
		fill := load{addr: leader.Addr, clients: 32, duration: time.Hour, count: 33_000, make: func(int) operation { return newNoise(12_000, &written) }}
		if _, err := withoutFailures(fill.run()); err != nil {
			return err
		}
		filler := &pb.PutRequest{Key: []byte("filler"), Value: make([]byte, 1<<20)}
		for range retainedLogMiB {
			if _, err := pb.NewKVClient(leader.Conn).Put(ctx, filler); err != nil {
				return err
			}
		}
		limited := async(func() error { return limitRate("10mbit")(ctx, f, h) })
		// The others need some time to truncate their logs.
		waitFor(ctx, 10*time.Second)
		errLaunch := f.hosts[follower].relaunch()
		errSnapshot := harness.Until(time.Minute, func() error {
			if sumOf([]*harness.Member{leader}, "etcd_network_snapshot_send_inflights_total") == 0 {
				return errors.New("the leader sends no snapshot")
			}
			return nil
		})
		return first(errLaunch, errSnapshot, <-limited)
	})
	return []*harness.Member{follower}
}

// newNoise is like newFill, but its values cannot be compressed.
func newNoise(size int, counter *atomic.Int64) operation {
	f := newFill(size, counter).(*fill)
	f.own = f.t.body[len(f.t.body)-size:]
	return f
}

// checkLeases takes short leases at each member, until the context ends. Its result is how many have ended early.
func checkLeases(ctx context.Context, members []*harness.Member) (wait func() int64) {
	var early atomic.Int64
	var holders sync.WaitGroup
	for _, m := range members {
		holders.Go(func() {
			for waitFor(ctx, 100*time.Millisecond) {
				if lifetime, err := harness.LeaseLifetime(ctx, m.Conn, 1); err == nil && lifetime < time.Second {
					early.Add(1)
				}
			}
		})
	}
	return func() int64 {
		holders.Wait()
		return early.Load()
	}
}

// sumOf adds up all samples of a metric that has whole numbers.
func sumOf(members []*harness.Member, metric string) (sum float64) {
	samples := regexp.MustCompile(`(?m)^` + metric + `(?:\{.*\})? (\d+)$`)
	for _, m := range members {
		for _, match := range samples.FindAllStringSubmatch(m.Metrics(), -1) {
			sum += harness.Must(strconv.ParseFloat(match[1], 64))
		}
	}
	return sum
}
