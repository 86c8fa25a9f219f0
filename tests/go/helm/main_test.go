// Package helm tests the Helm chart and the Compose file without a container engine. Run it with `scripts/k8s.sh helm`.
//
// Helm, kubectl, the API server and the controllers are real. This package replaces the scheduler, the kubelet, the
// container runtime and the cluster's DNS. It enforces no resource limit, seccomp profile or affinity. Everything runs
// in network, mount and PID namespaces of its own, so it reaches no other host and leaves no process.
package helm

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
)

const (
	// nodeIP is the address of the bridge between the pods, and of DNS.
	nodeIP = "10.244.0.1"
	// timeout bounds each wait. Only a failing test reaches it.
	timeout = 4 * time.Minute
)

var (
	tools = os.Getenv("RUSD_TEST_HELM_TOOLS")
	// scratch is set only in the child process that has the namespaces.
	scratch = os.Getenv("RUSD_TEST_CHILD")

	helmProgram = flag.String("helm", "helm", "the program to run as Helm, such as helm3")
	chartPath   = flag.String("chart", "packaging/helm", "the chart to install: a directory or a package")
)

func TestMain(m *testing.M) {
	switch {
	case os.Args[0] == containerInit:
		enterContainer(os.Args[1])
	case tools == "":
		m.Run()
	case scratch == "" || os.Getpid() != 1:
		os.Exit(runInNamespaces())
	default:
		must(syscall.Mount("proc", "/proc", "proc", 0, ""))
		must(syscall.Mount("tmpfs", "/run", "tmpfs", 0, ""))
		h.Must(shell("ip link set lo up; ip link add name pods address 02:00:00:00:00:01 up type bridge"))
		h.Must(shell("ip address add " + nodeIP + "/16 dev pods"))
		buildImages()
		startControlPlane()
		startDNS()
		startKubelet()
		m.Run()
	}
}

func runInNamespaces() int {
	dir := h.Must(os.MkdirTemp("", "rusd-helm-"))
	cmd := exec.Command(h.Must(os.Executable()), os.Args[1:]...)
	cmd.Env = append(os.Environ(), "RUSD_TEST_CHILD="+dir)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS,
	}
	if err := cmd.Run(); err != nil {
		for _, large := range []string{"images", "pods", "volumes", "store"} {
			must(os.RemoveAll(filepath.Join(dir, large)))
		}
		fmt.Printf("%v; the logs are in %s/logs\n", err, dir)
		return 1
	}
	must(os.RemoveAll(dir))
	return 0
}

func must(err error) { h.Must(0, err) }

// until polls slowly, because most conditions start a process or call the API server.
func until(condition func() error) error {
	return h.Until(timeout, func() error {
		err := condition()
		if err != nil {
			time.Sleep(tick)
		}
		return err
	})
}

// directory creates a directory below scratch.
func directory(parts ...string) string {
	path := filepath.Join(scratch, filepath.Join(parts...))
	must(os.MkdirAll(path, 0o755))
	return path
}

// shell runs a script in the repository's root, without the user's configuration of Helm and kubectl.
func shell(script string, env ...string) (string, error) {
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = h.Root()
	cmd.Env = append(env, "PATH="+tools+":"+os.Getenv("PATH"), "HOME="+scratch, "GOGC=400")
	return output(cmd)
}

func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w: %s%s", err, stdout, &stderr)
	}
	return strings.TrimSpace(string(stdout)), err
}

func logFile(namespace, name string) *os.File {
	path := filepath.Join(directory("logs", namespace), name+".log")
	return h.Must(os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644))
}
