package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// compactionsPerHour is how often Kubernetes compacts. In an hour, rusd reads all data once for its hashes.
const compactionsPerHour = 12

// measureEach parses the flags, runs measure once on etcd and on each build of rusd, and prints the table.
func measureEach(fs *flag.FlagSet, args []string, measure func(r *recorder, bin string) error) error {
	before := fs.String("before", "", "another build of rusd, measured beside this one")
	withEtcd := fs.Bool("etcd", true, "compare with etcd")
	fs.Parse(args)
	rep := newReport()
	for _, sub := range []subject{{name: "etcd", bin: harness.EtcdBin()}, {name: "before", bin: *before}, {name: "rusd", bin: harness.SubjectBin()}} {
		if sub.bin == "" || sub.name == "etcd" && !*withEtcd {
			continue
		}
		r := &recorder{subject: sub.name, round: 1}
		if err := measure(r, sub.bin); err != nil {
			return fmt.Errorf("%s: %w", sub.name, err)
		}
		rep.add(sub.name, r.measures)
	}
	fmt.Println("\n" + rep.markdown(machine()+". One member, one round.", ""))
	return nil
}

// cpuAtRest waits until a process uses less than 3 % of a core, and returns its CPU time.
func cpuAtRest(pid int) (used time.Duration, err error) {
	err = harness.Until(joinPatience, func() error {
		before, errBefore := harness.CPU(pid)
		time.Sleep(time.Second)
		now, errNow := harness.CPU(pid)
		if used = now; now-before > 30*time.Millisecond {
			return errors.New("the member is still busy")
		}
		return first(errBefore, errNow)
	})
	return used, err
}

// compactions measures what it costs to compact a large store in which little has changed.
func compactions(args []string) error {
	fs := flag.NewFlagSet("compaction", flag.ExitOnError)
	keys := fs.Int("keys", 500_000, "keys in the store")
	size := fs.Int("value", 4000, "bytes of a value")
	changes := fs.Int("changes", 1000, "random keys that are overwritten before each compaction")
	return measureEach(fs, args, func(r *recorder, bin string) error {
		if min(*keys, *size, *changes) < 1 {
			return errors.New("-keys, -value and -changes must be positive")
		}
		c, err := harness.StartCluster([]harness.Options{{Bin: bin}}, "--quota-backend-bytes=68719476736")
		if err != nil {
			return err
		}
		defer c.Close()
		if err := fillHalfRandom(c.Members[0].Addr, *keys, *size, 0); err != nil {
			return err
		}
		rnd, costs, mean := rand.New(rand.NewPCG(1, 1)), []float64{}, 0.0
		for range compactionsPerHour {
			cost, err := compactAfter(c.Members[0], *changes, func() *pb.PutRequest {
				return &pb.PutRequest{Key: key(rnd.IntN(*keys)), Value: value(*size)}
			})
			if err != nil {
				return err
			}
			costs, mean = append(costs, ms(cost)), mean+ms(cost)/compactionsPerHour
		}
		r.add(measure{Name: "CPU of the first compaction", Unit: "ms", Better: "less", Value: costs[0]})
		r.add(measure{Name: "CPU of a later compaction, median", Unit: "ms", Better: "less", Value: median(costs[1:])})
		r.add(measure{Name: "CPU of a compaction, mean of twelve", Unit: "ms", Better: "less", Value: mean})
		return nil
	})
}

// compactAfter sends so many puts and compacts. It returns the CPU time from the compaction until the member is idle.
func compactAfter(m *harness.Member, puts int, next func() *pb.PutRequest) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*joinPatience)
	defer cancel()
	kv, request := pb.NewKVClient(m.Conn), &pb.CompactionRequest{Physical: true}
	for range puts {
		res, err := kv.Put(ctx, next())
		if err != nil {
			return 0, err
		}
		request.Revision = res.Header.Revision
	}
	before, errBefore := cpuAtRest(m.Pid())
	_, err := kv.Compact(ctx, request)
	after, errAfter := cpuAtRest(m.Pid())
	return after - before, first(errBefore, err, errAfter)
}
