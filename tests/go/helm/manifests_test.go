package helm

import (
	"fmt"
	"regexp"
	"slices"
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
		"maintenance.members={3}":                               "count from 0",
		"maintenance.voteFromCopy={true}":                       "voteFromCopy",
		"maintenance.forceNewCluster=true":                      "put all others",
		"hooks.legacy=1.0.0,maintenance.members={1}":            "unset hooks.legacy",
		"hooks.legacy=true,guardedRollout=true":                 "unset hooks.legacy",
		"image.tag=1.3.0":                                       "image.tag is 1.3.0, but this chart needs rusd 2.0.0",
		"image.tag=v1.0,hooks.legacy=true":                      "image.tag is v1.0, but this chart needs rusd 2.0.0",
		"backup.url=s3://a,extraArgs={--backup-url=s3://b}":     "backup.url and --backup-url in extraArgs",
		"backup.restoreIfEmpty=true":                            "set backup.url",
		"backup.url=file:///backup":                             "set backup.existingClaim",
		"clientTLS.clientCertAuth=true":                         "set clientTLS.enabled",
		"clientTLS.existingSecret=a,clientTLS.issuerRef.name=b": "set only one",
	} {
		r.refuses("helm template rusd packaging/helm --set peerTLS.enabled=false,"+values, reason)
	}
	r.equal("appVersion", r.run("sed -n 's/^appVersion: /rusdctl version: /p' packaging/helm/Chart.yaml"), r.run(h.RusdctlBin()+" version"))
}

func TestPeersOfThePolicyHaveOnlyKnownFields(t *testing.T) {
	r := newRelease(t, "peers")
	const valid = `[{"podSelector":{}},{"namespaceSelector":{"matchLabels":null},"podSelector":null,"ipBlock":null},
		{"namespaceSelector":{"matchLabels":{"a":"b"}},"podSelector":{"matchExpressions":[
			{"key":"a","operator":"Exists"},{"key":"b","operator":"In","values":["c"]}]}},
		{"ipBlock":{"cidr":"10.0.0.0/8","except":["10.1.0.0/16"]}}]`
	const invalid = `[{"inPeer":{}},{"podSelector":{"inPods":"a"}},{"namespaceSelector":{"inNamespaces":"a"}},
		{"podSelector":{"matchExpressions":[{"key":"a","operator":"Exists","inExpression":[]}]}},
		{"ipBlock":{"cidr":"10.0.0.0/8","inBlock":[]}}]`
	for _, list := range []string{"clients", "scrapers"} {
		render := "helm template rusd packaging/helm --show-only templates/networkpolicy.yaml --set-json networkPolicy." + list
		r.run(render + "='" + valid + "' | kubectl create --dry-run=server --validate=strict -f -")
		_, err := r.try(render + "='" + invalid + "'")
		for _, field := range []string{"inPeer", "inPods", "inNamespaces", "inExpression", "inBlock"} {
			r.failsWith(err, field)
		}
	}
}

