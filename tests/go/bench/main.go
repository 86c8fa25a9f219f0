// Command bench loads servers from outside and compares them.
//
//	bench compare   runs all loads alternately on etcd and on rusd with both
//	                engines, and writes a table and a chart
//	bench soak      runs a long mixed load and fails on a stall
//	bench starve    watches small calls while a few clients make expensive ones
//	bench isolation watches a quiet client of a cluster that another client floods
//	bench cluster   loads clusters, takes members from them, and gives them new ones
//	bench zones     runs each kind of call on members that are a distance apart
//	bench mix       measures what everyday loads cost: three API servers in three zones, a fan-out, and txns
//	bench faults    watches the clients of a cluster with a sick member or a lost leader
//	bench compare-faults reports the faults under which clients fare worse than with etcd
//	bench membership replaces, resizes and restarts members that have --auto-membership
//	bench backup    saves and restores a snapshot, with etcd and with rusd
//	bench rollback  rolls back a prefix with rusdctl, on etcd and on rusd
//	bench compaction compacts a large store in which little has changed
//	bench large-host counts the idle threads of a member with many CPUs, and the cores that its loads can use
//	bench scale     measures what large data costs, and how that grows with its size
//	bench growth    times the remaining calls and commands at a usual size and at ten times that
//	bench pods      writes and compacts pods of 15 kB
//	bench cost      counts instructions and allocations per request, against a budget
//	bench train     runs the load for profile-guided optimization
//	bench trace-idle lists the functions that a member runs to start and to idle
//	bench load      runs one load on a server that is already there
package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"rusd/tests/harness"
)

func main() {
	interceptSyncs()
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: bench compare|soak|starve|isolation|cluster|zones|mix|faults|compare-faults|membership|backup|rollback|compaction|large-host|scale|growth|pods|cost|usage|proxy|train|trace-idle|load [flags]")
		os.Exit(2)
	}
	var err error
	switch os.Args[1] {
	case "compare":
		err = compare(os.Args[2:])
	case "soak":
		err = soak(os.Args[2:])
	case "starve":
		err = starve(os.Args[2:])
	case "isolation":
		err = isolation(os.Args[2:])
	case "cluster":
		err = clusters(os.Args[2:])
	case "zones":
		err = zones(os.Args[2:])
	case "mix":
		err = mix(os.Args[2:])
	case "faults":
		err = faults(os.Args[2:])
	case "compare-faults":
		err = compareFaults(os.Args[2:])
	case sideCommand:
		err = runSide()
	case syncProbeCommand:
		err = probeSyncs(os.Args[2])
	case "membership":
		err = membership(os.Args[2:])
	case "backup":
		err = backups(os.Args[2:])
	case "compaction":
		err = compactions(os.Args[2:])
	case "large-host":
		err = largeHost(os.Args[2:])
	case "rollback":
		err = rollbacks(os.Args[2:])
	case "scale":
		err = scale(os.Args[2:])
	case "growth":
		err = growthRatios(os.Args[2:])
	case "pods":
		err = pods(os.Args[2:])
	case "cost":
		err = cost(os.Args[2:])
	case "usage":
		err = usageCost(os.Args[2:])
	case "proxy":
		err = proxies(os.Args[2:])
	case "train":
		err = train(os.Args[2:])
	case "trace-idle":
		err = traceIdle(os.Args[2:])
	case "load":
		err = single(os.Args[2:])
	default:
		err = fmt.Errorf("unknown command %s", os.Args[1])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// list parses what stands between commas; nothing is an empty list.
func list[T any](text string, parse func(string) (T, error)) ([]T, error) {
	var out []T
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		n, err := parse(part)
		if err != nil {
			return nil, err
		}
		out = append(out, n)
	}
	return out, nil
}

// wants says whether a row is to be measured.
func (s *settings) wants(name string) bool { return selects(s.only, name) }

func selects(pattern, name string) bool {
	ok, err := regexp.MatchString(pattern, name)
	return err != nil || ok
}

