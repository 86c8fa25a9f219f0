package helm

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

func (r *release) sync(values string) {
	r.Helper()
	h.Check(r, r.trySync(values))
}

// awaitJob returns an error if the Job fails.
func (r *release) awaitJob(name string) (failure error) {
	r.Helper()
	r.await(func() error {
		var job struct {
			Status struct{ Succeeded, Failed int }
		}
		err := api("GET", "/apis/batch/v1/namespaces/"+r.namespace+"/jobs/"+name, nil, &job)
		if job.Status.Failed > 0 {
			failure = fmt.Errorf("the Job %s has failed", name)
		} else if job.Status.Succeeded == 0 {
			return fmt.Errorf("the Job %s has not ended: %v", name, err)
		}
		return nil
	})
	return failure
}

// trySync applies a rendering in the phases of Argo CD. It renders without a cluster and always as an installation. Helm's
// hooks before an installation or upgrade are the phase PreSync, in the order of their weights. Other hooks are left
// out, unless they have Argo CD's own annotation.
func (r *release) trySync(values string) error {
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
	for i, phase := range [][2][]string{{accounts, preSync}, {objects, hooks}} {
		job := manifest(phase[1]...)
		r.run("kubectl apply -f " + manifest(phase[0]...) + " -f " + job)
		err := r.awaitJob([]string{"rusd-prepare", "rusd-rollout"}[i])
		r.run("kubectl delete -f " + job)
		if err != nil {
			return err
		}
	}
	r.run("kubectl delete -f " + manifest(accounts...))
	return nil
}

func TestGitOps(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "gitops")
	const secrets = "kubectl get secrets -o jsonpath='{.items[*].data}'"
	r.sync(secure)
	r.logIn()
	members, before, first := r.check(3), r.run(secrets), r.member(0).IP
	const jobs = "kubectl get jobs -l rusd/update=rusd -o jsonpath='{.items[*].metadata.uid}'"
	job := r.run(jobs)
	r.sync(secure)
	if strings.Contains(r.run(jobs), job) {
		t.Fatal("a sync of the same values has not run the Job again")
	}
	r.equal("the members", r.check(3), members)
	for _, replicas := range []int{1, 3} {
		r.sync(secure + " --set replicas=" + strconv.Itoa(replicas))
		r.check(replicas)
	}
	r.equal("the address of the first pod", r.member(0).IP, first)
	// The chart 1.0.0 has left its Secrets unmarked.
	r.run("kubectl annotate secret rusd-root argocd.argoproj.io/sync-options-")
	r.sync(secure + " --set autoCompaction.retention=1h")
	r.check(3)
	r.equal("Argo CD's options", r.run(`kubectl get secret rusd-root -o jsonpath='{.metadata.annotations.argocd\.argoproj\.io/sync-options}'`), "Prune=false")
	r.equal("the number of Jobs", r.run(jobs+" | wc -w"), "1")
	r.equal("the Secrets", r.run(secrets), before)
}

func TestGitOpsRefusesHarmfulCommits(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "harmful")
	r.sync("--set networkPolicy.enabled=true")
	members, certificate := r.check(3), r.secret("rusd-peer-tls", "tls.crt")
	refuses := func(values, reason string) {
		r.failsWith(r.trySync(values), "rusd-prepare")
		r.hasLogged("rusd-prepare-*", reason)
	}
	refuses("", "set it to true to keep the policy")
	r.run("kubectl delete networkpolicy rusd; " + ownPolicy)
	refuses("--set headlessServiceName=other", "keep peerTLS.enabled, headlessServiceName")
	refuses("--set persistence.directory=other", "keep persistence.directory")
	refuses("--set 'maintenance.members={1,2},maintenance.forceNewCluster=true'", "members of rusd are ready")
	r.run("kubectl delete secret rusd-peer-ca")
	refuses("", "restore the CA")
	r.sync("--set peerTLS.existingSecret=rusd-peer-tls")
	r.equal("the certificate", r.secret("rusd-peer-tls", "tls.crt"), certificate)
	r.equal("the members", r.check(3), members)
	r.equal("the generation", r.run("kubectl get statefulset rusd -o jsonpath='{.metadata.generation}'"), "1")

	block, _ := pem.Decode([]byte(certificate))
	if start := h.Need(x509.ParseCertificate(block.Bytes))(t).NotBefore; time.Since(start) < 30*24*time.Hour {
		t.Errorf("a node with a slow clock rejects a certificate from %v", start)
	}
}

func TestPlainApply(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "apply")
	apply := func(values string) {
		r.run("helm template rusd packaging/helm --skip-tests " + secure + values + " | kubectl apply -f -")
		h.Check(t, r.awaitJob("rusd-rollout"))
	}
	apply("")
	r.logIn()
	members, first := r.check(3), r.member(0).IP
	apply("")
	r.equal("the address of the first pod", r.member(0).IP, first)
	r.run("kubectl delete job rusd-prepare rusd-rollout")
	apply(" --set autoCompaction.retention=1h")
	r.equal("the members", r.check(3), members)
}
