package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"rusd/tests/harness"
)

// faultComparison runs the same schedules on rusd and on etcd. docs/dev/fault-comparison.md describes the method.
type faultComparison struct {
	seed      uint64
	flags     []string
	rusdFlags []string
	dir       string
	distance  string
	p99Margin time.Duration
	// slots has an element for each running trial.
	slots chan struct{}
	// starting lets one trial at a time start its clusters, which takes more CPU than running them.
	starting sync.Mutex
}

func compareFaults(args []string) error {
	fs := flag.NewFlagSet("compare-faults", flag.ExitOnError)
	chosen := fs.String("schedules", "", fmt.Sprintf("run these instead of the default ones, as in lossy@leader,stopped@other+slow-disk@leader\nfaults: %v\nroles: %v", faultNames(), roles))
	only := fs.String("only", "", "regular expression of the schedules to run")
	seed := fs.Uint64("seed", 1, "chooses the further pairs, the times of faults and the order of requests")
	further := fs.Int("pairs", 8, "further pairs that the seed chooses")
	parallel := fs.Int("parallel", min(2*runtime.NumCPU(), 8), "runs at once; each needs about 1 GB of memory")
	flags := fs.String("flags", "", "flags for both servers, separated by spaces")
	rusdFlags := fs.String("rusd-flags", "", "further flags for rusd alone")
	apart := fs.String("distance", "2ms/0s/4ms", distanceSyntax)
	dir := fs.String("dir", "", "directory for the scores and logs of each run (default: a new temporary one)")
	p99Margin := fs.Duration("p99-margin", defaultP99Margin, "a smaller difference in the p99 does not count; raise it for a debug build")
	onlyLists := fs.Bool("list", false, "print the schedules, and run nothing")
	fs.Parse(args)
	if fs.NArg() > 0 || *parallel < 1 || *further < 0 {
		return fmt.Errorf("invalid arguments %q: give only flags, with -parallel at least 1 and -pairs at least 0", args)
	}
	if _, err := parseDistance(*apart); err != nil {
		return err
	}
	names := defaultSchedules(*seed, *further)
	if *chosen != "" {
		names = slices.Compact(slices.Sorted(strings.SplitSeq(*chosen, ",")))
	}
	wanted, err := regexp.Compile(*only)
	if err != nil || !slices.ContainsFunc(names, wanted.MatchString) {
		return fmt.Errorf("-only %q matches no schedule: see -list", *only)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !wanted.MatchString(name) })
	for _, name := range names {
		if _, err := parseSchedule(name, *seed); err != nil {
			return err
		}
	}
	if *onlyLists {
		fmt.Println(strings.Join(names, "\n"))
		return nil
	}
	c := &faultComparison{seed: *seed, flags: strings.Fields(*flags), rusdFlags: strings.Fields(*rusdFlags), dir: *dir, distance: *apart, p99Margin: *p99Margin, slots: make(chan struct{}, *parallel)}
	if err := c.prepare(); err != nil {
		return err
	}
	fmt.Printf("%s against %s\n%s. Seed %d, %d schedules, %d runs at once, distance %s, flags %q, for rusd also %q, p99 margin %v. Scores and logs: %s\n\n",
		harness.SubjectBin(), harness.EtcdBin(), machine(), c.seed, len(names), *parallel, c.distance, *flags, *rusdFlags, c.p99Margin, c.dir)
	return c.runAll(names, *parallel)
}

func (c *faultComparison) prepare() (err error) {
	if os.Getuid() != 0 {
		return errors.New("the comparison creates namespaces: run it as root")
	}
	for _, program := range []string{"nft", "ip", "tc", "setpriv", "mkfs.ext4", harness.SubjectBin(), harness.EtcdBin()} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: install nftables, iproute2, e2fsprogs and util-linux, and check RUSD_BIN and ETCD_BIN", err)
		}
	}
	if c.dir == "" {
		c.dir, err = os.MkdirTemp("", "rusd-compare-")
		return err
	}
	return os.MkdirAll(c.dir, 0o755)
}

