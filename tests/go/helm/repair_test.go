package helm

import (
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func (r *release) awaitCrashLoop(pods string) {
	r.Helper()
	r.await(func() error {
		_, err := r.try("kubectl wait " + pods + " --for jsonpath='{.status.containerStatuses[0].state.waiting.reason}'=CrashLoopBackOff")
		return err
	})
}

// repairWithWait removes the bad flag. Helm 4 may give up on a pod that has crashed, and the repair must then continue.
func (r *release) repairWithWait() {
	r.Helper()
	repair := r.deploy("--wait --set-json extraArgs=[]")
	_, err := r.try(repair)
	if err != nil && r.helm == "helm" {
		r.Log(err)
		r.failsWith(err, "status: Failed")
		r.awaitPods(3, 3)
		_, err = r.try(repair)
	}
	h.Check(r, err)
	r.isReady(3)
	incidents.Delete(r.namespace)
}

func TestRepairWithWait(t *testing.T) {
	withEachHelm(t, "crashed", func(r *release) {
		r.run(r.deploy("--wait"))
		members, others := r.check(3), r.addresses(0, 1)
		r.run(r.deploy("--no-hooks " + badFlag))
		r.awaitCrashLoop("pod/rusd-2")
		r.repairWithWait()
		r.equal("the other pods", r.addresses(0, 1), others)

		r.run(r.deploy("--no-hooks " + badFlag))
		r.awaitCrashLoop("pod/rusd-2")
		// kubectl can wait for ever if a pod is replaced under the same name.
		r.run("kubectl delete pod rusd-{0,1} --wait=false")
		r.awaitCrashLoop("pod/rusd-{0,1,2}")
		r.repairWithWait()
		r.equal("the members", r.check(3), members)
	})
}

func TestFailingSidecar(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "sidecar")
	const sidecar = `{"name":"a","image":"failing","securityContext":{"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]}}}`
	r.run(r.deploy("--set-json 'sidecars=[" + sidecar + "]'"))
	others, last := r.addresses(0, 1), r.addresses(2)
	// Kubernetes 1.37 would stop all three pods, and the hook cannot tell a bad value from the repair.
	const repair = "--set-json sidecars=[]"
	for _, change := range []string{badFlag, repair} {
		r.refuses(r.deploy(change+" --set hooks.timeoutSeconds=5"), "rusd-prepare")
	}
	r.hasLogged("rusd-prepare-*", "the pod is not ready). If the repair needs the new values, upgrade with guardedRollout=true")
	r.equal("the pods", r.addresses(0, 1, 2), others+last)

	// The budget counts no pod as healthy.
	r.refuses(r.deploy(badFlag+",guardedRollout=true,hooks.timeoutSeconds=10"), "rusd-rollout")
	r.equal("the other pods", r.addresses(0, 1), others)
	r.query(0, "put", "other", "value")
	r.run(r.deploy("--set guardedRollout=true,autoCompaction.retention=1h"))
	r.awaitPods(3, 0)
	incidents.Delete(r.namespace)
	r.run(r.deploy("--wait --set guardedRollout=true " + repair))
	r.run(r.deploy("--wait --set guardedRollout=false"))
	r.check(3)
}

func TestJobsThatReachNoMember(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "mesh")
	cutOff.Store(r.namespace, true)
	r.run(r.deploy("--wait"))
	r.hasLogged("rusd-rollout-*", "the member list is unchecked")
	members, others := r.check(3), r.addresses(0, 1)
	r.refuses(r.deploy(badFlag+",hooks.timeoutSeconds=10"), "rusd-rollout")
	r.equal("the other pods", r.addresses(0, 1), others)
	r.run(r.deploy("--set guardedRollout=true,autoCompaction.retention=1h"))
	r.isReady(3)
	incidents.Delete(r.namespace)
	r.equal("the members", r.check(3), members)
}

func TestGuardedRolloutWaitsForTheBudgetAndTheAPIServer(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "budget")
	r.run(r.deploy("--set podDisruptionBudget.enabled=false,guardedRollout=true"))
	members, pods := r.check(3), r.addresses(0, 1, 2)
	r.run("kubectl create poddisruptionbudget strict --selector app.kubernetes.io/name=rusd --min-available 3")
	r.run(r.deploy("--no-hooks --set autoCompaction.retention=1h"))
	r.await(func() error {
		_, err := shell(`grep "Waiting for the eviction of rusd-2" ~/logs/budget/rusd-update-*`)
		return err
	})
	r.equal("the pods", r.addresses(0, 1, 2), pods)

	pod := r.run("kubectl get pods -l rusd/update=rusd --field-selector status.phase=Running -o jsonpath='{.items[0].metadata.name}'")
	box, _ := running.Load(core(r.namespace, "pods", pod))
	route := "ip -netns " + box.(sandbox).Network + " route "
	r.run(route + "add unreachable " + nodeIP + "; kubectl delete poddisruptionbudget strict; sleep 20")
	r.run(route + "delete unreachable " + nodeIP)
	h.Check(t, r.awaitJob(pod[:strings.LastIndex(pod, "-")]))
	r.hasLogged(pod, "Retrying")
	r.equal("the members", r.check(3), members)
}
