package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// CPU is the processor time that a process has used, to the nanosecond. It is the sum of its threads' schedstat,
// including the threads that have exited.
func CPU(pid int) (time.Duration, error) {
	// The clock that clock_getcpuclockid(3) returns on Linux.
	const schedulerClock = 2
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &used); err != nil {
		return 0, fmt.Errorf("reading the CPU time of process %d: %w", pid, err)
	}
	return time.Duration(used.Nano()), nil
}

// ContextSwitches counts the voluntary and involuntary context switches of the
// threads that a process has now.
func ContextSwitches(pid int) (int64, error) { return countSwitches(pid, "non") }

// WakeUps counts how often those threads have gone to sleep. A busy machine does not add to it.
func WakeUps(pid int) (int64, error) { return countSwitches(pid, "") }

// countSwitches adds up voluntary_ctxt_switches, and the line with that prefix.
func countSwitches(pid int, prefix string) (total int64, err error) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	for _, path := range threads {
		// The thread may have exited since.
		status, _ := os.ReadFile(path)
		for line := range strings.Lines(string(status)) {
			var switches int64
			fmt.Sscanf(strings.TrimPrefix(line, prefix), "voluntary_ctxt_switches: %d", &switches)
			total += switches
		}
	}
	return total, err
}

// RSS is the resident memory of a process in bytes, and its peak.
func RSS(pid int) (now, peak int64, err error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(data)) {
		var kib int64
		if n, _ := fmt.Sscanf(line, "VmRSS: %d kB", &kib); n == 1 {
			now = kib << 10
		}
		if n, _ := fmt.Sscanf(line, "VmHWM: %d kB", &kib); n == 1 {
			peak = kib << 10
		}
	}
	return now, peak, nil
}

// WrittenBytes is what a process has sent to the block layer, or has dirtied in the page cache.
func WrittenBytes(pid int) (bytes int64, err error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err == nil {
		_, rest, _ := strings.Cut(string(data), "\nwrite_bytes:")
		_, err = fmt.Sscan(rest, &bytes)
	}
	return bytes, err
}

// DiskUse is what the files of a directory occupy.
func DiskUse(dir string) (int64, error) {
	total := int64(0)
	err := filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			total += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return err
	})
	return total, err
}

// Anonymous is what the memory limit counts: resident memory without file-backed pages. It is 0 for a dead process.
func Anonymous(pid int) int64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	var kib int64
	fmt.Sscan(rest, &kib)
	return kib << 10
}
