package helm

import (
	"strings"
	"testing"
)

// ownPolicy creates a user's policy, which has the name of the chart's.
const ownPolicy = `kubectl create -f - <<<'{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
	"metadata": {"name": "rusd"}, "spec": {"podSelector": {"matchLabels": {"app.kubernetes.io/name": "rusd"}}}}'`

func TestPolicyStaysUntilARollback(t *testing.T) {
	withEachHelm(t, "policy", func(r *release) {
		const policies = "kubectl get networkpolicies -o jsonpath='{.items[*].metadata.name}'"
		r.run(r.deploy("--set replicas=1"))
		r.equal("the policies", r.run(policies), "")
		r.run(r.deploy("--set networkPolicy.enabled=true"))
		if notes := r.run(r.deploy("--set networkPolicy.enabled=auto")); !strings.Contains(notes, "opens the client port") {
			r.Fatalf("the notes lack the warning: %s", notes)
		}
		r.equal("the policies", r.run(policies), "rusd")
		r.run("helm rollback rusd 1")
		r.equal("the policies", r.run(policies), "")
	})
}

func TestInstallWithTheRoleEdit(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "edit")
	// No controller here aggregates these into the role.
	r.run("for part in edit view; do kubectl create rolebinding $part --clusterrole system:aggregate-to-$part --user editor; done")
	const user = "--kube-as-user editor --wait "
	r.refuses(r.deploy(user), "forbidden")
	r.run(r.deploy(user + "--set hooks.legacy=1.0.0,replicas=1 " + secure))
	r.logIn()
	r.check(1)
	r.run(r.deploy(user + "--set replicas=3"))
	r.check(3)
}

// OpenShift assigns the IDs, with the group 0.
func TestArbitraryUser(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "ids")
	r.run(r.deploy("--set=podSecurityContext.{runAsUser=1000680000,runAsGroup=0,fsGroup=1000680000} --set replicas=1 " + secure))
	r.logIn()
	r.check(1)
}
