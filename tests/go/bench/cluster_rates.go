package main

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

const (
	// settleFor lets the work of a start end.
	settleFor = 3 * time.Second
	// idleFor includes two runs of what a member does every five seconds.
	idleFor = 10 * time.Second
	// objectSize is that of a typical object of Kubernetes.
	objectSize = 2000
)

// addrsOf is the address of a load that spreads its connections over the members.
func addrsOf(members []*harness.Member) string {
	var addrs []string
	for _, m := range members {
		addrs = append(addrs, m.Addr)
	}
	return strings.Join(addrs, ",")
}

func (c *cluster) servers() (servers []*harness.Server) {
	for _, m := range c.Members {
		servers = append(servers, m.Server)
	}
	return servers
}

// idleCost is what the servers use in a second, on the average over a time.
func idleCost(servers []*harness.Server, during time.Duration) (cpuMs, wakeUps float64, err error) {
	add := func(sign float64) {
		for _, srv := range servers {
			cpu, errCPU := harness.CPU(srv.Pid())
			woken, errWoken := harness.WakeUps(srv.Pid())
			cpuMs, wakeUps, err = cpuMs+sign*ms(cpu), wakeUps+sign*float64(woken), first(err, errCPU, errWoken)
		}
	}
	began := time.Now()
	add(-1)
	time.Sleep(during)
	add(1)
	seconds := time.Since(began).Seconds()
	return cpuMs / seconds, wakeUps / seconds, err
}

// idle measures the cluster without requests, and a single member at the same time.
func (c *cluster) idle() error {
	single, err := harness.Start(c.kind)
	if err != nil {
		return err
	}
	defer single.Close()
	time.Sleep(settleFor)
	var cpu, wakeUps [2]float64
	failed := async(func() (err error) {
		cpu[0], wakeUps[0], err = idleCost([]*harness.Server{single}, idleFor)
		return err
	})
	cpu[1], wakeUps[1], err = idleCost(c.servers(), idleFor)
	if err := first(<-failed, err); err != nil {
		return err
	}
	for i, name := range []string{"one idle member", "three idle members"} {
		c.add(measure{Name: name + ": CPU", Unit: "ms/s", Better: "less", Value: cpu[i]})
		c.add(measure{Name: name + ": wake-ups", Unit: "1/s", Better: "less", Value: wakeUps[i]})
	}
	return nil
}

// idleBesideDead kills a follower for good, and measures the others without requests.
func (c *cluster) idleBesideDead() error {
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	followers := c.others(leader)
	followers[0].Kill()
	time.Sleep(2 * settleFor)
	cpu, _, err := idleCost([]*harness.Server{leader.Server, followers[1].Server}, idleFor)
	c.add(measure{Name: "two idle members beside a dead one: CPU", Unit: "ms/s", Better: "less", Value: cpu})
	return err
}

// rates measures the CPU of all members at fixed rates, with the clients spread over them.
func (c *cluster) rates() error {
	s, servers := c.settings, c.servers()
	c.srv, c.beside = servers[0], servers[1:]
	for _, row := range []struct {
		name     string
		rate     float64
		op       operation
		watchers int
	}{
		{"linearizable gets", 600, newGet(s.keys, false), 0},
		{"transactions of 2 kB", 300, newCompareAndPut(s.keys, objectSize), 0},
		{"puts of 2 kB with six watchers", 300, newPut(s.keys, objectSize), 6},
	} {
		name := fmt.Sprintf("%s, %g a second: CPU", row.name, row.rate)
		if !selects(s.rows, name) {
			continue
		}
		o := openLoop{addr: addrsOf(c.Members), conns: 2 * len(servers), rate: row.rate, duration: s.duration, next: repeat(row.op)}
		m, err := c.observe(name, func() (*result, error) { return c.watched(o, row.watchers) })
		if err != nil {
			return err
		}
		m.Unit, m.Better, m.Value = "µs/op", "less", m.CPU
		c.add(m)
	}
	return nil
}

// watched runs a load, and waits until each watcher has an event for each call.
func (c *cluster) watched(o openLoop, watchers int) (*result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), o.duration+harness.Patience)
	defer cancel()
	create := &pb.WatchCreateRequest{Key: []byte(keyPrefix), RangeEnd: []byte("/bench0")}
	var events atomic.Int64
	for i := range watchers {
		stream, err := pb.NewWatchClient(c.Members[i%len(c.Members)].Conn).Watch(ctx)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			return nil, err
		}
		go func() {
			for resp, err := stream.Recv(); err == nil; resp, err = stream.Recv() {
				events.Add(int64(len(resp.Events)))
			}
		}()
	}
	res, err := o.run(&atomic.Bool{})
	if err != nil {
		return nil, err
	}
	return res, harness.Until(harness.Patience, func() error {
		if got, want := events.Load(), int64(watchers)*int64(res.hist.total); got < want {
			return fmt.Errorf("the watchers have %d of %d events", got, want)
		}
		return nil
	})
}
