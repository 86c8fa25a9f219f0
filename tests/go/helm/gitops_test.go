package helm

import (
	"strconv"
	"strings"
	"testing"
)

// sync applies a rendering in the phases of Argo CD. It renders without a cluster and always as an installation. Helm's
// hooks before an installation or upgrade are the phase PreSync, in the order of their weights. Other hooks are left
// out, unless they have Argo CD's own annotation.
func (r *release) sync(values string) {
	r.Helper()
	var accounts, preSync, objects, hooks []string
	for document := range strings.SplitSeq(r.run("helm template rusd packaging/helm "+values), "\n---\n") {
		switch {
		case strings.Contains(document, "argocd.argoproj.io/hook: Sync"):
			hooks = append(hooks, document)
		case strings.Contains(document, `helm.sh/hook-weight: "-1"`):
			accounts = append(accounts, document)
		case strings.Contains(document, "helm.sh/hook: pre-install,pre-upgrade"):
			preSync = append(preSync, document)
		case !strings.Contains(document, "helm.sh/hook"):
			objects = append(objects, document)
		}
	}
	manifest := func(documents ...string) string { return file([]byte(strings.Join(documents, "\n---\n"))) }
	for _, phase := range [][2][]string{{accounts, preSync}, {objects, hooks}} {
		job := manifest(phase[1]...)
		r.run("kubectl apply -f " + manifest(phase[0]...) + " -f " + job)
		r.run("kubectl wait --for condition=Complete --timeout 4m -f " + job + "; kubectl delete -f " + job)
	}
	r.run("kubectl delete -f " + manifest(accounts...))
}

func TestGitOps(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "gitops")
	const secrets = "kubectl get secrets -o jsonpath='{.items[*].data}'"
	r.sync(secure)
	r.logIn()
	members, before, first := r.check(3), r.run(secrets), r.member(0).IP
	r.sync(secure)
	r.equal("the members", r.check(3), members)
	for _, replicas := range []int{1, 3} {
		r.sync(secure + " --set replicas=" + strconv.Itoa(replicas))
		r.check(replicas)
	}
	r.equal("the address of the first pod", r.member(0).IP, first)
	r.sync(secure + " --set autoCompaction.retention=1h")
	r.check(3)
	r.equal("the Secrets", r.run(secrets), before)
}

func TestUpgradeFromTheFirstChart(t *testing.T) {
	for namespace, helm := range map[string]string{"first-helm4": "helm", "first-helm3": "helm3"} {
		t.Run(helm, func(t *testing.T) {
			onlyInLongForm(t)
			r := newRelease(t, namespace)
			r.helm = helm
			old := t.TempDir()
			r.run("git archive c6e45ee7 packaging/helm packaging/prometheus | tar -x -C " + old)
			r.run("helm install rusd " + old + "/packaging/helm --wait --set global.defaultStorageClass=ignored " + secure)
			r.logIn()
			const fixed = `kubectl get statefulset rusd -o jsonpath='{.spec.selector}{.spec.volumeClaimTemplates}'
				kubectl get secret rusd-{root,peer-ca,peer-tls,client-ca,client-tls} -o jsonpath='{.items[*].data}'`
			members, before, server := r.check(3), r.run(fixed), r.secret("rusd-server-tls", "tls.crt")

			// The new name needs a certificate from the CA that Helm has generated.
			r.run(r.deploy("--wait --set clientTLS.extraNames={etcd.example.com}"))
			r.isReady(3)
			r.equal("the members", r.check(3), members)
			r.equal("what must not change", r.run(fixed), before)
			if r.secret("rusd-server-tls", "tls.crt") == server {
				t.Fatal("the certificate lacks the new name")
			}
			r.equal("Argo CD's options", r.run(`kubectl get secret rusd-root -o jsonpath='{.metadata.annotations.argocd\.argoproj\.io/sync-options}'`), "Prune=false")
			r.run("helm test rusd")
			r.run(r.deploy("--wait --set replicas=1"))
			r.check(1)
			r.run("helm rollback rusd 2 --wait")
			r.check(3)
			// Helm 4 applies on the server, where the hook has come to own the certificate.
			force := map[string]string{"helm": " --force-conflicts"}[helm]
			r.run("helm upgrade rusd " + old + "/packaging/helm --wait --set global.defaultStorageClass=ignored " + secure + force)
			r.check(3)
		})
	}
}
