package main

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"rusd/tests/harness"
)

const (
	costKeys      = 1000
	costValueSize = 256
	// idleWakeUpsMax is the budget of an idle member on one CPU, in a second.
	idleWakeUpsMax = 25
)

// clientHeaders are what etcd's Go client adds to a call with a deadline.
var clientHeaders = [][2]string{{"user-agent", "grpc-go/1.76.0"}, {"client-api-version", "3.7"}, {"grpc-timeout", "600S"}}

// costRow is a request, and the threads that work on it before its response.
// The engine's threads are left out, because their batches depend on timing.
type costRow struct {
	name    string
	make    func(int) operation
	threads []string
}

var writeThreads = []string{"grpc", "raft", "mvcc"}

var costRows = []costRow{
	{"get", func(int) operation { return newGet(costKeys, false) }, []string{"grpc"}},
	{"put", func(int) operation { return newPut(costKeys, costValueSize) }, writeThreads},
	{"txn", func(int) operation { return newCompareAndPut(costKeys, costValueSize) }, writeThreads},
}

// cost counts the instructions and allocations of a request, and compares them
// with the budget.
func cost(args []string) error {
	fs := flag.NewFlagSet("cost", flag.ExitOnError)
	build := fs.String("build", "", "the build whose budget applies: debug or release; empty only prints the counts")
	reason := fs.String("update", "", "record the counts as the budget, with this reason")
	requests := fs.Int("requests", 40, "requests by which the long run exceeds the short one")
	clients := fs.Int("clients", 1, "clients; with more than one, the counts depend on timing")
	secure := fs.Bool("tls", false, "use mutual TLS; the counts then depend on the CPU")
	deadline := fs.Bool("deadline", true, "send a deadline and the other headers of etcd's Go client")
	keep := fs.String("profiles", "", "keep the callgrind profiles in a new directory under this one")
	three := fs.Bool("cluster", false, "check only the budget of three members; -build release includes it")
	fs.Parse(args)
	if *three {
		return checkCluster(harness.SubjectBin())
	}
	if *build != "" && (*clients != 1 || *secure || !*deadline) || *build == "" && *reason != "" {
		return errors.New("-update needs -build, and -build excludes -clients, -tls and -deadline")
	}
	dir, err := os.MkdirTemp(*keep, "rusd-cost-")
	if err != nil {
		return err
	}
	if *keep == "" {
		defer os.RemoveAll(dir)
	}
	opts := harness.Options{Bin: harness.SubjectBin(), Dir: dir}
	l := load{clients: *clients, duration: time.Hour}
	if *deadline {
		l.headers = clientHeaders
	}
	if err := fillStore(opts); err != nil {
		return err
	}
	if *secure {
		opts.TLS = harness.NewAuthority(scratch(dir), "ca").Issue(scratch(dir), "bench")
		l.tls = opts.TLS.Client()
		l.tls.ServerName, l.tls.NextProtos = "localhost", []string{"h2"}
	}
	measured, err := countRequests(opts, l, *requests)
	if err != nil || *build == "" {
		return err
	}
	if *build != "release" && measured["get"].allocations == 0 {
		return fmt.Errorf("%s made no call that is known as an allocation: use a binary with symbols and mimalloc", opts.Bin)
	}
	path := filepath.Join(harness.Root(), budgetFile)
	budget, err := readBudget(path)
	if err != nil {
		return err
	}
	if *reason != "" {
		return os.WriteFile(path, []byte(budget.with(*build, measured, *reason).String()), 0o644)
	}
	err = errors.Join(budget.check(*build, measured, countsInstructions), checkIdle(opts.Bin))
	if *build == "release" {
		err = errors.Join(err, checkCluster(opts.Bin))
	}
	return err
}

// checkIdle counts the wake-ups of an idle member. A busy machine only delays them. The work of the start adds some, so
// it waits for that to end. A timer that is too frequent shows in every window.
func checkIdle(bin string) error {
	cpu, err := allowedCPU()
	if err != nil {
		return err
	}
	srv, err := harness.Start(harness.Options{Bin: bin, Under: []string{"taskset", "-c", strconv.Itoa(cpu)}})
	if err != nil {
		return err
	}
	defer srv.Close()
	return harness.Until(harness.Patience, func() error {
		_, wakeUps, err := idleCost([]*harness.Server{srv}, 2*time.Second)
		line := fmt.Sprintf("an idle member wakes %.0f times a second, against its budget of %d", wakeUps, idleWakeUpsMax)
		fmt.Println(line)
		// A thread that exits takes its count with it.
		if err == nil && (wakeUps <= 0 || wakeUps > idleWakeUpsMax) {
			err = fmt.Errorf("%s: find the thread by voluntary_ctxt_switches in /proc/PID/task/*/status", line)
		}
		return err
	})
}

// fillStore leaves a data directory from which gets read the storage engine.
func fillStore(opts harness.Options) error {
	srv, err := harness.Start(opts)
	if err != nil {
		return err
	}
	defer srv.Close()
	if _, err := fillKeys(srv.Addr, costKeys, costValueSize); err != nil {
		return err
	}
	return srv.Terminate(harness.StartTimeout)
}

// countRequests measures each row. It subtracts a short run from a long one,
// which removes the cost of the connection.
func countRequests(opts harness.Options, l load, requests int) (map[string]counts, error) {
	// A long election timeout also lengthens the request timeout. Warnings about slow requests would add work.
	opts.Flags = []string{"--election-timeout=50000", "--warning-apply-duration=1h", "--warning-unary-request-duration=1h"}
	p, err := startProfiled(opts, opts.Dir)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	l.addr = p.Addr
	names, err := p.threadNames()
	if err != nil {
		return nil, err
	}
	send := func(row costRow, count int) func() error {
		return func() error {
			l.make, l.count = row.make, int64(count)
			res, err := l.run()
			if err == nil && res.errors > 0 {
				err = fmt.Errorf("%s: %d calls failed, the first with %s", row.name, res.errors, res.first)
			}
			// The work may have moved to a thread that has just started.
			now, errNames := p.threadNames()
			maps.Copy(names, now)
			return first(err, errNames)
		}
	}
	measured, short := map[string]counts{}, 5*l.clients
	for _, row := range costRows {
		// The first run initializes metrics and buffers.
		if err := send(row, short)(); err != nil {
			return nil, err
		}
		few, errFew := p.during(row.name+"-short", names, send(row, short))
		many, errMany := p.during(row.name+"-long", names, send(row, short+requests))
		if err := first(errFew, errMany); err != nil {
			return nil, err
		}
		if measured[row.name], err = perRequest(row, few, many, requests); err != nil {
			return nil, err
		}
	}
	return measured, nil
}

// perRequest prints the cost of one request on each thread, and returns the sum.
func perRequest(row costRow, few, many map[string]counts, requests int) (sum counts, err error) {
	for _, thread := range row.threads {
		if many[thread].instructions == 0 {
			return sum, fmt.Errorf("no thread named %s has worked on a %s: update the thread names in tests/go/bench/cost.go", thread, row.name)
		}
		one := counts{}.plus(1/float64(requests), many[thread].plus(-1, few[thread]))
		fmt.Printf("%s, thread %-4s %9.0f instructions %6.1f allocations\n", row.name, thread, one.instructions, one.allocations)
		if one.instructions <= 0 {
			return sum, fmt.Errorf("other work outweighs that of a %s on thread %s: repeat on a less loaded machine", row.name, thread)
		}
		sum = sum.plus(1, one)
	}
	return sum, nil
}
