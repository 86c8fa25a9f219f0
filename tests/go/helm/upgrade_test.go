package helm

import (
	"testing"

	h "rusd/tests/harness"
)

const (
	firstImage   = " --set image.repository=first,image.tag=1.0.0"
	currentImage = " --set image.repository=rusd,image.tag="
)

// firstChart returns the directory of the chart 1.0.0, and provides its image.
func (r *release) firstChart() string {
	h.Need(buildFirstImage())(r)
	dir := r.TempDir()
	r.run("git archive c6e45ee7 packaging/helm packaging/prometheus | tar -x -C " + dir)
	return dir + "/packaging/helm"
}

func TestUpgradeFromTheFirstChart(t *testing.T) {
	for namespace, helm := range map[string]string{"first-helm4": "helm", "first-helm3": "helm3"} {
		t.Run(helm, func(t *testing.T) {
			onlyInLongForm(t)
			r := newRelease(t, namespace)
			r.helm = helm
			old := r.firstChart() + " --wait --set global.defaultStorageClass=ignored " + secure + firstImage
			r.run("helm install rusd " + old)
			r.logIn()
			const fixed = `kubectl get statefulset rusd -o jsonpath='{.spec.selector}{.spec.volumeClaimTemplates}'
				kubectl get secret rusd-{root,peer-ca,peer-tls,client-ca,client-tls} -o jsonpath='{.items[*].data}'`
			members, before, server := r.check(3), r.run(fixed), r.secret("rusd-server-tls", "tls.crt")

			// The new name needs a certificate from the CA that Helm has generated.
			r.run(r.deploy("--wait --set clientTLS.extraNames={etcd.example.com}" + currentImage))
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
			r.run("helm upgrade rusd " + old + force)
			r.check(3)
		})
	}
}

func TestPinnedFirstImage(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "pinned")
	r.run("helm install rusd " + r.firstChart() + " --wait --set replicas=1" + firstImage)
	r.check(1)
	ca := r.secret("rusd-peer-tls", "ca.crt")
	r.run(r.deploy("--wait --set replicas=3"))
	r.check(3)
	r.run(r.deploy("--wait --set replicas=1 " + secure))
	r.logIn()
	r.check(1)
	r.run("helm test rusd")
	r.run(r.deploy("--wait" + currentImage))
	r.check(1)
	r.run("helm rollback rusd --wait")
	r.check(1)
	r.equal("the CA", r.secret("rusd-peer-tls", "ca.crt"), ca)

	r.uninstall()
	r.run("kubectl delete pvc --all; kubectl delete secrets --all")
	r.run(r.deploy("--wait " + secure + firstImage))
	r.logIn()
	r.written = 0
	r.check(3)
}

// Helm must issue a certificate with the CA of the hook.
func TestReturnToTheFirstImage(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "return")
	h.Need(buildFirstImage())(t)
	// 1.0.0 cannot open a volume that a later image has created.
	r.run(r.deploy("--wait --set replicas=1" + firstImage))
	r.check(1)
	r.run(r.deploy("--wait" + currentImage))
	r.check(1)
	// Client TLS begins under the current image, so the hook creates its CA.
	r.run(r.deploy("--wait " + secure))
	r.logIn()
	r.check(1)
	ca, server := r.secret("rusd-client-ca", "tls.crt"), r.secret("rusd-server-tls", "tls.crt")
	r.run(r.deploy("--wait --set clientTLS.extraNames={etcd.example.com}" + firstImage))
	r.check(1)
	r.equal("the CA", r.secret("rusd-server-tls", "ca.crt"), ca)
	if r.secret("rusd-server-tls", "tls.crt") == server {
		t.Fatal("the certificate lacks the new name")
	}
}