func TestTheFlagsAndMetricsOfTheChartExist(t *testing.T) {
	r := newRelease(t, "names")
	rendered := r.run("helm template rusd packaging/helm" + allValues)
	for _, want := range []string{"retention=10000000\n", `{job="etcd/names/rusd",mode="enforce"}`, "secretName: rusd-server-tls\n",
		`"mirror.example.com/team/rusd:`, "@sha256:0123", `imagePullSecrets: [{"name":"mirror"},{"name":"registry"}]`,
		`storageClassName: "fast"`, "periodSeconds: 7\n", `"name":"beside"`, "name: first\n", `{"app":"web"}}}]`,
		"topologyKey: topology.kubernetes.io/zone\n", "sleep: {seconds: 5}\n", "trafficDistribution: PreferClose\n",
		`"--vote-from-copy=copy-1a2b3c4d,copy-00000001"`} {
		if !strings.Contains(rendered, want) {
			t.Errorf("the manifests lack %q", want)
		}
	}
	if _, claims, _ := strings.Cut(rendered, "volumeClaimTemplates:"); strings.Contains(strings.Split(claims, "---")[0], "owner") {
		t.Error("the claim template has a common label")
	}
	r.equal("the memory limits", r.run("helm template rusd packaging/helm --set extraArgs={--memory-limit=1GiB} | grep -c -e --memory-limit"), "1")
	r.equal("the symbolic links", r.run("find packaging/helm -type l"), "")
	const generated = "helm template rusd packaging/helm " + secure
	r.equal("a second rendering", r.run(generated), r.run(generated))
	help := r.run(h.SubjectBin() + " --help")
	for _, flag := range regexp.MustCompile(`- "?(--[-a-z]+)`).FindAllStringSubmatch(rendered, -1) {
		if !regexp.MustCompile(flag[1] + `[^-a-z]`).MatchString(help) {
			t.Errorf("rusd has no flag %s", flag[1])
		}
	}
	// The store of the API server has a backup, but no peers and no alarm.
	names := strings.Fields(r.run(`grep -oP '\w+(?={job)' packaging/helm/files/dashboard.json | grep -v -e _peer_ -e _alarms`))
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

func TestValuesSelectTheObjects(t *testing.T) {
	r := newRelease(t, "objects")
	marks := []string{"kind: NetworkPolicy", "--no-policy", "partition: 0", "OnDelete", "--evict", "kind: Role", "rusd-update-"}
	jobs := map[string]string{}
	for values, want := range map[string]string{
		"replicas=3":         "--no-policy,partition: 0,kind: Role,rusd-update-",
		"networkPolicy=null": "--no-policy,partition: 0,kind: Role,rusd-update-",
		"auth.enabled=true":  "--no-policy,partition: 0,kind: Role,rusd-update-",
		"networkPolicy.enabled=true,guardedRollout=true":                       "kind: NetworkPolicy,OnDelete,--evict,kind: Role,rusd-update-",
		"networkPolicy.enabled=false,maintenance.members={1}":                  "OnDelete,--evict,kind: Role,rusd-update-",
		"image.tag=1.1.0,hooks.legacy=false":                                   "--no-policy,partition: 0,kind: Role,rusd-update-",
		"image.tag=1.10.0":                                                     "--no-policy,partition: 0,kind: Role,rusd-update-",
		"hooks.legacy=1.0.0,networkPolicy.scrapers[0].ipBlock.cidr=10.0.0.0/8": "kind: NetworkPolicy,partition: 0",
	} {
		rendered := r.run("helm template rusd packaging/helm --set 'peerTLS.enabled=false," + values + "'")
		found := slices.DeleteFunc(slices.Clone(marks), func(mark string) bool { return !strings.Contains(rendered, mark) })
		r.equal(values, strings.Join(found, ","), want)
		if job := regexp.MustCompile(`rusd-update-\w+`).FindString(rendered); job != "" {
			r.equal("other values with the Job of "+values, jobs[job], "")
			jobs[job] = values
		}
	}
}

func TestMaintenanceAnswersProbesOverIPv4AndIPv6(t *testing.T) {
	r := newRelease(t, "probes")
	daemon(h.RusdctlBin(), "chart", "idle", "--pod=a", "--pods=a", "--port=4381", "--", "true")
	hosts := []string{"127.0.0.1"}
	if strings.Contains(r.run("ip address show lo"), "inet6") {
		hosts = append(hosts, "[::1]")
	}
	for _, host := range hosts {
		r.await(func() error {
			if status, reason := get(host, 4381, "/livez", timeout); status != 200 {
				return fmt.Errorf("%s: %d %s", host, status, reason)
			}
			return nil
		})
	}
}

func TestAlertRules(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "alerts")
	r.run("promtool test rules tests/go/helm/testdata/alerts.yaml")
	// The chart adds the job to each selector.
	rules := file(nil)
	r.run("helm template rusd packaging/helm --set monitoring.alerts.enabled=true,monitoring.serviceMonitor.enabled=true" +
		" --set monitoring.alerts.manualURL=https://manual.test/" +
		` --show-only templates/monitoring.yaml | sed -n '/^  groups:/,/^---/s/^  //p' >` + rules)
	count := r.run("grep -c alert: packaging/helm/files/alerts.yaml")
	r.equal("the links", r.run("grep -c 'runbook_url: https://manual.test/docs/' "+rules), count)
	if checked := r.run("promtool check rules " + rules); !strings.Contains(checked, " "+count+" rules found") {
		t.Fatalf("want %s rules, got %s", count, checked)
	}
}
