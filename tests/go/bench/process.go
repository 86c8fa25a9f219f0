package main

import (
	"os"
	"time"

	"rusd/tests/harness"
)

// subject is one of the servers compared: a program with flags.
type subject struct {
	name  string
	bin   string
	flags []string
}

// fsyncFloor is how many appends of size bytes, each followed by fdatasync, a
// file of the directory takes in a second: what no durable server with one
// client can exceed.
func fsyncFloor(dir string, size int) (float64, time.Duration, error) {
	f, err := os.CreateTemp(dir, "floor-")
	if err != nil {
		return 0, 0, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	buf := make([]byte, size)
	var hist histogram
	begin := time.Now()
	for time.Since(begin) < 500*time.Millisecond {
		one := time.Now()
		if _, err := f.Write(buf); err != nil {
			return 0, 0, err
		}
		if err := fdatasync(f); err != nil {
			return 0, 0, err
		}
		hist.add(time.Since(one))
	}
	return float64(hist.total) / time.Since(begin).Seconds(), hist.quantile(0.5), nil
}

// startTime is how long a program takes from its start until it answers a
// linearizable read.
func startTime(s subject, dir string) (time.Duration, *harness.Server, error) {
	settleDisk()
	begin := time.Now()
	srv, err := harness.Start(harness.Options{Bin: s.bin, Flags: s.flags, Dir: dir})
	return time.Since(begin), srv, err
}
