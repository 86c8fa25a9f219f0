package helm

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// tick replaces the periods of probes until a pod is ready, so that the tests wait less.
const tick = 300 * time.Millisecond

var (
	// running has the sandbox of each running pod, by the pod's path.
	running sync.Map
	// incidents has the last crash, failed liveness probe or ignored SIGTERM in each namespace.
	incidents sync.Map
	// unschedulable has the paths of the pods that no node takes.
	unschedulable sync.Map
	// cutOff has the namespaces whose Jobs reach the API server, but no pod.
	cutOff sync.Map
)

func startKubelet() {
	pods := mirror[pod]("/api/v1/pods")
	go func() {
		workers := map[string]context.CancelFunc{}
		for range time.Tick(tick / 4) {
			wanted := map[string]bool{}
			for _, p := range pods() {
				wanted[p.Metadata.UID] = p.Metadata.DeletionTimestamp == ""
				if workers[p.Metadata.UID] == nil {
					ctx, cancel := context.WithCancel(context.Background())
					workers[p.Metadata.UID] = cancel
					go (&worker{pod: p}).run(ctx)
				}
			}
			for uid, cancel := range workers {
				if !wanted[uid] {
					cancel()
				}
			}
		}
	}()
}

// worker runs one pod.
type worker struct {
	pod
	box sandbox
	log io.WriteCloser
	// state, lastState and restarts are the status of the container.
	state, lastState object
	restarts         int
}

func (w *worker) note(what ...any) {
	fmt.Fprintln(w.log, "kubelet:", time.Now().UTC().Format(time.StampMilli), fmt.Sprint(what...))
}

func (w *worker) succeeded(err error) bool {
	if err != nil {
		w.note(err)
	}
	return err == nil
}

func (w *worker) incident(what string) {
	w.note(what)
	incidents.Store(w.Metadata.Namespace, w.Metadata.Name+" "+what)
}

// repeat makes an attempt each second, until one succeeds or the pod is deleted.
func repeat(ctx context.Context, attempt func() bool) {
	for ctx.Err() == nil && !attempt() {
		time.Sleep(time.Second)
	}
}

// run ends after ctx, which is cancelled when the pod is deleted.
func (w *worker) run(ctx context.Context) {
	w.log = logFile(w.Metadata.Namespace, w.Metadata.Name)
	defer w.log.Close()
	c, user := w.Spec.Containers[0], w.Spec.SecurityContext
	image, _, _ := strings.Cut(c.Image, ":")
	w.box = newSandbox(w.Metadata.Namespace, image)
	w.box.User, w.box.Group, w.box.Groups = user.RunAsUser, user.RunAsGroup, []int{user.FSGroup}
	w.box.ReadOnly = c.SecurityContext.ReadOnlyRootFilesystem

	if _, ok := cutOff.Load(w.Metadata.Namespace); ok && w.Spec.RestartPolicy == "Never" {
		_, err := shell("ip -netns $POD route add "+nodeIP+" dev eth0; ip -netns $POD route delete 10.244.0.0/16", "POD="+w.box.Network)
		must(err)
	}

	// A pod without its claim is not scheduled.
	binding := object{"metadata": object{"name": w.Metadata.Name, "uid": w.Metadata.UID}, "target": object{"name": "node"}}
	repeat(ctx, func() bool {
		if _, held := unschedulable.Load(w.path()); held {
			return false
		}
		var err error
		w.box.Mounts, err = w.mounts()
		if err == nil {
			err = api("POST", w.path()+"/binding", binding, nil)
		}
		// An attempt that timed out may have been applied.
		return err != nil && strings.Contains(err.Error(), "is already assigned to node") || w.succeeded(err)
	})
	repeat(ctx, func() bool { return w.runContainer(ctx, c) })
	w.box.close()
	<-ctx.Done()
	w.succeeded(api("DELETE", w.path(), object{"gracePeriodSeconds": 0, "preconditions": object{"uid": w.Metadata.UID}}, nil))
}

