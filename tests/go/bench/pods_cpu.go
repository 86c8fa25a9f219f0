package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"rusd/tests/harness"
)

const (
	// A member counts as idle in an idleWindow in which it uses less than idleCPU.
	idleWindow = time.Second
	idleCPU    = 40 * time.Millisecond
	// threadsEvery is how often the threads are sampled. One that exits loses up to this much.
	threadsEvery = 100 * time.Millisecond
)

// loadCPU is what one request of a load costs, in microseconds.
type loadCPU struct {
	// total is of all members, and busiest of one thread.
	total, busiest float64
}

// readCPU returns the CPU time of all members so far, and notes that of each thread.
func (c *cluster) readCPU(threads map[string]time.Duration) (total time.Duration, err error) {
	for _, m := range c.Members {
		paths, errPaths := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", m.Pid()))
		for _, path := range paths {
			// The thread may have exited since.
			text, _ := os.ReadFile(path)
			var used time.Duration
			fmt.Sscan(string(text), &used)
			threads[path] = max(threads[path], used)
		}
		used, errUsed := harness.CPU(m.Pid())
		total, err = total+used, first(err, errPaths, errUsed)
	}
	return total, err
}

// awaitIdle waits for the end of the work that requests have left behind, such as a checkpoint.
func (c *cluster) awaitIdle() error {
	return harness.Until(joinPatience, func() error {
		cpuMs, _, err := idleCost(c.servers(), idleWindow)
		if err == nil && cpuMs > ms(idleCPU)*float64(len(c.Members)) {
			err = fmt.Errorf("the members still use %.0f ms of CPU a second without requests", cpuMs)
		}
		return err
	})
}

// runUntilIdle runs a load, and counts the CPU until the members are idle again.
func (c *cluster) runUntilIdle(l load) (*result, loadCPU, error) {
	before, after := map[string]time.Duration{}, map[string]time.Duration{}
	began, err := c.readCPU(before)
	var res *result
	done := async(func() (err error) {
		if res, err = withoutFailures(l.run()); err != nil {
			return err
		}
		return c.awaitIdle()
	})
	for len(done) == 0 {
		c.readCPU(after)
		time.Sleep(threadsEvery)
	}
	ended, errEnded := c.readCPU(after)
	if err := first(<-done, err, errEnded); err != nil {
		return nil, loadCPU{}, err
	}
	var busiest time.Duration
	for thread, used := range after {
		busiest = max(busiest, used-before[thread])
	}
	requests := float64(res.hist.total)
	return res, loadCPU{1000 * ms(ended-began) / requests, 1000 * ms(busiest) / requests}, nil
}
