package main

import (
	"os"
	"syscall"
	"time"
)

func fdatasync(f *os.File) error { return syscall.Fdatasync(int(f.Fd())) }

// settleDisk waits for earlier writes and deletions, which would otherwise delay the syncs of the next run.
func settleDisk() { syscall.Sync() }

// sleep blocks the thread. The timers of the runtime may be a millisecond late
// when nothing else runs.
func sleep(d time.Duration) {
	ts := syscall.NsecToTimespec(int64(d))
	// A signal may end it early: callers look at the clock again.
	_ = syscall.Nanosleep(&ts, nil)
}