// runAll prints each verdict as soon as it is known.
func (c *faultComparison) runAll(names []string, parallel int) error {
	var mu sync.Mutex
	var running sync.WaitGroup
	start, counts, slots := time.Now(), map[verdict]int{}, make(chan struct{}, parallel)
	for _, name := range names {
		slots <- struct{}{}
		running.Go(func() {
			v, details := c.decide(name)
			<-slots
			mu.Lock()
			defer mu.Unlock()
			counts[v]++
			fmt.Printf("%-11s %s\n", v, strings.Join(append([]string{name}, details...), "\n    "))
		})
	}
	running.Wait()
	fmt.Printf("\n%d schedules in %v", len(names), time.Since(start).Round(time.Second))
	for _, v := range []verdict{noWorse, unconfirmed, excepted, worse, lostWrites, unknown} {
		fmt.Printf(", %d %s", counts[v], v)
	}
	fmt.Println()
	if failed := counts[worse] + counts[lostWrites] + counts[unknown]; failed > 0 {
		return fmt.Errorf("%d schedules did not pass: repeat one with -seed %d -schedules NAME", failed, c.seed)
	}
	return nil
}

// decide runs a schedule until it has a verdict.
func (c *faultComparison) decide(name string) (v verdict, details []string) {
	rules := criteria{c.p99Margin, excuseOf(harness.Must(parseSchedule(name, c.seed)))}
	var trials []trial
	for more := firstRuns; more > 0; v, details, more = rules.judge(trials) {
		trials = append(trials, c.runTrials(name, len(trials)+1, more)...)
	}
	for i, t := range trials {
		if t.isInvalid() {
			details = append(details, fmt.Sprintf("run %d is invalid: rusd %q, etcd %q", i+1, t.Rusd.Invalid, t.Etcd.Invalid))
		}
		if t.Etcd.Lost != nil {
			details = append(details, fmt.Sprintf("run %d on etcd: %q", i+1, t.Etcd.Lost))
		}
	}
	if last := trials[len(trials)-1]; v == worse {
		details = append(details, "last run on rusd: "+last.Rusd.summary(), "last run on etcd: "+last.Etcd.summary())
	}
	return v, details
}

// runTrials uses all free slots, so that the last schedules do not leave the machine idle. It saves each trial's scores.
func (c *faultComparison) runTrials(name string, firstNumber, count int) []trial {
	var running sync.WaitGroup
	trials := make([]trial, count)
	for i := range trials {
		c.slots <- struct{}{}
		running.Go(func() {
			path := filepath.Join(c.dir, fmt.Sprint(name, "-", firstNumber+i))
			trials[i] = c.runTrial(name, path)
			<-c.slots
			if err := os.WriteFile(path+".json", harness.Must(json.MarshalIndent(trials[i], "", " ")), 0o644); err != nil {
				fmt.Fprintln(os.Stderr, "bench:", err)
			}
		})
	}
	running.Wait()
	return trials
}

// runTrial runs both sides at the same time, so that they share the machine's noise.
func (c *faultComparison) runTrial(name, path string) (t trial) {
	var started, finished sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	run := func(server, bin string, own ...string) observation {
		o, err := side{name, c.seed, bin, slices.Concat(c.flags, own), c.distance, path + "-" + server, max(100*time.Millisecond, c.p99Margin/4)}.run(ctx, func() {
			started.Done()
			started.Wait()
		})
		if err != nil {
			o.Invalid = err.Error()
		}
		// The other side has nothing to be compared with.
		if o.Scores == nil {
			cancel()
		}
		return o
	}
	c.starting.Lock()
	started.Add(2)
	finished.Go(func() { t.Rusd = run("rusd", harness.SubjectBin(), c.rusdFlags...) })
	finished.Go(func() { t.Etcd = run("etcd", harness.EtcdBin()) })
	started.Wait()
	c.starting.Unlock()
	finished.Wait()
	return t
}

// summary includes the three most frequent errors.
func (o observation) summary() string {
	text := fmt.Sprintf("%d new terms, %d exits", o.Terms, o.Exits)
	frequent := slices.SortedFunc(maps.Keys(o.Errors), func(a, b string) int { return cmp.Or(o.Errors[b]-o.Errors[a], cmp.Compare(a, b)) })
	for _, message := range frequent[:min(3, len(frequent))] {
		text += fmt.Sprintf(", %d %q", o.Errors[message], message)
	}
	return text
}