// runContainer returns false if the container must be started again.
func (w *worker) runContainer(ctx context.Context, c container) bool {
	env, err := w.environment()
	if !w.succeeded(err) {
		return false
	}
	w.box.Env = nil
	for name, value := range env {
		w.box.Env = append(w.box.Env, name+"="+value)
	}
	args := slices.Concat(c.Command, c.Args)
	for i := range args {
		args[i] = expand(args[i], env)
	}
	cmd := w.box.command(args...)
	cmd.Stdout, cmd.Stderr = w.log, w.log
	must(cmd.Start())
	running.Store(w.path(), w.box)
	// For the substitute of kubectl exec.
	description := filepath.Join(directory("exec", w.Metadata.Namespace), w.Metadata.Name)
	must(os.WriteFile(description, []byte(cmd.Args[1]), 0o644))

	alive, markExit := context.WithCancel(context.Background())
	go func() {
		w.succeeded(cmd.Wait())
		markExit()
	}()
	w.state = object{"running": object{}}
	w.report("Running", false)
	w.runProbes(c, func() bool { return ctx.Err() == nil && alive.Err() == nil })
	_ = cmd.Process.Signal(syscall.SIGTERM)
	kill := time.AfterFunc(time.Duration(w.Spec.TerminationGracePeriodSeconds)*time.Second, func() {
		w.incident("has ignored SIGTERM")
		_ = cmd.Process.Kill()
	})
	<-alive.Done()
	kill.Stop()
	running.Delete(w.path())
	_ = os.Remove(description)
	w.state = object{"terminated": object{"exitCode": cmd.ProcessState.ExitCode()}}

	switch {
	case ctx.Err() == nil && w.Spec.RestartPolicy == "Always":
		w.incident("is restarted after " + cmd.ProcessState.String())
		w.report("Running", false)
		w.backOff(ctx)
		return false
	case cmd.ProcessState.Success():
		w.report("Succeeded", false)
	default:
		w.report("Failed", false)
	}
	return true
}

// backOff restarts a container at once the first time, then after 10 s, and then after twice as long, up to 5 minutes.
func (w *worker) backOff(ctx context.Context) {
	w.lastState = w.state
	if w.restarts > 0 {
		w.state = object{"waiting": object{"reason": "CrashLoopBackOff"}}
		w.report("Running", false)
		select {
		case <-ctx.Done():
		case <-time.After(min(5*time.Second<<min(w.restarts, 6), 5*time.Minute)):
		}
	}
	w.restarts++
}

// report calls a sidecar ready unless its image is "failing".
func (w *worker) report(phase string, ready bool) {
	w.note(phase, " at ", w.box.IP, ", ready: ", ready)
	containers := []object{{"name": w.Spec.Containers[0].Name, "ready": ready, "state": w.state, "lastState": w.lastState, "restartCount": w.restarts}}
	for _, c := range w.Spec.Containers[1:] {
		containers = append(containers, object{"name": c.Name, "ready": c.Image != "failing", "state": object{"running": object{}}})
		ready = ready && c.Image != "failing"
	}
	var conditions []object
	for _, kind := range []string{"Ready", "ContainersReady"} {
		value := map[bool]string{true: "True", false: "False"}[ready]
		conditions = append(conditions, object{"type": kind, "status": value, "lastTransitionTime": time.Now().Format(time.RFC3339)})
	}
	status := object{"phase": phase, "podIP": w.box.IP, "conditions": conditions, "containerStatuses": containers}
	w.succeeded(api("PATCH", w.path()+"/status", object{"metadata": object{"uid": w.Metadata.UID}, "status": status}, nil))
}

type probe struct {
	HTTPGet                                         struct{ Path, Port string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

// hasFailed says whether a kubelet would have reached the threshold since the last success.
func (p *probe) hasFailed(success time.Time) bool {
	return p != nil && time.Since(success) > time.Duration(p.PeriodSeconds*p.FailureThreshold)*time.Second
}

// runProbes returns early if the container must be killed.
func (w *worker) runProbes(c container, proceed func() bool) {
	life, lastAlive, lastReady, ready := c.StartupProbe, time.Now(), time.Time{}, false
	for ; proceed(); time.Sleep(tick) {
		if p := c.ReadinessProbe; p != nil && time.Since(lastReady) < time.Duration(p.PeriodSeconds)*time.Second {
			continue
		}
		if w.passes(c, life) {
			life, lastAlive = c.LivenessProbe, time.Now()
			if w.passes(c, c.ReadinessProbe) {
				lastReady = time.Now()
			}
		} else if life.hasFailed(lastAlive) {
			w.incident("has failed its startup or liveness probe")
			return
		}
		if ready == c.ReadinessProbe.hasFailed(lastReady) {
			ready = !ready
			w.report("Running", ready)
		}
	}
}

func (w *worker) passes(c container, p *probe) bool {
	if p == nil {
		return true
	}
	for _, port := range c.Ports {
		if port.Name == p.HTTPGet.Port {
			status, _ := get(w.box.IP, port.ContainerPort, p.HTTPGet.Path, time.Duration(p.TimeoutSeconds)*time.Second)
			return status == http.StatusOK
		}
	}
	return false
}

// get returns the status 0 if there is no response.
func get(ip string, port int, path string, timeout time.Duration) (int, string) {
	client := http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get(fmt.Sprintf("http://%s:%d%s", ip, port, path))
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(body)
}
