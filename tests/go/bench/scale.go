package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"rusd/tests/harness"
)

// scaleSettings are the sizes of `bench scale`.
type scaleSettings struct {
	largeKeys, largeValue, joinKeys int
	churnKeys                       int
	diskPerData                     float64
	sizes                           []int
	value, leaseKeys                int
	expiringLeases                  int
	duration, expireAfter           time.Duration
	dir                             string
}

// diskNeeded is the most disk space in use at one time. One server runs at a time, except for a join.
func (s *scaleSettings) diskNeeded() int64 {
	const recordOverhead, logSegments = 100, 256 << 20
	data := func(keys, value int) int64 { return int64(keys) * int64(value+recordOverhead) }
	smallKeys := slices.Max(append([]int{s.leaseKeys, s.expiringLeases}, s.sizes...))
	return logSegments + int64(s.diskPerData*float64(max(data(max(s.largeKeys, s.joinKeys), s.largeValue), data(smallKeys, s.value))))
}

func checkFreeDisk(dir string, needed int64) error {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	if free := int64(fs.Bavail) * int64(fs.Bsize); free < needed {
		return fmt.Errorf("%s has %.1f GB free, and these sizes need %.1f GB; use another -dir, or lower -large-keys, -join-keys and -sizes",
			dir, float64(free)/1e9, float64(needed)/1e9)
	}
	return nil
}

// scale measures what large data costs, with etcd and with rusd.
func scale(args []string) error {
	s := &scaleSettings{}
	fs := flag.NewFlagSet("scale", flag.ExitOnError)
	fs.IntVar(&s.largeKeys, "large-keys", 2_500_000, "keys of the table of large values; 0 leaves them out")
	fs.IntVar(&s.largeValue, "large-value", 4000, "bytes of a large value")
	fs.IntVar(&s.joinKeys, "join-keys", 500_000, "keys with large values when a member joins; 0 leaves that out")
	fs.IntVar(&s.churnKeys, "churn-keys", 0, "before a member joins: overwrite so many keys, compact, kill and restart")
	fs.Float64Var(&s.diskPerData, "disk-per-data", 4, "refuse to start with less free disk space than so many times the data")
	sizes := fs.String("sizes", "1000000,10000000", "numbers of keys of the table of small values, and of the chart")
	fs.IntVar(&s.value, "value", 256, "bytes of a small value")
	fs.IntVar(&s.leaseKeys, "lease-keys", 1_000_000, "keys of the lease that is revoked; 0 leaves that out")
	fs.IntVar(&s.expiringLeases, "expiring-leases", 1_000_000, "leases that expire together, each with one key; 0 leaves that out")
	fs.DurationVar(&s.expireAfter, "expire-after", 3*time.Minute, "time to grant those leases and to put their keys")
	fs.DurationVar(&s.duration, "duration", 10*time.Second, "of each load, and of the observation after a delete")
	engines := fs.String("engines", "store,redb", "storage engines of rusd; empty for none")
	withEtcd := fs.Bool("etcd", true, "compare with etcd")
	parent := fs.String("dir", os.TempDir(), "where the servers keep their data")
	table := fs.String("table", "", "file for the tables")
	chart := fs.String("chart", "", "file for the chart")
	fs.Parse(args)
	var err error
	if s.sizes, err = list(*sizes, strconv.Atoi); err != nil {
		return fmt.Errorf("-sizes: %w", err)
	}
	slices.Sort(s.sizes)
	if s.sizes = slices.Compact(s.sizes); len(s.sizes) > 0 && s.sizes[0] < 1 {
		return errors.New("-sizes: each number of keys must be at least 1")
	}
	subjects := scaleSubjects(*withEtcd, *engines)
	if len(subjects) == 0 {
		return errors.New("there is nothing to measure")
	}
	if err := checkFreeDisk(*parent, s.diskNeeded()); err != nil {
		return err
	}
	if s.dir, err = os.MkdirTemp(*parent, "rusd-scale-"); err != nil {
		return err
	}
	defer os.RemoveAll(s.dir)
	removeOnSignal(s.dir)
	// The harness makes the directories of its servers there.
	if s.dir, err = filepath.Abs(s.dir); err != nil {
		return err
	}
	os.Setenv("TMPDIR", s.dir)

	results := &scaleResults{settings: s}
	var failures error
	for _, sub := range subjects {
		// What was measured before a failure is still reported.
		if err := results.measure(sub); err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", sub.name, err))
		}
	}
	text := results.markdown(machine())
	fmt.Println("\n" + text)
	for file, content := range map[string]string{*table: text, *chart: results.svg()} {
		if file != "" {
			failures = errors.Join(failures, os.WriteFile(file, []byte(content), 0o644))
		}
	}
	return failures
}

func scaleSubjects(withEtcd bool, engines string) (subjects []subject) {
	const quota = "--quota-backend-bytes=137438953472"
	if withEtcd {
		subjects = append(subjects, subject{"etcd", harness.EtcdBin(), []string{quota}})
	}
	for engine := range strings.SplitSeq(engines, ",") {
		if engine != "" {
			subjects = append(subjects, subject{"rusd " + engine, harness.SubjectBin(), []string{quota, "--storage-engine=" + engine}})
		}
	}
	return subjects
}

// removeOnSignal removes the data after an interrupt. The servers end with this process.
func removeOnSignal(dir string) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-signals
		os.RemoveAll(dir)
		os.Exit(1)
	}()
}
