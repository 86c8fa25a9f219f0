package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

const (
	// floodConns is how many connections the callers of a flood share.
	floodConns = 6
	// quietRate is the quiet client's requests a second. Half of them are puts.
	quietRate = 100
	// listedKeys is the size of the store, which the listing flood reads whole.
	listedKeys = 10_000
	// floodWarmUp is how long a flood runs before the quiet client starts.
	floodWarmUp = 500 * time.Millisecond
)

// flood is a number of callers that repeat one request as fast as they can.
type flood struct {
	name    string
	callers int
	run     func(addrs []string, callers int, duration time.Duration) (*result, error)
	// isSpread sends the flood and the quiet client to all members, whatever -via says.
	isSpread bool
}

var smallPuts = closedLoop(func(int) operation { return newPut(listedKeys, 256) })

var floods = []flood{
	{name: "nothing"},
	{name: "small puts", callers: 4000, run: smallPuts},
	{name: "100 kB puts", callers: 300, run: largePuts},
	{name: "lists of 10,000 keys", callers: 100, run: closedLoop(func(int) operation { return newFirstPage(listedKeys) })},
	{name: "watch fan-out", callers: 10_000, run: fanOutFlood},
	{name: "watch replays", callers: floodConns, run: replayFlood},
	{name: "spread nothing", isSpread: true},
	{name: "spread small puts", callers: 4000, run: smallPuts, isSpread: true},
	{name: "spread 100 kB puts", callers: 300, run: largePuts, isSpread: true},
}

func closedLoop(make func(int) operation) func([]string, int, time.Duration) (*result, error) {
	return func(addrs []string, callers int, duration time.Duration) (*result, error) {
		l := load{addr: strings.Join(addrs, ","), clients: callers, conns: floodConns, duration: duration, make: make}
		return l.run()
	}
}

