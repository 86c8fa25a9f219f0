package helm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

const (
	secure = "--set auth.enabled=true,clientTLS.enabled=true,clientTLS.clientCertAuth=true,extraArgs={--bcrypt-cost=4}"
	backup = " --set backup.url=file:///backup,backup.existingClaim=archive,backup.interval=100ms,autoCompaction.retention=1h"
)

func (r *release) logIn() { r.login = []string{"--user=root:" + r.secret("rusd-root", "password")} }

// runbook runs one block of the chart's README, in a directory that the test's blocks share.
func (r *release) runbook(heading string, block int, variables ...string) {
	r.Helper()
	r.runPrepared(chartRunbooks()[heading][block], variables...)
}

func chartRunbooks() h.Chapter { return h.Chapters("../packaging/helm/README.md")["Runbooks"] }

// runPrepared runs commands that use the functions of the chart's README.
func (r *release) runPrepared(commands string, variables ...string) {
	r.Helper()
	place := fmt.Sprintf("CHART=$PWD/packaging/helm; cd %q; %s\n", directory("files", r.namespace), strings.Join(variables, " "))
	r.run(place + chartRunbooks()["Prepare the shell"][0] + "\n" + commands)
}

func (r *release) createArchive() {
	claim := object{"accessModes": []string{"ReadWriteMany"}, "resources": object{"requests": object{"storage": "1Gi"}}}
	h.Check(r, api("POST", core(r.namespace, "persistentvolumeclaims", ""), object{"metadata": object{"name": "archive"}, "spec": claim}, nil))
}

// awaitBackup waits until the archive has the last key.
func (r *release) awaitBackup() {
	r.Helper()
	r.await(func() error {
		text, err := output(r.member(0).command("rusdutl", "backup", "get", "file:///backup", fmt.Sprint("key", r.written)))
		if !strings.Contains(text, "value") {
			return fmt.Errorf("the key is not in the backup: %v", err)
		}
		return err
	})
}

func TestRunbooksWithSnapshots(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "snapshots")
	r.run(r.deploy(secure))
	r.logIn()
	members, first := r.check(3), r.member(0).IP
	r.runbook("Export a stopped member's data", 0)
	r.equal("the members", r.check(3), members)
	r.equal("the address of the first pod", r.member(0).IP, first)
	exported := r.run(h.RusdutlBin() + " snapshot status -w json ~/files/snapshots/export.db")
	if !strings.Contains(exported, `"totalKey":1,`) {
		t.Fatalf("the export lacks the key: %s", exported)
	}

	r.runbook("Save a snapshot", 0)
	r.query(0, "put", "key-later", "value")
	r.runbook("Empty the volumes", 0)
	r.runbook("Start from a snapshot file", 0)
	r.check(3)

	// A new release has neither the volumes nor the CAs.
	r.uninstall()
	r.run("kubectl delete pvc data-rusd-{0,1,2}; kubectl delete secret rusd-{peer,client}-{ca,tls} rusd-server-tls")
	r.run(r.deploy(secure + " --set 'auth.existingSecret=rusd-root,maintenance.members={0,1,2}'"))
	r.runbook("Start from a snapshot file", 0)
	r.written--
	r.check(3)
}

func TestRunbookRestoreToATime(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "time")
	r.createArchive()
	r.run(r.deploy(secure + backup))
	r.logIn()
	r.check(3)
	r.awaitBackup()
	// A restore to a time is exact to 2 s.
	time.Sleep(2 * time.Second)
	variables := "URL=file:///backup TIME=" + time.Now().UTC().Format(time.RFC3339Nano)
	time.Sleep(2 * time.Second)
	r.check(3)
	r.awaitBackup()

	r.runbook("Restore to a time", 0, variables)
	r.runbook("Empty the volumes", 0)
	r.runbook("Restore to a time", 1, variables)
	r.equal("the keys", r.query(0, "get", "--prefix", "key", "--keys-only"), "key1")
	r.written--
	r.check(3)
}

func TestRunbookLostQuorum(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "quorum")
	r.run(r.deploy(secure))
	r.logIn()
	r.check(3)
	r.recreate("pvc/data-rusd-{1,2} pod/rusd-{1,2}")
	r.awaitPods(3, 0)
	r.runbook("Recover from a lost quorum", 0)
	r.runbook("Recover from a lost quorum", 1)
	r.check(3)
	r.run("helm test rusd")
}

func TestRunbooksEnlargeAndRestart(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "enlarge")
	class := object{"metadata": object{"name": "growing"}, "provisioner": "none", "allowVolumeExpansion": true}
	h.Check(t, api("POST", "/apis/storage.k8s.io/v1/storageclasses", class, nil))
	r.run(r.deploy(secure + " --set global.defaultStorageClass=growing"))
	r.logIn()
	members, first := r.check(3), r.member(0).IP
	// Only a bound claim can grow.
	r.run(`kubectl patch pvc data-rusd-{0,1,2} --subresource status --patch '{"status": {"phase": "Bound"}}'`)
	r.runbook("Enlarge the volumes", 0)
	sizes := r.run("kubectl get pvc,statefulset -o jsonpath='{..requests.storage}'")
	r.equal("the sizes", sizes, "16Gi 16Gi 16Gi 16Gi")
	r.equal("the address of the first pod", r.member(0).IP, first)

	for block := range 2 {
		r.runbook("Restart the members", block)
		r.isReady(3)
		if r.member(0).IP == first {
			t.Fatal("the first pod was not replaced")
		}
		first = r.member(0).IP
	}
	r.equal("the members", r.check(3), members)
}
