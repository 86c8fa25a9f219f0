package sweep

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
)

// With this first argument, the test binary installs a seccomp filter, sends its listener to the test, and becomes
// the program under test. See seccomp_unotify(2). Unlike LD_PRELOAD, that sees calls which bypass the C library.
const launcher = "launch-with-filter"

// A filter belongs to a thread, and only the main thread has the parent-death signal.
func init() { runtime.LockOSThread() }

func TestMain(m *testing.M) {
	if len(os.Args) > 3 && os.Args[1] == launcher {
		fmt.Fprintln(os.Stderr, "cannot launch with a filter:", launch(os.Args[2], os.Args[3:]))
		os.Exit(2)
	}
	m.Run()
}

func launch(socket string, command []string) error {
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
	for number := range syscalls {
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
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	if err := unix.Sendmsg(to, []byte{0}, unix.UnixRights(int(listener)), nil, 0); err != nil {
		return err
	}
	return unix.Exec(command[0], command, os.Environ())
}

// The kernel's struct seccomp_notif.
type notification struct {
	id        uint64
	thread, _ uint32
	number, _ int32
	_         uint64
	args      [6]uint64
}

// The kernel's struct seccomp_notif_resp.
type response struct {
	id, _ uint64
	errno int32
	flags uint32
}

// An injector sees the calls of one process on the files below a directory, and fails one of them.
type injector struct {
	dir    string
	fault  fault
	socket *net.UnixListener
	done   chan error
	counts map[call]int
	// These may be read after wait.
	calls    []call
	injected bool
}

// inject returns an injector, and the command that runs a program under it. The zero fault matches no call.
func inject(socket, dir string, f fault) (*injector, []string) {
	in := &injector{dir: dir, fault: f, done: make(chan error, 1), counts: map[call]int{}}
	in.socket = h.Must(net.ListenUnix("unix", &net.UnixAddr{Name: socket}))
	go func() { in.done <- in.serve() }()
	return in, []string{h.Must(os.Executable()), launcher, socket}
}

// wait is called once the process has exited.
func (in *injector) wait() error {
	in.socket.Close()
	return <-in.done
}

func (in *injector) accept() (listener int, err error) {
	conn, err := in.socket.AcceptUnix()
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

func (in *injector) serve() error {
	listener, err := in.accept()
	if err != nil {
		return fmt.Errorf("receiving the seccomp listener: %w", err)
	}
	defer unix.Close(listener)
	// ENOENT means that a signal has interrupted the call.
	ioctl := func(request uintptr, argument unsafe.Pointer) unix.Errno {
		for {
			if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(argument)); errno != unix.EINTR {
				return errno
			}
		}
	}
	for {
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
		var n notification
		errno := ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n))
		if errno == 0 {
			r := in.answer(&n)
			errno = ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r))
		}
		if errno != 0 && errno != unix.ENOENT {
			return errno
		}
	}
}

func (in *injector) answer(n *notification) response {
	proceed := response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	if in.injected {
		return proceed
	}
	c := n.decode()
	path, isBelow := strings.CutPrefix(c.path, in.dir+"/")
	if !isBelow {
		return proceed
	}
	c.path = varying.ReplaceAllString(path, "$1*")
	in.counts[c]++
	c.nth = in.counts[c]
	in.calls = append(in.calls, c)
	if c != in.fault.call {
		return proceed
	}
	in.injected = true
	if in.fault.errno == kill {
		unix.Kill(int(n.thread), unix.SIGKILL)
	}
	return response{id: n.id, errno: -int32(in.fault.errno)}
}

func (n *notification) decode() call {
	kind := syscalls[n.number]
	c := call{name: kind.name, effect: kind.effect}
	var flags uint64
	switch kind.operand {
	case byPath:
		c.path, flags = n.text(n.args[0]), n.args[1]
	case byDirAndPath:
		c.path, flags = n.text(n.args[1]), n.args[2]
	}
	if c.name == "stat" && c.path == "" {
		c.name = "fstat"
	}
	if c.effect == opens && flags&(unix.O_CREAT|unix.O_TRUNC) != 0 {
		c.name, c.effect = "create", opens|writes
	}
	if kind.operand != byPath && !filepath.IsAbs(c.path) {
		base, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", n.thread, int32(n.args[0])))
		c.path = filepath.Join(base, c.path)
	}
	return c
}

// text reads a C string of the caller. The read ends early at an unmapped page.
func (n *notification) text(address uint64) string {
	buffer := make([]byte, 512)
	local := unix.Iovec{Base: &buffer[0]}
	local.SetLen(len(buffer))
	unix.ProcessVMReadv(int(n.thread), []unix.Iovec{local}, []unix.RemoteIovec{{Base: uintptr(address), Len: len(buffer)}}, 0)
	text, _, _ := bytes.Cut(buffer, []byte{0})
	return string(text)
}