func compare(args []string) error {
	fs := flag.NewFlagSet("compare", flag.ExitOnError)
	rounds := fs.Int("rounds", 3, "alternate rounds; medians are reported")
	duration := fs.Duration("duration", 4*time.Second, "of each load")
	keys := fs.Int("keys", 100_000, "keys in the store under the loads")
	bigKeys := fs.Int("big-keys", 1_000_000, "keys for memory, disk and start time; 0 leaves them out")
	valueSize := fs.Int("value", 256, "bytes of a value")
	clients := fs.String("clients", "1,64,256,1000", "numbers of clients")
	watchers := fs.String("watchers", "100,10000", "numbers of watchers")
	engines := fs.String("engines", "store,redb,sled", "storage engines of rusd; empty for none")
	dir := fs.String("dir", "", "where the servers keep their data (default: the temporary directory)")
	shares := fs.String("shares", "0.25,0.5,0.75", "open loops: shares of the first subject's rate when saturated; empty for none")
	only := fs.String("only", "", "regular expression of the rows to measure")
	table := fs.String("table", "", "file for the table")
	chart := fs.String("chart", "", "file for the chart")
	withEtcd := fs.Bool("etcd", true, "compare with etcd")
	before := fs.String("before", "", "another build of rusd, measured beside this one with the same engines")
	fs.Parse(args)

	s := &settings{rounds: *rounds, duration: *duration, keys: *keys, bigKeys: *bigKeys, valueSize: *valueSize, dir: *dir, only: *only}
	var err error
	if s.clients, err = list(*clients, strconv.Atoi); err != nil {
		return err
	}
	if s.watchers, err = list(*watchers, strconv.Atoi); err != nil {
		return err
	}
	if s.shares, err = list(*shares, func(part string) (float64, error) { return strconv.ParseFloat(part, 64) }); err != nil {
		return err
	}
	if s.dir == "" {
		s.dir = os.TempDir()
	}
	var subjects []subject
	// Neither side is to be held back by a quota.
	quota := "--quota-backend-bytes=8589934592"
	if *withEtcd {
		subjects = append(subjects, subject{"etcd", harness.EtcdBin(), []string{quota}})
	}
	if *engines != "" {
		for engine := range strings.SplitSeq(*engines, ",") {
			sub := subject{"rusd " + engine, harness.SubjectBin(), []string{quota, "--storage-engine=" + engine}}
			if harness.SelfCheck() {
				sub = subject{"etcd again", harness.EtcdBin(), []string{quota}}
			}
			if *before != "" {
				subjects = append(subjects, subject{"before, " + engine, *before, sub.flags})
			}
			subjects = append(subjects, sub)
		}
	}
	if len(subjects) == 0 {
		return fmt.Errorf("there is nothing to measure")
	}
	rep := newReport()
	for _, sub := range subjects {
		info, err := os.Stat(sub.bin)
		if err != nil {
			return err
		}
		rep.add(sub.name, []measure{{Name: "binary, stripped", Unit: "MB", Better: "less", Value: float64(info.Size()) / 1e6}})
	}
	for round := 1; round <= s.rounds; round++ {
		for _, sub := range subjects {
			measures, err := s.round(sub, round)
			rep.add(sub.name, measures)
			if err != nil {
				return fmt.Errorf("%s: %w", sub.name, err)
			}
		}
	}
	text := rep.markdown(conditions(s, subjects), openConditions(s, subjects))
	fmt.Println("\n" + text)
	if *table != "" {
		if err := os.WriteFile(*table, []byte(text), 0o644); err != nil {
			return err
		}
	}
	if *chart != "" {
		title := fmt.Sprintf("rusd to %s, same machine, same durability, %d-byte values", subjects[0].name, s.valueSize)
		return os.WriteFile(*chart, []byte(rep.svg(title)), 0o644)
	}
	return nil
}

