package helm

import (
	"fmt"
	"os"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

const badFlag = "--set extraArgs={--no-such-flag}"

func (r *release) addresses(ordinals ...int) (all string) {
	for _, ordinal := range ordinals {
		all += r.member(ordinal).IP + " "
	}
	return all
}

func TestRollingUpdateKeepsTheQuorum(t *testing.T) {
	onlyInLongForm(t)
	keepsTheQuorum(newRelease(t, "rolling"), "", "rusd-prepare", "first repair rusd-0 (its container does not run)")
}

func TestGuardedRolloutKeepsTheQuorum(t *testing.T) {
	onlyInLongForm(t)
	keepsTheQuorum(newRelease(t, "guarded"), "--set guardedRollout=true", "rusd-rollout", "for rusd-0 (its container does not run). It stops no other pod")
}

func TestRevertingAnEditKeepsTheQuorum(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "edited")
	r.run("helm3 install rusd packaging/helm --wait")
	r.run("kubectl set resources statefulset/rusd --limits memory=2Gi")
	r.run("kubectl rollout status statefulset/rusd")
	r.isReady(3)
	before := r.addresses(1, 2)
	unschedulable.Store(core(r.namespace, "pods", "rusd-0"), true)
	r.recreate("pod rusd-0")
	r.refuses("helm3 upgrade rusd packaging/helm --set hooks.timeoutSeconds=8", "rusd-prepare")
	r.hasLogged("rusd-prepare-*", "first repair rusd-0")
	r.equal("the running pods", r.addresses(1, 2), before)
	incidents.Delete(r.namespace)
}

const partition = "kubectl get statefulset rusd -o jsonpath='{.spec.updateStrategy.rollingUpdate.partition}'"

// gatedChart returns a copy of the chart with the hook pod "gate", which runs between rusd-prepare and a rollback.
func (r *release) gatedChart() string {
	dir := r.TempDir() + "/chart"
	r.run("cp -rL packaging/helm " + dir)
	h.Check(r, os.WriteFile(dir+"/templates/gate.yaml", []byte(`apiVersion: v1
kind: Pod
metadata: {name: gate, annotations: {helm.sh/hook: pre-rollback, helm.sh/hook-weight: "1"}}
spec: {{- include "rusd.rusdctl" (dict "top" . "args" (list "version")) | nindent 2 }}`), 0o644))
	return dir
}

// The slow pod of an upgrade becomes ready after the rollback's check, and before its template.
func TestRollbackPausesAnUnfinishedRollout(t *testing.T) {
	withEachHelm(t, "unfinished", func(r *release) {
		r.run("helm install rusd " + r.gatedChart())
		members, others := r.check(3), r.addresses(0, 1)
		slow, gate := core(r.namespace, "pods", "rusd-2"), core(r.namespace, "pods", "gate")
		unschedulable.Store(slow, true)
		unschedulable.Store(gate, true)
		// Without its role, the Job cannot pause, as if it were killed.
		upgrade := r.deploy("--no-hooks --set autoCompaction.retention=1h") +
			"; kubectl delete rolebinding rusd-rollout; kubectl delete job -l rusd/update=rusd --cascade=foreground"
		r.run(upgrade)

		done := make(chan error, 1)
		go func() { _, err := r.try("helm rollback rusd 1"); done <- err }()
		r.await(func() error { return api("GET", gate, nil, nil) })
		unschedulable.Delete(slow)
		r.run("kubectl wait statefulset/rusd --for jsonpath='{.status.readyReplicas}'=3 --timeout 4m")
		unschedulable.Delete(gate)
		h.Check(r, <-done)
		r.equal("the other pods", r.addresses(0, 1), others)
		r.equal("the partition", r.run(partition), "0")
		r.equal("the members", r.check(3), members)

		unschedulable.Store(slow, true)
		r.run(upgrade + "; rm ~/logs/" + r.namespace + "/rusd-prepare-*")
		// This Job reaches no member, so its resize fails during the pause.
		cutOff.Store(r.namespace, true)
		r.refuses(r.deploy("--set replicas=1,autoCompaction.retention=2h,hooks.timeoutSeconds=20"), "rusd-prepare")
		cutOff.Delete(r.namespace)
		r.hasLogged("rusd-prepare-*", "Pausing")
		r.equal("the partition after a refusal", r.run(partition), "0")
	})
}

func TestMaintenanceEndsBeforeOtherChanges(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "ending")
	const end = "--set-json maintenance.members=[]"
	r.run(r.deploy(""))
	members, others := r.check(3), r.addresses(0, 2)
	r.run(r.deploy("--set maintenance.members={1}"))
	r.run(r.deploy(end) + " --dry-run=server | grep 'type: RollingUpdate'")

	idle := core(r.namespace, "pods", "rusd-1")
	unschedulable.Store(idle, true)
	r.run(r.deploy(end + " --no-hooks --set autoCompaction.retention=1h"))
	r.await(func() error {
		_, err := shell(`cat ~/logs/ending/rusd-update-* | grep -c "Replacing rusd-1" | grep -x 2`)
		return err
	})
	r.query(0, "put", "other", "value")
	r.equal("the other pods", r.addresses(0, 2), others)
	unschedulable.Delete(idle)
	r.equal("the members", r.check(3), members)
	r.run(r.deploy("") + "; kubectl rollout status statefulset/rusd")
}

