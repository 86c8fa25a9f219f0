// Package namespace gives a test namespaces of its own, in which it may change
// what the whole machine shares.
package namespace

import (
	"flag"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

// inside marks the process that runs a test in its namespaces.
const inside = "RUSD_SUITE_NAMESPACE"

// Run runs a test in a mount namespace of its own, where it may mount what it
// likes, and in those that the flags add (syscall.CLONE_NEWNET, ...), as root or
// as anybody else: the test runs itself once more as a child that has them.
// Nothing that it changes outlives that child.
func Run(t *testing.T, flags uintptr, test func(t *testing.T)) {
	t.Helper()
	if os.Getenv(inside) != "" {
		if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""); err != nil {
			t.Fatal("cannot make the mounts of the namespace private: ", err)
		}
		test(t)
		return
	}
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout="+flag.Lookup("test.timeout").Value.String())
	if testing.Short() {
		cmd.Args = append(cmd.Args, "-test.short")
	}
	// The child gets the suite's own flags too.
	flag.Visit(func(given *flag.Flag) {
		if !strings.HasPrefix(given.Name, "test.") {
			cmd.Args = append(cmd.Args, "-"+given.Name+"="+given.Value.String())
		}
	})
	cmd.Env = append(os.Environ(), inside+"=1")
	// The kernel kills the child when the thread that forked it ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | flags, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
	// With -v, this shows the progress of a long test.
	output := t.Output()
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Run(); err != nil {
		t.Fatal("in namespaces of its own: ", err)
	}
}
