package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

const (
	// joinPatience is for a member that gets all data.
	joinPatience = 10 * time.Minute
	// attemptEvery is how often a write is tried while the leader changes.
	attemptEvery = 5 * time.Millisecond
	// attemptTimeout is longer than any election.
	attemptTimeout = 5 * time.Second
	// writeClients are those of the loads.
	writeClients = 64
)

// cluster is three members of one program, and what is measured on them.
type cluster struct {
	*recorder
	*harness.Cluster
	kind harness.Options
	away time.Duration
}

// clusters measures on etcd and on rusd, in turn, how fast a cluster of three
// is, and how long it is held up when a member is lost, stopped, away or new.
func clusters(args []string) error {
	fs := flag.NewFlagSet("cluster", flag.ExitOnError)
	only := fs.String("only", "", "regular expression of the parts to measure: idle, rates, sizes, joins, loads, reads, gaps, away")
	duration := fs.Duration("duration", 3*time.Second, "of each load")
	rounds := fs.Int("rounds", 3, "alternate rounds; medians are reported")
	keys := fs.Int("keys", 100_000, "keys in the store")
	valueSize := fs.Int("value", 256, "bytes of a value")
	kills := fs.Int("kills", 3, "times that the leader is killed in a round")
	away := fs.Duration("away", 10*time.Second, "how long a follower is away at full load")
	engines := fs.String("engines", "store,redb,sled", "storage engines of rusd")
	readMode := fs.String("read-mode", "index", "--read-mode of rusd: index or lease")
	rows := fs.String("rows", "", "regular expression of the rows to measure in the parts rates and loads")
	before := fs.String("before", "", "another build of rusd, measured beside this one with the same engines")
	own := fs.String("flags", "", "more flags for rusd, separated by spaces")
	fs.Parse(args)

	quota := "--quota-backend-bytes=8589934592"
	subjects := []subject{{"etcd", harness.EtcdBin(), []string{quota}}}
	for engine := range strings.SplitSeq(*engines, ",") {
		flags := []string{quota, "--storage-engine=" + engine}
		if *before != "" {
			subjects = append(subjects, subject{"before, " + engine, *before, flags})
		}
		name := "rusd " + engine
		// Earlier releases do not have the flag.
		if *readMode != "index" {
			name, flags = name+", "+*readMode, append(flags, "--read-mode="+*readMode)
		}
		subjects = append(subjects, subject{strings.TrimSpace(name + " " + *own), harness.SubjectBin(), append(flags, strings.Fields(*own)...)})
	}
	s := &settings{keys: *keys, valueSize: *valueSize, duration: *duration, only: *only, rows: *rows}
	rep := newReport()
	for round := 1; round <= *rounds; round++ {
		for _, sub := range subjects {
			measures, err := clusterRound(s, sub, round, *kills, *away)
			rep.add(sub.name, measures)
			if err != nil {
				return fmt.Errorf("%s: %w", sub.name, err)
			}
		}
	}
	conditions := fmt.Sprintf("%s. Clusters of three on this machine, every write synced by a majority before its reply, %d keys with values of %d bytes, medians of %d alternate rounds. "+
		"A gap is the longest time without an acknowledged write when one is tried every %v, at the members that stay in turn.",
		machine(), s.keys, s.valueSize, *rounds, attemptEvery)
	fmt.Println("\n" + rep.markdown(conditions, ""))
	return nil
}

// clusterRound measures everything on a fresh cluster.
func clusterRound(s *settings, sub subject, number, kills int, away time.Duration) ([]measure, error) {
	kind := harness.Options{Bin: sub.bin, Flags: sub.flags}
	members, err := harness.StartCluster([]harness.Options{kind, kind, kind})
	if err != nil {
		return nil, err
	}
	defer members.Close()
	c := &cluster{&recorder{subject: sub.name, round: number, settings: s}, members, kind, away}
	leader, err := c.Leader()
	if err == nil {
		_, err = fillKeys(leader.Addr, s.keys, s.valueSize)
	}
	for _, step := range []struct {
		part string
		do   func() error
	}{
		{"sizes", c.sizes},
		{"idle", c.idle},
		{"joins", c.joins},
		{"joins", c.joinsUnderLoad},
		{"rates", c.rates},
		{"loads", c.loads},
		{"reads", c.leaderReads},
		{"gaps", func() error { return c.gaps("MoveLeader: gap", 3, c.moveLeader) }},
		{"gaps", func() error { return c.gaps("SIGTERM of the leader: gap", 3, terminate) }},
		{"gaps", func() error { return c.gaps("kill -9 of the leader: gap", kills, kill) }},
		{"away", c.catchesUp},
		{"idle", c.idleBesideDead},
	} {
		if err == nil && s.wants(step.part) {
			err = step.do()
		}
	}
	return c.measures, err
}

