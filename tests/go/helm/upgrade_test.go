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
	firstImage   = " --set image.repository=first,image.tag=1.0.0"
	secondImage  = " --set image.repository=second,image.tag=1.1.0"
	thirdImage   = " --set image.repository=third,image.tag=1.3.0"
	currentImage = " --set image.repository=rusd,image.tag="
)

// firstChart returns the directory of the chart 1.0.0, and provides its image.
func (r *release) firstChart() string {
	h.Need(buildFirstImage())(r)
	return r.chartOf("c6e45ee7")
}

// secondChart does the same for 1.1.0.
func (r *release) secondChart() string {
	h.Need(buildSecondImage())(r)
	return r.chartOf("5e9ac2b2")
}

// thirdChart does the same for 1.3.0.
func (r *release) thirdChart() string {
	h.Need(buildThirdImage())(r)
	return r.chartOf("da81d51c")
}

func (r *release) chartOf(commit string) string {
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
		old := r.firstChart() + " --wait --set global.defaultStorageClass=ignored " + secure + firstImage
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
		r.run("helm install rusd " + r.secondChart() + " --wait " + secure + secondImage)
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

func TestPinnedSecondImage(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "pinned-second")
	old := r.secondChart()
	r.run("helm install rusd " + old + secondImage)
	members, pods := r.check(3), r.addresses(0, 1, 2)
	r.run(r.deploy("--wait"))
	r.refuses(r.deploy("--set image.tag=mine"), "rusd-prepare")
	r.hasLogged("rusd-prepare-*", "unexpected argument '--template")
	r.equal("the pods", r.addresses(0, 1, 2), pods)
	for _, script := range []string{
		r.deploy("--wait" + currentImage),
		r.deploy("--wait --set image.repository=second,image.tag=mine,hooks.legacy=1.1.0"),
		// The released chart works with the current image.
		"helm upgrade rusd " + old + currentImage,
	} {
		r.runWithWrites(script)
		r.isReady(3)
		r.equal("the members", r.check(3), members)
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