// conditions states what the figures depend on.
func conditions(s *settings, subjects []subject) string {
	version := "etcd"
	if out, err := exec.Command(harness.EtcdBin(), "--version").Output(); err == nil {
		version = strings.Replace(strings.SplitN(string(out), "\n", 2)[0], "etcd Version:", "etcd", 1)
	}
	return fmt.Sprintf("%s. %s, one member each, default flags but the quota. Every acknowledged write is synced to disk on both before its reply (group commit on both). "+
		"%d-byte values, %d keys under the loads. The load comes from another process on the same cores: closed loop, 1, 8, 16 and 50 connections for 1, 64, 256 and 1000 clients. "+
		"Medians of %d alternate rounds of %v for each load; ratios are to %s. CPU is the server's time, and switches are its context switches. The fsync floor is measured before each round.",
		machine(), version, s.valueSize, s.keys, s.rounds, s.duration, subjects[0].name)
}

// openConditions states what the latencies of open loops depend on.
func openConditions(s *settings, subjects []subject) string {
	return fmt.Sprintf("Open loops: calls come at a fixed rate, the same for all, whether or not earlier ones are answered, and latency counts from when a call was due. "+
		"The rates are shares of what %s reached when saturated. %d connections (fan-out: 10, and 1 for the puts); durability, %d-byte values, keys and rounds as above. "+
		"Below each load the latency of its closed loop, in which each server runs at a rate of its own.", subjects[0].name, openConns, s.valueSize)
}

// single runs one load on a running server.
func single(args []string) error {
	fs := flag.NewFlagSet("load", flag.ExitOnError)
	addr := fs.String("addr", "127.0.0.1:2379", "host:port of the server")
	op := fs.String("op", "put", "put, get, sget, txn, mixed, range, page, grant, fill, or fill-scale for the data of `bench scale`")
	clients := fs.Int("clients", 64, "clients")
	conns := fs.Int("conns", 0, "connections; 0 chooses")
	duration := fs.Duration("duration", 5*time.Second, "of the load")
	rate := fs.Float64("rate", 0, "calls a second in an open loop, whatever the clients; 0 for a closed loop")
	keys := fs.Int("keys", 100_000, "keys")
	valueSize := fs.Int("value", 256, "bytes of a value")
	count := fs.Int("count", 100, "keys of a range, or limit of a page")
	pid := fs.Int("pid", 0, "of the server, for its processor time")
	fs.Parse(args)
	if *op == "fill-scale" {
		return fillHalfRandom(*addr, *keys, *valueSize, 0)
	}
	if *op == "fill" {
		res, err := fillKeys(*addr, *keys, *valueSize)
		if err == nil {
			show(res)
		}
		return err
	}
	l := load{addr: *addr, clients: *clients, conns: *conns, duration: *duration}
	l.make = func(int) operation {
		switch *op {
		case "get", "sget":
			return newGet(*keys, *op == "sget")
		case "txn":
			return newCompareAndPut(*keys, *valueSize)
		case "mixed":
			return &mixed{newGet(*keys, false), newPut(*keys, *valueSize), 20}
		case "range":
			return newWindow(*keys, *count)
		case "page":
			return newFirstPage(*count)
		case "grant":
			return newGrant(3600)
		default:
			return newPut(*keys, *valueSize)
		}
	}
	var before time.Duration
	if *pid != 0 {
		before, _ = harness.CPU(*pid)
	}
	run := l.run
	if *rate > 0 {
		o := openLoop{addr: *addr, conns: max(*conns, 1), rate: *rate, duration: *duration, next: repeat(l.make(0))}
		run = func() (*result, error) { return o.run(&atomic.Bool{}) }
	}
	res, err := run()
	if err != nil {
		return err
	}
	show(res)
	if *pid != 0 {
		after, _ := harness.CPU(*pid)
		fmt.Printf("server CPU: %.1f ms per 1000 operations\n", ms(after-before)/float64(res.hist.total)*1000)
	}
	return nil
}

func show(r *result) {
	fmt.Printf("%.0f ops/s, %d in %v, p50 %.3f ms, p99 %.3f ms, p99.9 %.3f ms, max %.1f ms, %.1f MB/s, errors %d %s\n", r.rate(), r.hist.total, r.elapsed.Round(time.Millisecond),
		ms(r.hist.quantile(0.5)), ms(r.hist.quantile(0.99)), ms(r.hist.quantile(0.999)), ms(r.hist.max), float64(r.bytes)/1e6/r.elapsed.Seconds(), r.errors, r.first)
}