func (c *cluster) took(name string, took time.Duration) {
	c.add(measure{Name: name, Unit: "ms", Better: "less", Value: ms(took)})
}

// sizes records what a member takes, on the average.
func (c *cluster) sizes() error {
	var memory, disk int64
	for _, m := range c.Members {
		now, _, err := harness.RSS(m.Pid())
		if err != nil {
			return err
		}
		used, err := harness.DiskUse(m.DataDir())
		if err != nil {
			return err
		}
		memory, disk = memory+now, disk+used
	}
	members := float64(len(c.Members))
	c.add(measure{Name: "memory of a member", Unit: "MB", Better: "less", Value: float64(memory) / 1e6 / members})
	c.add(measure{Name: "disk of a member", Unit: "MB", Better: "less", Value: float64(disk) / 1e6 / members})
	return nil
}

// join adds an empty member, says how long it takes from its start until it
// answers a linearizable read, and removes it again.
func (c *cluster) join() (time.Duration, error) {
	return c.joinThen(func(*harness.Member) error { return nil })
}

// joinThen is join with a look at the member while it serves.
func (c *cluster) joinThen(look func(*harness.Member) error) (time.Duration, error) {
	leader, err := c.Leader()
	if err != nil {
		return 0, err
	}
	m, err := c.Reserve(c.kind)
	if err != nil {
		return 0, err
	}
	defer func() {
		m.Close()
		c.Members = slices.DeleteFunc(c.Members, func(other *harness.Member) bool { return other == m })
	}()
	ctx, cancel := context.WithTimeout(context.Background(), joinPatience)
	defer cancel()
	calls := pb.NewClusterClient(leader.Conn)
	var added *pb.MemberAddResponse
	// Members have to be connected for a while first.
	err = harness.Until(harness.Patience, func() (err error) {
		added, err = calls.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL}})
		return err
	})
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if err := c.Launch(m, leader); err != nil {
		return 0, err
	}
	if err := m.WaitReady(joinPatience); err != nil {
		return 0, fmt.Errorf("%w\n%s", err, m.LogTail(20))
	}
	took := time.Since(began)
	if err := look(m); err != nil {
		return 0, err
	}
	return took, harness.Until(harness.Patience, func() error {
		_, err := calls.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: added.Member.ID})
		return err
	})
}

func (c *cluster) joins() error {
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	var took time.Duration
	grown, err := growth(leader, func() (err error) {
		took, err = c.join()
		return err
	})
	if err == nil {
		c.add(measure{Name: "more memory of the leader while it sends", Unit: "MB", Better: "less", Value: float64(grown) / 1e6})
		c.took("empty member: start to serving", took)
	}
	return err
}

// joinsUnderLoad records what those who write notice of it.
func (c *cluster) joinsUnderLoad() error {
	before, err := c.loaded(func() error {
		time.Sleep(3 * time.Second)
		return nil
	})
	if err != nil {
		return err
	}
	meanwhile, err := c.loaded(func() error {
		_, err := c.join()
		return err
	})
	if err == nil {
		c.took(fmt.Sprintf("put, %d clients: p99", writeClients), before.hist.quantile(0.99))
		c.took("the same while a member joins", meanwhile.hist.quantile(0.99))
	}
	return err
}

// loaded puts as fast as it can while something is done.
func (c *cluster) loaded(do func() error) (*result, error) {
	return c.loadedOn(c.Members, do)
}

func (c *cluster) loadedOn(members []*harness.Member, do func() error) (*result, error) {
	make := func(int) operation { return newPut(c.settings.keys, c.settings.valueSize) }
	l := load{addr: addrsOf(members), clients: writeClients, duration: time.Hour, make: make}
	var shared progress
	failed := async(func() error {
		defer shared.stop.Store(true)
		return do()
	})
	res, err := l.runWith(&shared)
	return res, first(<-failed, err)
}

