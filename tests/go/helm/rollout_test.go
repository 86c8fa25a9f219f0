package helm

import (
	"fmt"
	"strings"
	"testing"
)

func TestRolloutKeepsTheQuorum(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "rollout")
	r.run(r.deploy("--wait"))
	r.isReady(3)
	members := r.check(3)
	addresses := func(ordinals ...int) (all string) {
		for _, ordinal := range ordinals {
			all += r.member(ordinal).IP + " "
		}
		return all
	}

	// The node of rusd-0 is gone, and no other can take the pod.
	before := addresses(1, 2)
	unschedulable.Store(core(r.namespace, "pods", "rusd-0"), true)
	r.run("kubectl delete pod rusd-0")
	r.refuses(r.deploy("--set autoCompaction.retention=1h,hooks.timeoutSeconds=8"), "rusd-rollout")
	r.hasLogged("rusd-rollout-*", "for rusd-0 (its container does not run). It stops no other pod")
	r.equal("the running pods", addresses(1, 2), before)
	r.query(1, "put", "other", "value")
	unschedulable.Delete(core(r.namespace, "pods", "rusd-0"))
	r.run(r.deploy("--wait --set hooks.timeoutSeconds=240"))
	r.isReady(3)

	// A bad value reaches one pod. The good one replaces that pod first.
	before = addresses(0, 1)
	r.refuses(r.deploy("--set extraArgs={--no-such-flag},hooks.timeoutSeconds=8"), "rusd-rollout")
	r.equal("the running pods", addresses(0, 1), before)
	r.run(r.deploy("--wait --set hooks.timeoutSeconds=240,extraArgs={--log-level=info}"))
	r.isReady(3)
	incidents.Delete(r.namespace)
	r.equal("the members", r.check(3), members)

	r.run("helm test rusd")
	r.hasLogged("rusd-doctor", "share the node")
	if strings.Contains(r.run("cat ~/logs/rollout/rusd-doctor.log"), "Authenticate calls") {
		t.Error("doctor warns of the hooks' logins")
	}
	r.equal("the rejections", r.run(`cat ~/logs/rollout/rusd-[012].log | grep "rejected connection on peer" || true`), "")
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
