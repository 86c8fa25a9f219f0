package sweep

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
	"rusd/tests/intercept"
)

func TestMain(m *testing.M) {
	intercept.Main(0, slices.Collect(maps.Keys(syscalls))...)
	m.Run()
}

// An injector sees the calls of one process on the files below a directory, and fails one of them.
type injector struct {
	dir    string
	fault  fault
	socket *net.UnixListener
	done   chan error
	counts map[call]int
	// kinds caches each path without its varying parts.
	kinds map[string]string
	// These may be read after wait.
	calls    []call
	injected bool
}

// inject returns an injector, and the command that runs a program under it. The zero fault matches no call.
func inject(socket, dir string, f fault) (*injector, []string) {
	in := &injector{dir: dir, fault: f, done: make(chan error, 1), counts: map[call]int{}, kinds: map[string]string{}}
	in.socket = h.Must(net.ListenUnix("unix", &net.UnixAddr{Name: socket}))
	go func() { in.done <- intercept.Serve(in.socket, in.answer) }()
	return in, intercept.Command(socket)
}

// wait is called once the process has exited.
func (in *injector) wait() error {
	in.socket.Close()
	return <-in.done
}

func (in *injector) answer(n *intercept.Call) intercept.Outcome {
	proceed := intercept.Outcome{}
	if in.injected {
		return proceed
	}
	c := decode(n)
	path, isBelow := strings.CutPrefix(c.path, in.dir+"/")
	if !isBelow {
		return proceed
	}
	if in.kinds[path] == "" {
		in.kinds[path] = varying.ReplaceAllString(path, "$1$2$3*")
	}
	c.path = in.kinds[path]
	in.counts[c]++
	c.nth = in.counts[c]
	in.calls = append(in.calls, c)
	if c != in.fault.call {
		return proceed
	}
	in.injected = true
	if in.fault.errno == kill {
		unix.Kill(int(n.Thread), unix.SIGKILL)
	}
	return intercept.Outcome{Fails: true, Errno: in.fault.errno}
}

func decode(n *intercept.Call) call {
	kind := syscalls[n.Number]
	c := call{name: kind.name, effect: kind.effect}
	var flags uint64
	switch kind.operand {
	case byPath:
		c.path, flags = cString(n, n.Args[0]), n.Args[1]
	case byDirAndPath:
		c.path, flags = cString(n, n.Args[1]), n.Args[2]
	}
	if c.name == "stat" && c.path == "" {
		c.name = "fstat"
	}
	if c.effect == opens && flags&(unix.O_CREAT|unix.O_TRUNC) != 0 {
		c.name, c.effect = "create", opens|writes
	}
	if kind.operand != byPath && !filepath.IsAbs(c.path) {
		base, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", n.Thread, int32(n.Args[0])))
		c.path = filepath.Join(base, c.path)
	}
	return c
}

// cString reads a C string of the caller. The read ends early at an unmapped page.
func cString(n *intercept.Call, address uint64) string {
	buffer := make([]byte, 512)
	local := unix.Iovec{Base: &buffer[0]}
	local.SetLen(len(buffer))
	unix.ProcessVMReadv(int(n.Thread), []unix.Iovec{local}, []unix.RemoteIovec{{Base: uintptr(address), Len: len(buffer)}}, 0)
	text, _, _ := bytes.Cut(buffer, []byte{0})
	return string(text)
}