func async(do func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- do() }()
	return done
}

// first is the first error that there is.
func first(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) moveLeader(leader *harness.Member) error {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	target := c.others(leader)[0].ID
	_, err := pb.NewMaintenanceClient(leader.Conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: target})
	return err
}

func terminate(leader *harness.Member) error { return leader.Terminate(harness.Patience) }

func kill(leader *harness.Member) error {
	leader.Kill()
	return nil
}

func (c *cluster) others(than *harness.Member) []*harness.Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *harness.Member) bool { return m == than })
}

// gaps does something to the leader so many times, and records for how long
// nobody could write.
func (c *cluster) gaps(name string, times int, do func(leader *harness.Member) error) error {
	var gaps []float64
	for range times {
		leader, err := c.Leader()
		if err != nil {
			return err
		}
		gap, err := longestGap(c.others(leader), func() error { return do(leader) })
		if err != nil {
			return err
		}
		gaps = append(gaps, float64(gap))
		if !leader.Alive() {
			if err := leader.Restart(); err != nil {
				return err
			}
		}
	}
	c.took(name, time.Duration(median(gaps)))
	if times > 1 {
		c.took(name+", the longest", time.Duration(slices.Max(gaps)))
	}
	return nil
}

// longestGap is the longest time without an acknowledged write around an
// event.
func longestGap(members []*harness.Member, event func() error) (time.Duration, error) {
	var (
		mu      sync.Mutex
		last    = time.Now()
		longest time.Duration
		under   sync.WaitGroup
	)
	ctx, cancel := context.WithCancel(context.Background())
	defer under.Wait()
	defer cancel()
	attempt := func(m *harness.Member) {
		ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		if _, err := pb.NewKVClient(m.Conn).Put(ctx, &pb.PutRequest{Key: []byte("gap")}); err == nil {
			mu.Lock()
			defer mu.Unlock()
			longest = max(longest, time.Since(last))
			last = time.Now()
		}
	}
	try := func(during time.Duration) {
		begin := time.Now()
		for n := 0; time.Since(begin) < during; n++ {
			under.Go(func() { attempt(members[n%len(members)]) })
			time.Sleep(attemptEvery)
		}
	}
	try(time.Second)
	mu.Lock()
	longest = 0
	mu.Unlock()
	happened := async(event)
	// Until it is over for sure.
	try(attemptTimeout)
	mu.Lock()
	defer mu.Unlock()
	if time.Since(last) > time.Second {
		return 0, fmt.Errorf("no write is acknowledged any more, for %v", time.Since(last))
	}
	return longest, <-happened
}

// catchesUp records how long a follower that was away at full load takes, from
// its start, until it has all that was written then. The load goes on.
func (c *cluster) catchesUp() error {
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	follower := c.others(leader)[0]
	follower.Kill()
	var took time.Duration
	res, err := c.loadedOn(c.others(follower), func() error {
		time.Sleep(c.away)
		status, err := leader.Status()
		if err != nil {
			return err
		}
		began := time.Now()
		if err := follower.Relaunch(); err != nil {
			return err
		}
		err = harness.Until(joinPatience, func() error {
			own, err := follower.Status()
			if err == nil && own.RaftAppliedIndex < status.RaftIndex {
				err = fmt.Errorf("it has applied %d of %d", own.RaftAppliedIndex, status.RaftIndex)
			}
			return err
		})
		took = time.Since(began)
		return err
	})
	if err != nil {
		return err
	}
	c.took(fmt.Sprintf("follower away %v: start to having caught up", c.away), took)
	log, err := os.ReadFile(follower.LogPath())
	if err != nil {
		return err
	}
	got := 0.0
	for _, words := range []string{"applied snapshot", "received and saved database snapshot"} {
		if strings.Contains(string(log), words) {
			got = 1
		}
	}
	c.add(measure{Name: "the same: snapshots that it needed", Unit: "", Better: "less", Value: got})
	c.add(measure{Name: "the same: puts meanwhile", Unit: "ops/s", Better: "more", Value: res.rate()})
	return nil
}
