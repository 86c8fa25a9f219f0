package helm

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

func TestResizeAndRollBack(t *testing.T) {
	r := newRelease(t, "resize")
	r.run(r.deploy("--set replicas=1 --wait"))
	r.check(1)
	first := r.member(0).IP
	for _, replicas := range h.Size([]int{3, 1}, []int{3, 5, 3, 1}) {
		r.run(r.deploy(fmt.Sprint("--wait --set replicas=", replicas)))
		r.check(replicas)
	}
	// The removed members return with their old volumes.
	r.run("helm rollback rusd 2 --wait")
	r.check(3)
	r.run("helm test rusd")
	r.run("helm rollback rusd 1 --wait")
	r.check(1)
	r.equal("the address of the first pod", r.member(0).IP, first)
}

func TestLostVolumeAndReinstall(t *testing.T) {
	r := newRelease(t, "volumes")
	r.run(r.deploy("--wait"))
	members, certificate := r.check(3), r.secret("rusd-peer-tls", "tls.crt")
	for i := range h.Size(1, 3) {
		r.runPrepared(h.Chapters("guides/replacing.md")["With Helm"]["With Helm"][0], fmt.Sprint("MEMBER=", i))
		old := members
		if members = r.check(3); members == old {
			t.Fatalf("the member %d has kept its ID:\n%s", i, members)
		}
	}
	r.refuses(r.deploy("--set peerTLS.enabled=false"), "keep peerTLS.enabled")
	r.refuses(r.deploy("--set persistence.directory=other"), `the members use "data"`)

	r.uninstall()
	r.run(r.deploy("--wait"))
	r.equal("the members", r.check(3), members)
	r.equal("the certificate", r.secret("rusd-peer-tls", "tls.crt"), certificate)
}

// Each hook meets a cluster with other settings than its own revision has.
func TestTurnOnAuthAndClientTLS(t *testing.T) {
	r := newRelease(t, "secure")
	before, after := h.Size(1, 3), h.Size(2, 5)
	r.run(r.deploy(fmt.Sprint("--wait --set auth.enabled=false,extraArgs={--bcrypt-cost=4},replicas=", before)))
	r.check(before)
	r.run(r.deploy(fmt.Sprint("--wait --set auth.enabled=true,clientTLS.enabled=true,clientTLS.clientCertAuth=true,replicas=", after)))
	r.logIn()
	r.check(after)
	_, err := output(r.member(0).command("etcdctl", "--dial-timeout=1m", "--command-timeout=1m", "get", "key1", "--consistency=s"))
	r.failsWith(err, "permission denied")
	_, err = output(r.member(0).command("rusdctl", "--dial-timeout=1m", "--cert=", "--key=", "usage"))
	r.failsWith(err, "certificate")
	r.run("helm test rusd")

	r.run("helm rollback rusd 1 --wait")
	r.check(before)
}

func TestTakeOverFromEtcd(t *testing.T) { takeOver(newRelease(t, "takeover"), false) }

func TestTakeOverFromEtcdWithAuth(t *testing.T) {
	onlyInLongForm(t)
	takeOver(newRelease(t, "takeover-auth"), true)
}

func takeOver(r *release, auth bool) {
	r.name = "etcd"
	r.run("sed s/NAMESPACE/" + r.namespace + "/g tests/go/helm/testdata/etcd.yaml | kubectl apply -f -")
	members := r.awaitEtcd()
	r.refuses(r.deploy("--set fullnameOverride=etcd,replicas=1"), "the pod etcd-1 exists")

	script := takeoverScript()
	if auth {
		r.login = []string{"--user=root:secret"}
		h.Need(output(r.member(0).command("rusdctl", "enable-auth", r.login[0])))(r)
		r.run("kubectl create secret generic old --from-literal password=secret")
		script += " --set auth.enabled=true,auth.existingSecret=old"
	}
	r.run(script)
	r.equal("the members", r.check(3), members)
	if !auth {
		r.isOpen()
	}
	r.run("helm test etcd")
	r.run(r.deploy("--wait --set replicas=1"))
	r.check(1)
}

// awaitEtcd waits until rusd can adopt a new cluster of etcd, and returns its member list.
func (r *release) awaitEtcd() string {
	r.Helper()
	members := r.check(3)
	// If a founder is late, etcd serves with the cluster version 3.0.0 for some seconds. rusd refuses that version.
	for i := range 3 {
		r.await(func() error {
			if _, body := get(r.member(i).IP, 2379, "/version", 20*time.Second); !settledVersion.MatchString(body) {
				return fmt.Errorf("etcd-%d has no cluster version: %s", i, body)
			}
			return nil
		})
	}
	// etcd restarts if its own name does not resolve in time.
	incidents.Delete(r.namespace)
	return members
}

