package helm

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

const (
	lastVersion  = "2.0.0"
	lastImage    = " --set image.repository=last,image.tag=" + lastVersion
	currentImage = " --set image.repository=rusd,image.tag="
)

// The commits of the charts 1.0.0 and 1.1.0, and of the last release. The objects that the first two have installed
// outlive every upgrade, so the tests still install them, with the image of the last release.
const firstChart, secondChart, lastChart = "c6e45ee7", "5e9ac2b2", "3063e35e"

// chartOf returns the directory of a released chart, and provides the image of the last release.
func (r *release) chartOf(commit string) string {
	h.Need(buildLastImage())(r)
	dir := r.TempDir()
	r.run("git archive " + commit + " packaging/helm packaging/prometheus | tar -x -C " + dir)
	return dir + "/packaging/helm"
}

func withEachHelm(t *testing.T, namespace string, test func(r *release)) {
	onlyInLongForm(t)
	t.Parallel()
	for _, helm := range []string{"helm", "helm3"} {
		t.Run(helm, func(t *testing.T) {
			r := newRelease(t, namespace+"-"+helm)
			r.helm = helm
			test(r)
		})
	}
}

// runWithWrites writes to three members in turn during the script. Then each must have every acknowledged key.
func (r *release) runWithWrites(script string) {
	r.Helper()
	ctx, stop := context.WithCancel(r.Context())
	done := make(chan []string, 1)
	go func() {
		var keys []string
		for n := 0; ctx.Err() == nil; n++ {
			key := fmt.Sprint("during", time.Now().UnixNano())
			if box, ok := running.Load(core(r.namespace, "pods", fmt.Sprint("rusd-", n%3))); ok {
				if box.(sandbox).command(append([]string{"etcdctl", "put", key, "value"}, r.loginFor(box.(sandbox))...)...).Run() == nil {
					keys = append(keys, key)
				}
			}
			time.Sleep(tick)
		}
		done <- keys
	}()
	r.run(script)
	stop()
	acknowledged := <-done
	r.Log(len(acknowledged), "writes were acknowledged")
	r.awaitPods(3, 3)
	for i := range 3 {
		keys := strings.Fields(r.query(i, "get", "--prefix", "during", "--keys-only"))
		if len(acknowledged) == 0 || slices.ContainsFunc(acknowledged, func(key string) bool { return !slices.Contains(keys, key) }) {
			r.Fatalf("the member %d has %v, and acknowledged were %v", i, keys, acknowledged)
		}
	}
}

func TestUpgradeFromTheFirstChart(t *testing.T) {
	withEachHelm(t, "first", func(r *release) {
		old := r.chartOf(firstChart) + " --wait --set global.defaultStorageClass=ignored " + secure + lastImage
		r.run("helm install rusd " + old)
		r.logIn()
		const fixed = `kubectl get statefulset rusd -o jsonpath='{.spec.selector}{.spec.volumeClaimTemplates}'
				kubectl get secret rusd-{root,peer-ca,peer-tls,client-ca,client-tls} -o jsonpath='{.items[*].data}'`
		members, before, server := r.check(3), r.run(fixed), r.secret("rusd-server-tls", "tls.crt")

		r.run(ownPolicy)
		// The new name needs a certificate from the CA that Helm has generated.
		r.runWithWrites(r.deploy("--wait --set clientTLS.extraNames={etcd.example.com}" + currentImage))
		r.isReady(3)
		r.equal("the members", r.check(3), members)
		r.equal("what must not change", r.run(fixed), before)
		if r.secret("rusd-server-tls", "tls.crt") == server {
			r.Fatal("the certificate lacks the new name")
		}
		r.equal("the policies' rules", r.run("kubectl get networkpolicies -o jsonpath='{..ingress}'"), "")
		r.run("kubectl delete secret rusd-server-tls")
		r.run("helm test rusd")
		r.run(r.deploy("--wait --set replicas=1"))
		r.check(1)
		r.run("helm rollback rusd 2 --wait")
		r.check(3)
		r.runWithWrites("helm rollback rusd 1 --wait")
		r.check(3)
		r.equal("what must not change", r.run(fixed), before)
		r.equal("the certificate", r.secret("rusd-server-tls", "tls.crt"), server)

		r.run("kubectl delete secret rusd-peer-ca")
		r.refuses(r.deploy(currentImage), "restore the CA")
	})
}

