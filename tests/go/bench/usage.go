package main

import (
	"flag"
	"fmt"
	"math"
	"os"
	"time"

	"rusd/tests/harness"
)

// usageCost compares the CPU time per request of two members, one of which
// counts no usage. They run at the same time, so that a change in the
// machine's speed affects both alike.
func usageCost(args []string) error {
	fs := flag.NewFlagSet("usage", flag.ExitOnError)
	parent := fs.String("dir", "", "where the members keep their data")
	rounds := fs.Int("rounds", 20, "rounds for each request")
	duration := fs.Duration("duration", 500*time.Millisecond, "of one round")
	clients := fs.Int("clients", 256, "concurrent clients")
	fs.Parse(args)
	if *rounds < 2 {
		return fmt.Errorf("-rounds is %d: it must be at least 2", *rounds)
	}
	var servers [2]*harness.Server
	for i, tracking := range []string{"false", "true"} {
		dir, err := os.MkdirTemp(*parent, "rusd-usage-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		flags := []string{"--usage-tracking=" + tracking}
		if servers[i], err = harness.Start(harness.Options{Bin: harness.SubjectBin(), Dir: dir, Flags: flags}); err != nil {
			return err
		}
		defer servers[i].Close()
		if _, err := fillKeys(servers[i].Addr, costKeys, costValueSize); err != nil {
			return err
		}
	}
	fmt.Println("| request | CPU without usage, µs | with usage, µs | added | standard error |\n|---|---:|---:|---:|---:|")
	for _, row := range costRows {
		l := load{clients: *clients, conns: connsFor(*clients), duration: *duration, headers: clientHeaders, make: row.make}
		// The first run fills caches and buffers.
		for _, srv := range servers {
			if _, err := cpuPerRequest(srv, l); err != nil {
				return fmt.Errorf("%s: %w", row.name, err)
			}
		}
		var micros [2][]float64
		var added []float64
		for round := range *rounds {
			var spent [2]float64
			var runs [2]<-chan error
			for _, i := range []int{round % 2, 1 - round%2} {
				runs[i] = async(func() (err error) {
					spent[i], err = cpuPerRequest(servers[i], l)
					return err
				})
			}
			if err := first(<-runs[0], <-runs[1]); err != nil {
				return fmt.Errorf("%s: %w", row.name, err)
			}
			micros[0], micros[1] = append(micros[0], spent[0]), append(micros[1], spent[1])
			added = append(added, 100*(micros[1][round]/micros[0][round]-1))
		}
		without, _ := meanAndError(micros[0])
		with, _ := meanAndError(micros[1])
		percent, uncertainty := meanAndError(added)
		fmt.Printf("| %s | %.2f | %.2f | %+.1f %% | %.1f %% |\n", row.name, without, with, percent, uncertainty)
	}
	return nil
}

// meanAndError returns the mean of two or more values, and its standard error.
func meanAndError(values []float64) (mean, standardError float64) {
	n, squares := float64(len(values)), 0.0
	for _, value := range values {
		mean += value / n
	}
	for _, value := range values {
		squares += (value - mean) * (value - mean)
	}
	return mean, math.Sqrt(squares / (n - 1) / n)
}

// cpuPerRequest runs a load, and returns the member's CPU time per request in microseconds.
func cpuPerRequest(srv *harness.Server, l load) (float64, error) {
	l.addr = srv.Addr
	before, errBefore := harness.CPU(srv.Pid())
	res, errRun := l.run()
	after, errAfter := harness.CPU(srv.Pid())
	if err := first(errBefore, errRun, errAfter); err != nil {
		return 0, err
	}
	if res.errors > 0 || res.hist.total == 0 {
		return 0, fmt.Errorf("%d calls succeeded and %d failed: %s", res.hist.total, res.errors, res.first)
	}
	return float64((after - before).Microseconds()) / float64(res.hist.total), nil
}
