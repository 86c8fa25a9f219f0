package helm

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

const allValues = " --values tests/go/helm/testdata/all-values.yaml"

func TestManifestsAreValid(t *testing.T) {
	r := newRelease(t, "valid")
	// A workload that violates the security level only causes a warning.
	const validate = " | kubectl create --dry-run=server --validate=strict --warnings-as-errors -f -"
	// The API server does not know the kinds of cert-manager and of the Prometheus Operator.
	const builtIn = ` | awk 'BEGIN { RS = ORS = "\n---\n" } !/apiVersion: (cert-manager|monitoring)/'`
	r.run("helm lint --strict packaging/helm")
	r.run("helm lint --strict packaging/helm" + allValues)
	r.run("helm template " + strings.Repeat("x", 47) + " packaging/helm" + allValues + builtIn + validate)
	r.refuses("helm template rusd packaging/helm --set peerTLS.enabled=false,securityContext=null"+validate, "restricted")

	for values, reason := range map[string]string{
		"replicas=0":                                            "replicas",
		"replicaCount=5":                                        "replicaCount",
		"resources.limits.memory=null":                          "memory",
		"persistence.directory=../x":                            "directory",
		"backup.restoreIfEmpty=true":                            "set backup.url",
		"backup.url=file:///backup":                             "set backup.existingClaim",
		"clientTLS.clientCertAuth=true":                         "set clientTLS.enabled",
		"clientTLS.existingSecret=a,clientTLS.issuerRef.name=b": "set only one",
	} {
		r.refuses("helm template rusd packaging/helm --set peerTLS.enabled=false,"+values, reason)
	}
	r.equal("appVersion", r.run("sed -n 's/^appVersion: /rusdctl version: /p' packaging/helm/Chart.yaml"), r.run(h.RusdctlBin()+" version"))
}

func TestTheFlagsAndMetricsOfTheChartExist(t *testing.T) {
	r := newRelease(t, "names")
	rendered := r.run("helm template rusd packaging/helm" + allValues)
	for _, want := range []string{"retention=10000000\n", `{job="etcd/names/rusd",mode="enforce"}`, "secretName: rusd-server-tls\n"} {
		if !strings.Contains(rendered, want) {
			t.Errorf("the manifests lack %q", want)
		}
	}
	help := r.run(h.SubjectBin() + " --help")
	for _, flag := range regexp.MustCompile(`- "?(--[-a-z]+)`).FindAllStringSubmatch(rendered, -1) {
		if !regexp.MustCompile(flag[1] + `[^-a-z]`).MatchString(help) {
			t.Errorf("rusd has no flag %s", flag[1])
		}
	}
	// The store of the API server has a backup, but no peers.
	names := strings.Fields(r.run(`grep -oP '\w+(?={job)' packaging/helm/files/dashboard.json | grep -v _peer_`))
	r.await(func() error {
		_, metrics := get("127.0.0.1", 2379, "/metrics", timeout)
		for _, name := range names {
			if !regexp.MustCompile("\n" + name + "[ {]").MatchString(metrics) {
				return fmt.Errorf("rusd has no metric %s", name)
			}
		}
		return nil
	})
}