func TestUpgradeFromTheSecondChart(t *testing.T) {
	withEachHelm(t, "second", func(r *release) {
		r.run("helm install rusd " + r.chartOf(secondChart) + " --wait " + secure + lastImage)
		r.logIn()
		const fixed = `kubectl get networkpolicy rusd -o jsonpath='{.spec}'
			kubectl get secret rusd-{root,peer-ca,peer-tls,client-ca,client-tls,server-tls} -o jsonpath='{.items[*].data}'`
		members, before := r.check(3), r.run(fixed)
		for _, script := range []string{"helm upgrade rusd packaging/helm --wait " + secure, "helm rollback rusd 1 --wait"} {
			r.runWithWrites(script)
			r.isReady(3)
			r.equal("the members", r.check(3), members)
			r.equal("what must not change", r.run(fixed), before)
		}
	})
}

// The release has TLS, a login and a backup. The commands are those of docs/guides/helm.md.
func TestUpgradeByTheManual(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "manual")
	r.createArchive()
	r.run("helm install rusd " + r.chartOf(lastChart) + " --wait " + secure + backup + lastImage)
	r.logIn()
	members := r.check(3)
	r.awaitBackup()

	steps := h.Chapters("guides/helm.md")["Upgrades"]["Upgrades"]
	place := fmt.Sprintf("cd %q; ln -sfn $OLDPWD/packaging .\n", directory("files", r.namespace))
	r.runbook("Save a snapshot", 0)
	r.run(place + steps[0] + "\nsed -i 's/repository: last/repository: rusd/; s/tag: .*/tag: \"new\"/' mine.yaml")
	for _, step := range []struct {
		script string
		isOld  bool
	}{{place + steps[1], false}, {"helm rollback rusd 1 --wait", true}} {
		r.runWithWrites(step.script)
		r.equal("the members", r.check(3), members)
		for i := range 3 {
			version := h.Need(output(r.member(i).command("rusd", "--version")))(r)
			if strings.Contains(version, lastVersion) != step.isOld {
				t.Fatalf("the member %d runs %s after %s", i, version, step.script)
			}
		}
		r.equal("the users", r.query(0, "user", "list"), "root")
		r.awaitBackup()
	}
}

// Helm must issue a certificate with the CA of the hook.
func TestReturnToTheHooksWithoutARole(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "return")
	r.run(r.deploy("--wait --set replicas=1,hooks.legacy=true"))
	r.check(1)
	// Client TLS begins under the other hooks, so a hook creates its CA.
	r.run(r.deploy("--wait --set hooks.legacy=auto " + secure))
	r.logIn()
	r.check(1)
	ca, server := r.secret("rusd-client-ca", "tls.crt"), r.secret("rusd-server-tls", "tls.crt")
	r.run(r.deploy("--wait --set clientTLS.extraNames={etcd.example.com},hooks.legacy=true"))
	r.check(1)
	r.equal("the CA", r.secret("rusd-server-tls", "ca.crt"), ca)
	if r.secret("rusd-server-tls", "tls.crt") == server {
		t.Fatal("the certificate lacks the new name")
	}
	r.run("helm test rusd")
}

func TestAnInstalledImageBefore200IsRefused(t *testing.T) {
	r := newRelease(t, "installed")
	const render = "helm template rusd packaging/helm --set peerTLS.enabled=false"
	r.run(render + `,hooks.legacy=false,image.tag=1.3.0 --show-only templates/statefulset.yaml |
		sed 's/^  replicas: .*/  replicas: 0/' | kubectl create -f -`)
	const again = " --dry-run=server --take-ownership"
	r.refuses(render+again, "the installed image is 1.3.0, but this chart needs rusd 2.0.0 or later: upgrade to the chart")
	r.run(render + ",hooks.legacy=false" + again)
	r.run("kubectl set image statefulset/rusd rusd=registry:1.3/rusd:2.0.0")
	r.run(render + again)
}