// largePuts uses grpc-go, because the benchmark's own client sends each message as one frame.
func largePuts(addrs []string, callers int, duration time.Duration) (*result, error) {
	clients := make([]pb.KVClient, floodConns)
	for i := range clients {
		conn, err := harness.Dial(addrs[i%len(addrs)])
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		clients[i] = pb.NewKVClient(conn)
	}
	ctx, cancel := context.WithTimeout(context.Background(), duration+unansweredFor)
	defer cancel()
	var (
		res result
		mu  sync.Mutex
		wg  sync.WaitGroup
	)
	payload, begin := value(100_000), time.Now()
	for caller := range callers {
		put := &pb.PutRequest{Key: fmt.Appendf(nil, "/large/%d", caller), Value: payload}
		wg.Go(func() {
			for called := time.Now(); called.Sub(begin) < duration; called = time.Now() {
				_, err := clients[caller%floodConns].Put(ctx, put)
				mu.Lock()
				if err == nil {
					res.hist.add(time.Since(called))
				} else {
					res.errors, res.first = res.errors+1, err.Error()
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	res.elapsed = time.Since(begin)
	return &res, nil
}

// isolationRun is what one invocation measures.
type isolationRun struct {
	duration time.Duration
	via      string
	// scale multiplies the number of callers.
	scale float64
	// limitBytes is the memory that a member of the subject may use; 0 for no limit.
	limitBytes int64
	cgroup     string
	// distance is nil for plain loopback.
	distance *distance
}

// isolation measures what a quiet client notices of a flood, on clusters of three.
func isolation(args []string) error {
	fs := flag.NewFlagSet("isolation", flag.ExitOnError)
	var run isolationRun
	fs.DurationVar(&run.duration, "duration", 5*time.Second, "of each flood")
	dir := fs.String("dir", "", "where the members keep their data (default: the temporary directory)")
	fs.StringVar(&run.via, "via", "leader", "who takes the flood: leader, followers or all. The quiet client calls the leader. Spread floods ignore it")
	fs.Float64Var(&run.scale, "scale", 1, "factor on the number of callers")
	fs.StringVar(&run.cgroup, "cgroup", "", "with -memory-limit: a cgroup directory in which each member gets a limited group")
	limit := fs.Int64("memory-limit", 0, "MiB for each member of rusd. The run fails if one exits or its peak RSS is higher")
	rounds := fs.Int("rounds", 3, "alternate rounds; medians are reported")
	only := fs.String("only", "", "regular expression of the floods to run, such as ^spread or '^spread small'")
	engine := fs.String("engine", "store", "storage engine of rusd")
	withEtcd := fs.Bool("etcd", true, "compare with etcd")
	before := fs.String("before", "", "another build of rusd, measured beside this one")
	fs.Func("distance", distanceSyntax+" (default: no relays or delays)", func(text string) (err error) {
		run.distance, err = parseDistance(text)
		return err
	})
	fs.Parse(args)
	if run.distance != nil && run.cgroup != "" {
		return errors.New("-cgroup does not work with -distance: use -memory-limit alone")
	}
	if !slices.ContainsFunc(floods, func(f flood) bool { return selects(*only, f.name) }) {
		return fmt.Errorf("-only is %q, which matches no flood: try nothing, small, 100 kB, lists, watch or spread", *only)
	}
	// The harness puts members into the temporary directory.
	if *dir != "" {
		if err := os.Setenv("TMPDIR", *dir); err != nil {
			return err
		}
	}

	quota := "--quota-backend-bytes=8589934592"
	flags := []string{quota, "--storage-engine=" + *engine}
	var subjects []subject
	if *withEtcd {
		subjects = append(subjects, subject{"etcd", harness.EtcdBin(), []string{quota}})
	}
	if *before != "" {
		subjects = append(subjects, subject{"before", *before, flags})
	}
	subjects = append(subjects, subject{"rusd", harness.SubjectBin(), flags})
	rep := newReport()
	if run.distance != nil {
		rep.title = run.distance.String()
	}
	for round := 1; round <= *rounds; round++ {
		for _, f := range floods {
			if !selects(*only, f.name) {
				continue
			}
			for _, sub := range subjects {
				if run.limitBytes = 0; sub.name == "rusd" {
					run.limitBytes = *limit << 20
				}
				rec := &recorder{subject: sub.name, round: round}
				if err := run.measure(rec, sub, f); err != nil {
					return fmt.Errorf("%s beside %s: %w", sub.name, f.name, err)
				}
				rep.add(sub.name, rec.measures)
			}
		}
	}
	fmt.Println("\n" + rep.markdown(run.conditions(*rounds, *limit), ""))
	return nil
}

func (r *isolationRun) conditions(rounds int, limitMiB int64) string {
	text := fmt.Sprintf("%s. Clusters of three on this machine, a new one for each flood. A quiet client sends %d requests a second to the leader, half of them puts "+
		"and half linearizable gets; its latency counts from when a request was due. The flood comes from the same address on %d connections, via: %s. "+
		"In the spread rows, the quiet client and the flood both use all three members. Medians of %d alternate rounds of %v.", machine(), quietRate, floodConns, r.via, rounds, r.duration)
	if r.distance != nil {
		text += " " + r.distance.conditions()
	}
	if limitMiB > 0 {
		text += fmt.Sprintf(" Members of rusd are limited to %d MiB.", limitMiB)
	}
	return text
}

// start starts three members. done stops them and removes their cgroups, also after an error.
func (r *isolationRun) start(sub subject) (c *harness.Cluster, done func(), err error) {
	var groups []string
	done = func() {
		if c != nil {
			c.Close()
		}
		for _, group := range groups {
			os.Remove(group)
		}
	}
	kinds := make([]harness.Options, 3)
	for i := range kinds {
		kinds[i] = harness.Options{Bin: sub.bin, Flags: sub.flags}
		switch {
		case r.limitBytes > 0 && r.cgroup != "":
			group, err := harness.LimitedGroup(r.cgroup, r.limitBytes)
			if err != nil {
				return nil, done, err
			}
			// Without the flag: the member has to find the limit itself.
			groups, kinds[i].Under = append(groups, group), harness.InGroup(group)
		case r.limitBytes > 0:
			kinds[i].Flags = append([]string{fmt.Sprintf("--memory-limit=%d", r.limitBytes)}, sub.flags...)
		}
	}
	if r.distance != nil {
		f, err := r.distance.start(kinds[0])
		if err != nil {
			return nil, done, err
		}
		return &f.Cluster, f.close, nil
	}
	c, err = harness.StartCluster(kinds)
	return c, done, err
}

// targets are the addresses of the leader, the followers or all.
func targets(via string, c *harness.Cluster, leader *harness.Member) (addrs []string, err error) {
	for _, m := range c.Members {
		if via == "all" || via == "leader" && m == leader || via == "followers" && m != leader {
			addrs = append(addrs, m.Addr)
		}
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("-via is %q: choose leader, followers or all", via)
	}
	return addrs, nil
}

func (r *isolationRun) measure(rec *recorder, sub subject, f flood) error {
	c, done, err := r.start(sub)
	defer done()
	if err != nil {
		return err
	}
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	floodVia, quietVia := r.via, "leader"
	if f.isSpread {
		floodVia, quietVia = "all", "all"
	}
	addrs, err := targets(floodVia, c, leader)
	quietAddrs, errQuiet := targets(quietVia, c, leader)
	if err := first(err, errQuiet); err != nil {
		return err
	}
	if _, err := fillKeys(leader.Addr, listedKeys, 256); err != nil {
		return err
	}
	settleDisk()
	var flooded *result
	callers := max(int(float64(f.callers)*r.scale), floodConns)
	flooding := async(func() (err error) {
		if f.run != nil {
			flooded, err = f.run(addrs, callers, floodWarmUp+r.duration)
		}
		return err
	})
	time.Sleep(floodWarmUp)
	quiet, byKind, err := quietClient(quietAddrs, r.duration)
	err = first(<-flooding, err)
	peak, errMemory := r.peakRSS(c)
	if err := first(errMemory, err); err != nil {
		return err
	}
	p50, p99 := ms(quiet.hist.quantile(0.5)), ms(quiet.hist.quantile(0.99))
	rec.add(measure{Name: f.name + ": quiet client, p99", Unit: "ms", Better: "less", Value: p99, P50: p50, P99: p99})
	for kind, name := range []string{"puts", "gets"} {
		p50, p99 := ms(byKind[kind].quantile(0.5)), ms(byKind[kind].quantile(0.99))
		rec.add(measure{Name: f.name + ": quiet client, p99 of " + name, Unit: "ms", Better: "less", Value: p99, P50: p50, P99: p99})
	}
	rec.add(measure{Name: f.name + ": quiet client, failed", Unit: "calls", Better: "less", Value: float64(quiet.errors)})
	if flooded != nil {
		rec.add(measure{Name: fmt.Sprintf("%s: flood of %d callers", f.name, callers), Unit: "ops/s", Better: "more", Value: flooded.rate()})
		rec.add(measure{Name: f.name + ": flood, failed", Unit: "calls", Better: "less", Value: float64(flooded.errors)})
	}
	rec.add(measure{Name: f.name + ": peak RSS of a member", Unit: "MiB", Better: "less", Value: float64(peak) / (1 << 20)})
	return nil
}

// quietClient alternates puts and gets. It also returns the latencies of its puts, and those of its gets.
func quietClient(addrs []string, duration time.Duration) (*result, *[2]histogram, error) {
	operations := []operation{newPut(listedKeys, 256), newGet(listedKeys, false)}
	rnd, calls := rand.New(rand.NewPCG(1, 1)), 0
	var (
		mu     sync.Mutex
		kinds  = map[time.Time]int{}
		byKind [2]histogram
	)
	next := func(due time.Time) (string, []byte) {
		mu.Lock()
		defer mu.Unlock()
		calls++
		kinds[due] = calls % 2
		return operations[calls%2].next(rnd)
	}
	answered := func(due time.Time, took time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		byKind[kinds[due]].add(took)
	}
	quiet := openLoop{addr: strings.Join(addrs, ","), conns: len(addrs), rate: quietRate, duration: duration, next: next, answered: answered}
	res, err := quiet.run(&atomic.Bool{})
	return res, &byKind, err
}

// peakRSS is the highest of any member. It fails if a member has exited or exceeded the limit.
func (r *isolationRun) peakRSS(c *harness.Cluster) (highest int64, err error) {
	for _, m := range c.Members {
		if !m.Alive() {
			return 0, fmt.Errorf("member %s has exited:\n%s", m.Name, m.LogTail(20))
		}
		_, peak, err := harness.RSS(m.Pid())
		if err != nil {
			return 0, err
		}
		highest = max(highest, peak)
	}
	if r.limitBytes > 0 && highest > r.limitBytes {
		return 0, fmt.Errorf("a member has used %d MiB, above its limit of %d MiB", highest>>20, r.limitBytes>>20)
	}
	return highest, nil
}
