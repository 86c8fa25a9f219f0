package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"rusd/tests/harness"
	"rusd/tests/intercept"
)

const (
	diskBytes      = 4 << 30
	largeDiskBytes = 2 << 30
	// restartDelay is the supervisor's wait after a member has exited by itself.
	restartDelay = 2 * time.Second
	// stopGrace is the time from SIGTERM to SIGKILL.
	stopGrace = 10 * time.Second
)

// injector starts a fault at a member, and heals it when the context ends. It fails if the fault had no effect.
type injector func(ctx context.Context, f *faulty, h *host) error

// host is the process and the disk of a member.
type host struct {
	*harness.Member
	number, clientPort, peerPort int
	syncs                        *net.UnixListener
	syncDelay                    atomic.Pointer[delay]
	// process is held to signal or start the member, and for as long as it must stay down.
	process sync.Mutex
	exits   atomic.Int64
}

// serveSyncs serves the member's next process. If it fails, so do the syncs, and the member exits.
func (h *host) serveSyncs() {
	intercept.Serve(h.syncs, func(*intercept.Call) intercept.Outcome {
		d := h.syncDelay.Load()
		return intercept.Outcome{Delay: d.next(), Sleep: d.sleep}
	})
}

func (h *host) relaunch() error {
	go h.serveSyncs()
	return h.Relaunch()
}

// waitFor returns false if the context ends first.
func waitFor(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// supervise restarts the member whenever it exits.
func (h *host) supervise(ctx context.Context) (err error) {
	const poll = 250 * time.Millisecond
	for down := time.Duration(0); err == nil && waitFor(ctx, poll); {
		h.process.Lock()
		if down += poll; h.Alive() {
			down = 0
		} else if down >= restartDelay {
			h.exits.Add(1)
			down, err = 0, h.relaunch()
		}
		h.process.Unlock()
	}
	return err
}

func (h *host) signal(signal syscall.Signal) error {
	h.process.Lock()
	defer h.process.Unlock()
	if !h.Alive() {
		return errors.New("the member is not running")
	}
	return syscall.Kill(h.Pid(), signal)
}

// takeDown kills a member, after a SIGTERM if there is a grace period. It starts it again after at most downtime.
func takeDown(grace, downtime time.Duration) injector {
	return func(ctx context.Context, _ *faulty, h *host) error {
		h.process.Lock()
		defer h.process.Unlock()
		if grace == 0 || h.Terminate(grace) != nil {
			h.Kill()
		}
		waitFor(ctx, downtime)
		return h.relaunch()
	}
}

func freeze(ctx context.Context, _ *faulty, h *host) error {
	if err := h.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	<-ctx.Done()
	return h.signal(syscall.SIGCONT)
}

// throttle lets a member run for 100 ms of every 300.
func throttle(ctx context.Context, _ *faulty, h *host) error {
	var pauses int64
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if h.signal(syscall.SIGSTOP) == nil {
			pauses++
			time.Sleep(200 * time.Millisecond)
			h.signal(syscall.SIGCONT)
		}
	}
	return affected(pauses, "process")
}

func affected(count int64, what string) error {
	if count == 0 {
		return fmt.Errorf("the fault affected no %s", what)
	}
	return nil
}

func delaySyncs(each time.Duration) injector {
	return func(ctx context.Context, _ *faulty, h *host) error {
		d := &delay{each: each}
		d.end, _ = ctx.Deadline()
		healthy := h.syncDelay.Swap(d)
		<-ctx.Done()
		h.syncDelay.Store(healthy)
		return affected(d.hits.Load(), "sync")
	}
}

func mountTmpfs(dir string, flags uintptr, size uint64) error {
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = syscall.Mount("tmpfs", dir, "tmpfs", flags, fmt.Sprint("mode=700,size=", size))
	}
	if err != nil {
		return fmt.Errorf("mounting a tmpfs of %d bytes at %s: %w", size, dir, err)
	}
	return nil
}

// mountExt4 mounts a sparse image. Unlike a tmpfs, it can be filled without using memory.
func mountExt4(dir string) error {
	if _, err := configure("mkfs.ext4", fmt.Sprintf("-q -m 0 -O ^has_journal %s.img %dk", dir, largeDiskBytes>>10)); err != nil {
		return err
	}
	if _, err := configure("mount", fmt.Sprintf("-o loop,noinit_itable,X-mount.mkdir %s.img %[1]s", dir)); err != nil {
		return err
	}
	return errors.Join(os.Remove(filepath.Join(dir, "lost+found")), os.Chmod(dir, 0o700))
}

// fillDisk grows a file, as another program would. Shrinking the file system would also shrink rusd's reserve.
func fillDisk(free int64) injector {
	return func(ctx context.Context, _ *faulty, h *host) error {
		filler, err := os.CreateTemp(h.DataDir(), "")
		if err != nil {
			return err
		}
		defer filler.Close()
		// Without a name, it does not count as the member's data.
		err = os.Remove(filler.Name())
		grow := func() error {
			var s syscall.Statfs_t
			info, err := filler.Stat()
			if err = errors.Join(err, syscall.Statfs(h.DataDir(), &s)); err != nil || int64(s.Bavail)*s.Bsize <= free {
				return err
			}
			return syscall.Fallocate(int(filler.Fd()), 0, info.Size(), int64(s.Bavail)*s.Bsize-free)
		}
		for ; err == nil && ctx.Err() == nil; waitFor(ctx, time.Second) {
			// The member may have used some of the space meanwhile.
			err = harness.Until(time.Second, grow)
		}
		return err
	}
}

// leaveFree shrinks a member's tmpfs, or fills its large disk. It also takes the space that the member frees later.
func leaveFree(free uint64) injector {
	return func(ctx context.Context, f *faulty, h *host) error {
		if f.hasLargeDisks {
			return fillDisk(int64(free))(ctx, f, h)
		}
		shrink := func() error {
			var s syscall.Statfs_t
			if err := syscall.Statfs(h.DataDir(), &s); err != nil || s.Bfree*uint64(s.Bsize) <= free {
				return err
			}
			return mountTmpfs(h.DataDir(), syscall.MS_REMOUNT, (s.Blocks-s.Bfree)*uint64(s.Bsize)+free)
		}
		for ; ctx.Err() == nil; waitFor(ctx, time.Second) {
			// The kernel refuses a size that the files have outgrown meanwhile.
			if err := harness.Until(time.Second, shrink); err != nil {
				return err
			}
		}
		return mountTmpfs(h.DataDir(), syscall.MS_REMOUNT, diskBytes)
	}
}
