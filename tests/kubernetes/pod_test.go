package kubernetes

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	core "k8s.io/api/core/v1"

	"rusd/tests/harness"
)

// pod is the container of a static pod as a plain process. It stands for the
// little of a kubelet that a control plane needs: a command, and probes.
type pod struct {
	core.Container
	program, log string
	// root is the root directory of the process, if it has one of its own.
	root    string
	process *os.Process
	ended   chan struct{}
}

// startPod runs the container's command with this program, until the test ends.
func startPod(t testing.TB, container core.Container, program, root string) *pod {
	p := &pod{Container: container, program: program, root: root, log: filepath.Join(t.TempDir(), "log")}
	p.start()
	t.Cleanup(func() {
		p.end(syscall.SIGKILL)
		if t.Failed() {
			t.Logf("the last words of %s:\n%s", program, p.lastWords())
		}
	})
	return p
}

func (p *pod) start() {
	log := must(os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644))
	defer log.Close()
	cmd := &exec.Cmd{Path: p.program, Args: p.Command, Dir: "/", Env: harness.CleanEnv(), Stdout: log, Stderr: log}
	for _, variable := range p.Env {
		cmd.Env = append(cmd.Env, variable.Name+"="+variable.Value)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Chroot: p.root}
	started, ended := make(chan error), make(chan struct{})
	go func() {
		// The kernel kills the child when the thread that forked it ends.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		cmd.Wait()
		close(ended)
	}()
	ok(<-started)
	p.process, p.ended = cmd.Process, ended
}

func (p *pod) end(signal syscall.Signal) {
	p.process.Signal(signal)
	eventually(func() { expect(!p.running(), "%s outlives %v", p.program, signal) })
}

func (p *pod) running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

func (p *pod) output() string    { return string(must(os.ReadFile(p.log))) }
func (p *pod) lastWords() string { return tail(p.output(), 15) }

// As a kubelet does, it believes any certificate.
var prober = http.Client{Timeout: patience, Transport: &http.Transport{
	TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
}}

// url is of a path on the port that is probed.
func (p *pod) url(path string) string {
	at := p.LivenessProbe.HTTPGet
	return fmt.Sprintf("%s://%s:%d%s", strings.ToLower(string(at.Scheme)), at.Host, p.Ports[0].ContainerPort, path)
}

func (p *pod) passes(probe *core.Probe) bool {
	response := must(prober.Get(p.url(probe.HTTPGet.Path)))
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// awaitProbes waits until each probe of the manifest has passed.
func (p *pod) awaitProbes() {
	for _, probe := range []*core.Probe{p.StartupProbe, p.LivenessProbe, p.ReadinessProbe} {
		if probe != nil {
			eventually(func() { expect(!p.running() || p.passes(probe), "%s fails %s", p.program, probe.HTTPGet.Path) })
		}
	}
	expect(p.running(), "%s has ended:\n%s", p.program, p.lastWords())
}

// relocated gives a container another address for 127.0.0.1, since all nodes
// share one machine.
func relocated(manifest core.Pod, address string) core.Container {
	c := manifest.Spec.Containers[0]
	for i, word := range c.Command {
		c.Command[i] = strings.ReplaceAll(word, "127.0.0.1", address)
	}
	c.LivenessProbe.HTTPGet.Host = address
	return c
}
