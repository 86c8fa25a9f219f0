// Package intercept fails or delays the system calls of a child process. See seccomp_unotify(2).
// Unlike LD_PRELOAD, that sees calls which bypass the C library.
package intercept

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
)

// With this first argument, the binary installs a seccomp filter, sends its listener to a socket, and becomes
// the program under test.
const launcher = "launch-with-filter"

// A filter belongs to a thread, and only the main thread has the parent-death signal.
func init() { runtime.LockOSThread() }

// Outcome is what becomes of a call. With the zero value, it proceeds.
type Outcome struct {
	Delay time.Duration
	// Sleep waits for the delay. The default is time.Sleep.
	Sleep func(time.Duration)
	Fails bool
	Errno unix.Errno
}

// Command runs a program under the filter. Its calls go to Serve on this socket.
func Command(socket string) []string { return []string{h.Must(os.Executable()), launcher, socket} }

// Main must be called first in main or TestMain. It does not return in a process of Command.
// The flags are those of seccomp(2).
func Main(flags uintptr, syscalls ...int32) {
	if len(os.Args) > 3 && os.Args[1] == launcher {
		fmt.Fprintln(os.Stderr, "cannot launch with a filter:", launch(os.Args[2], os.Args[3:], flags, syscalls))
		os.Exit(2)
	}
	runtime.UnlockOSThread()
}

func launch(socket string, command []string, flags uintptr, syscalls []int32) error {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return err
	}
	file, err := conn.File()
	if err != nil {
		return err
	}
	defer file.Close()
	rules := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}}
	for _, number := range syscalls {
		rules = append(rules,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: uint32(number), Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	rules = append(rules, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW})
	program := unix.SockFprog{Len: uint16(len(rules)), Filter: &rules[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	// Nobody answers the filter until the listener is sent.
	to := int(file.Fd())
	listener, _, errno := unix.RawSyscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	if err := unix.Sendmsg(to, []byte{0}, unix.UnixRights(int(listener)), nil, 0); err != nil {
		return err
	}
	return unix.Exec(command[0], command, os.Environ())
}

// Call is the kernel's struct seccomp_notif.
type Call struct {
	id        uint64
	Thread, _ uint32
	Number, _ int32
	_         uint64
	Args      [6]uint64
}

// The kernel's struct seccomp_notif_resp.
type response struct {
	id, _ uint64
	errno int32
	flags uint32
}

func accept(socket *net.UnixListener) (listener int, err error) {
	conn, err := socket.AcceptUnix()
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	control := make([]byte, unix.CmsgSpace(4))
	if _, _, _, _, err := conn.ReadMsgUnix(make([]byte, 1), control); err != nil {
		return 0, err
	}
	return h.Must(unix.ParseUnixRights(&h.Must(unix.ParseSocketControlMessage(control))[0]))[0], nil
}

// parker owns the listener. If a blocking poll would hold the runtime's only processor, park waits in its poller first.
func parker(listener int) (park func(), release func() error) {
	if runtime.GOMAXPROCS(0) > 1 || unix.SetNonblock(listener, true) != nil {
		return func() {}, func() error { return unix.Close(listener) }
	}
	file := os.NewFile(uintptr(listener), "seccomp")
	raw := h.Must(file.SyscallConn())
	isReady := func(fd uintptr) bool {
		count, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return count != 0
	}
	return func() { raw.Read(isReady) }, file.Close
}

// Serve decides the calls of the program that connects to the socket, one at a time, until it exits.
func Serve(socket *net.UnixListener, decide func(*Call) Outcome) error {
	listener, err := accept(socket)
	if err != nil {
		return fmt.Errorf("receiving the seccomp listener: %w", err)
	}
	park, release := parker(listener)
	defer release()
	var delayed sync.WaitGroup
	defer delayed.Wait()
	// ENOENT means that a signal has interrupted the call.
	ioctl := func(request uintptr, argument unsafe.Pointer) unix.Errno {
		for {
			if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(argument)); errno != unix.EINTR {
				return errno
			}
		}
	}
	for {
		park()
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); err != nil && err != unix.EINTR {
			return err
		}
		if ready[0].Revents&unix.POLLHUP != 0 {
			return nil
		}
		if ready[0].Revents&unix.POLLIN == 0 {
			continue
		}
		var n Call
		errno := ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n))
		if errno == 0 {
			outcome := decide(&n)
			r := response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			if outcome.Fails {
				r = response{id: n.id, errno: -int32(outcome.Errno)}
			}
			if outcome.Delay > 0 {
				if outcome.Sleep == nil {
					outcome.Sleep = time.Sleep
				}
				delayed.Go(func() {
					outcome.Sleep(outcome.Delay)
					ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r))
				})
				continue
			}
			errno = ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r))
		}
		if errno != 0 && errno != unix.ENOENT {
			return errno
		}
	}
}