func keepsTheQuorum(r *release, values, hook, refusal string) {
	r.run(r.deploy("--wait " + values))
	r.isReady(3)
	members := r.check(3)

	// The node of rusd-0 is gone, and no other can take the pod.
	before := r.addresses(1, 2)
	unschedulable.Store(core(r.namespace, "pods", "rusd-0"), true)
	r.recreate("pod rusd-0")
	r.refuses(r.deploy("--set autoCompaction.retention=1h,hooks.timeoutSeconds=8"), hook)
	r.hasLogged(hook+"-*", refusal)
	r.equal("the running pods", r.addresses(1, 2), before)
	r.query(1, "put", "other", "value")
	unschedulable.Delete(core(r.namespace, "pods", "rusd-0"))
	r.run(r.deploy("--set autoCompaction.retention=1h,hooks.timeoutSeconds=240"))
	r.isReady(3)

	// A bad value reaches one pod. The good one replaces that pod first.
	before = r.addresses(0, 1)
	r.refuses(r.deploy(badFlag+",hooks.timeoutSeconds=8"), "rusd-rollout")
	r.equal("the running pods", r.addresses(0, 1), before)
	if hook == "rusd-prepare" {
		r.equal("the partition after a failure", r.run(partition), "2")
	}
	r.run(r.deploy("--set hooks.timeoutSeconds=240,extraArgs={--log-level=info}"))
	r.isReady(3)
	incidents.Delete(r.namespace)
	r.equal("the members", r.check(3), members)

	r.run("helm test rusd")
	r.hasLogged("rusd-doctor", "share the node")
	if strings.Contains(r.run("cat ~/logs/"+r.namespace+"/rusd-doctor.log"), "Authenticate calls") {
		r.Error("doctor warns of the hooks' logins")
	}
	r.equal("the rejections", r.run(`cat ~/logs/`+r.namespace+`/rusd-[012].log | grep "rejected connection on peer" || true`), "")
}

// interrupt kills Helm once its rollout waits for rusd-2. The Job keeps running.
func (r *release) interrupt(flags string) {
	r.Helper()
	r.run(`logs=~/logs/` + r.namespace + `; rm -f "$logs"/rusd-{update,rollout}-*
		(exec ` + r.deploy(flags) + `) &
		for _ in {1..240}; do grep -qs "Waiting for rusd-2" "$logs"/rusd-update-* && grep -qs Waiting "$logs"/rusd-rollout-* && break; sleep 1; done
		kill -KILL $!`)
}

func TestInterruptedUpgrade(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "interrupted")
	r.run(r.deploy("--set replicas=1"))
	r.run(r.deploy("--set replicas=3"))
	r.check(3)
	last := core(r.namespace, "pods", "rusd-2")
	unschedulable.Store(last, true)
	r.interrupt("--set autoCompaction.retention=1h")
	r.refuses(r.deploy(""), "in progress")

	// A drain evicts the Job's pod, and another pod finishes the rollout.
	hook := r.run("kubectl get pods -l rusd/update=rusd --field-selector status.phase=Running -o jsonpath='{.items[0].metadata.name}'")
	eviction := object{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": object{"name": hook}}
	h.Check(t, api("POST", core(r.namespace, "pods", hook)+"/eviction", eviction, nil))
	unschedulable.Delete(last)
	h.Check(t, r.awaitJob("rusd-rollout"))
	r.hasLogged(hook, "Paused the rolling update")
	r.hasLogged(hook, "SIGTERM has stopped the hook")
	r.check(3)
	r.run("helm rollback rusd 3")

	// A shrink meets the Job of the interrupted upgrade.
	unschedulable.Store(last, true)
	r.interrupt("--set autoCompaction.retention=2h")
	r.run("helm rollback rusd 1")
	r.hasLogged("rusd-prepare-*", "Stopping the Job rusd-update-")
	r.check(1)
}

// Argo CD and Flux repeat an upgrade that has failed.
func TestRetrySpreadsNoBadValue(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "retry")
	r.run(r.deploy(""))
	r.check(3)
	r.refuses(r.deploy(badFlag+",hooks.timeoutSeconds=8"), "rusd-rollout")
	r.interrupt(badFlag)
	first := r.member(0)
	r.run("ip link set " + first.Network + " down")
	r.run("kubectl wait pod/rusd-{0,1} --for condition=Ready=false --timeout 4m")
	r.run("sleep 2; ip link set " + first.Network + " up")
	r.run("helm rollback rusd 1")
	incidents.Delete(r.namespace)
	r.check(3)
	r.equal("the address of the first pod", r.member(0).IP, first.IP)

	// One member leaves maintenance as another enters it.
	r.run(r.deploy("--set maintenance.members={1}"))
	r.run(r.deploy("--set maintenance.members={2}"))
	r.query(1, "put", "other", "value")
}

// isReady does not wait. Only the controller's status may lag, so it reads the pods.
func (r *release) isReady(replicas int) {
	r.Helper()
	revision := r.run("kubectl get statefulset " + r.name + " -o jsonpath='{.status.updateRevision}'")
	const state = `{range .items[*]}{.metadata.labels.controller-revision-hash}{.status.conditions[?(@.type=="Ready")].status}{end}`
	pods := r.run(fmt.Sprintf("kubectl get pods -l controller-revision-hash -o jsonpath='%s'", state))
	r.equal("the pods", pods, strings.Repeat(revision+"True", replicas))
}

func (r *release) hasLogged(pod, text string) {
	r.Helper()
	if log := r.run("cat ~/logs/" + r.namespace + "/" + pod + ".log"); !strings.Contains(log, text) {
		r.Fatalf("want %q in the log of %s:\n%s", text, pod, log)
	}
}