var settledVersion = regexp.MustCompile(`"etcdcluster":"3\.[1-9]`)

func takeoverScript() string {
	const chapter = "Taking over from etcd"
	return "IMAGE=rusd TAG=test\n" + h.Chapters("guides/helm.md")[chapter][chapter][0]
}

func TestTakeOverAHelmReleaseAfterAMistake(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "mistake")
	r.name = "etcd"
	r.run(`mkdir -p ~/old/templates
		echo '{apiVersion: v2, name: etcd, version: 1.0.0}' >~/old/Chart.yaml
		sed s/NAMESPACE/mistake/g tests/go/helm/testdata/etcd.yaml >~/old/templates/etcd.yaml
		helm install etcd ~/old --server-side=false --set replicaCount=3`)
	members := r.awaitEtcd()

	r.refuses(takeoverScript()+" --wait=hookOnly --set persistence.directory=wrong,hooks.timeoutSeconds=10", "etcd-rollout")
	r.awaitWaiting(2)
	// After a failed upgrade, --reuse-values would take the values of the old chart.
	_, flags, _ := strings.Cut(takeoverScript(), "helm upgrade")
	correction := "IMAGE=rusd TAG=test; helm upgrade" + flags
	r.refuses(correction, "delete the ConfigMap etcd-members")
	r.run("kubectl delete configmap etcd-members; " + correction)
	r.equal("the members", r.check(3), members)
}

func TestRepairAClusterThatIsDown(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "repair")
	r.run(r.deploy("--wait"))
	members := r.check(3)
	for _, repair := range []string{r.deploy("--set-json extraArgs=[]"), "helm rollback rusd 1"} {
		r.run(r.deploy("--no-hooks --set extraArgs={--no-such-flag}"))
		r.recreate("pods --selector app.kubernetes.io/name=rusd")
		r.awaitPods(3, 0)
		r.refuses(r.deploy("--set replicas=1,hooks.timeoutSeconds=1"), "pre-upgrade hooks failed")
		r.awaitPods(3, 0)
		r.run(repair)
		incidents.Delete(r.namespace)
		r.equal("the members", r.check(3), members)
	}

	// Too few replicas on the kept volumes are no quorum.
	r.uninstall()
	r.refuses(r.deploy("--set replicas=1,hooks.timeoutSeconds=5"), "rusd-rollout")
	r.awaitWaiting(0)
	r.refuses("helm test rusd", "rusd-doctor")
	r.run(r.deploy("--wait --set replicas=3,hooks.timeoutSeconds=240"))
	r.equal("the members", r.check(3), members)
}

func TestRestoreAfterAllVolumesAreLost(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "restore")
	r.createArchive()
	r.run(r.deploy(secure + backup))
	r.logIn()
	r.check(3)
	r.awaitBackup()
	r.recreate("pvc/data-rusd-{0,1,2} pod/rusd-{0,1,2}")
	for i := range 3 {
		r.awaitWaiting(i)
	}
	if _, metrics := get(r.member(0).IP, 2381, "/metrics", timeout); !strings.Contains(metrics, "\nrusd_member_waiting 1\n") {
		t.Errorf("no metric shows that the member waits:\n%s", metrics)
	}
	r.run(r.deploy("--wait --set backup.restoreIfEmpty=true"))
	r.isReady(3)
	r.check(3)
}

func TestOwnSecretsAndRenewal(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "own")
	own := h.NewAuthority(t, "own").Issue(t, "server", func(c *h.Certificate) {
		c.DNSNames = []string{"rusd", "*.rusd-headless.own.svc.cluster.local"}
	})
	const password = `a:b "$(POD_NAME)"`
	data := object{"word": []byte(password)}
	for key, path := range map[string]string{"ca.crt": own.Root.CertFile, "tls.crt": own.CertFile, "tls.key": own.KeyFile} {
		data[key] = h.Need(os.ReadFile(path))(t)
	}
	h.Check(t, api("POST", core(r.namespace, "secrets", ""), object{"metadata": object{"name": "own"}, "data": data}, nil))
	r.run(r.deploy("--set clientTLS.enabled=true,clientTLS.existingSecret=own,auth.enabled=true,auth.existingSecret=own,auth.passwordKey=word"))
	r.login = []string{"--user=root:" + password}
	members, ca := r.check(3), r.secret("rusd-peer-tls", "ca.crt")

	r.run("kubectl delete secret rusd-peer-tls")
	r.run(r.deploy("--wait --set podAnnotations.restart=now"))
	r.equal("the CA", r.secret("rusd-peer-tls", "ca.crt"), ca)
	r.equal("the members", r.check(3), members)
	r.run("helm test rusd")
}
