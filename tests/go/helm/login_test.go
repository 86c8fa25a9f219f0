package helm

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// loginFor returns the flags of etcdctl. Unless the test has set them, they have the password that the pod mounts.
func (r *release) loginFor(box sandbox) []string {
	at := slices.IndexFunc(box.Mounts, func(m mount) bool { return m.Target == "/etc/rusd/initial-root" })
	if r.login != nil || at < 0 {
		return r.login
	}
	return []string{"--user=root:" + string(h.Must(os.ReadFile(box.Mounts[at].Source+"/password")))}
}

func (r *release) anonymously(ordinal int, args ...string) (string, error) {
	return output(r.member(ordinal).command(append([]string{"etcdctl", "--dial-timeout=1m", "--command-timeout=1m"}, args...)...))
}

func (r *release) isClosed(replicas int) {
	r.Helper()
	for i := range replicas {
		_, err := r.anonymously(i, "get", "key1", "--consistency=s")
		r.failsWith(err, "user name is empty")
	}
}

func (r *release) isOpen() {
	r.Helper()
	r.equal("the users", r.query(0, "user", "list"), "")
	r.equal("a read without a login", h.Need(r.anonymously(0, "get", "key1", "--consistency=s"))(r), "key1\nvalue")
}

// runBesideAStranger tries to write to each pod without a login during the script. It returns the number of successes.
func (r *release) runBesideAStranger(script string) int {
	r.Helper()
	ctx, stop := context.WithCancel(r.Context())
	defer stop()
	done := make(chan int, 1)
	go func() {
		successes := 0
		for n := 0; ctx.Err() == nil; n++ {
			if box, ok := running.Load(core(r.namespace, "pods", fmt.Sprint("rusd-", n%3))); ok {
				if box.(sandbox).command("etcdctl", "--command-timeout=10s", "put", "stranger", "value").Run() == nil {
					successes++
				}
			}
			time.Sleep(tick)
		}
		done <- successes
	}()
	r.run(script)
	stop()
	return <-done
}

// followNotes runs the indented commands of the release's notes, and checks that they log in.
func (r *release) followNotes(password string) {
	r.Helper()
	commands := regexp.MustCompile(`(?m)^    kubectl .*`).FindAllString(r.run("helm get notes rusd"), -1)
	r.equal("the number of commands in the notes", fmt.Sprint(len(commands)), "2")
	r.equal("the password", r.run(commands[0]), password)
	// The substitute for kubectl exec takes no flags.
	asRoot := strings.Replace(commands[1], " --namespace "+r.namespace, "", 1)
	r.equal("the status", r.run(asRoot), "Authentication Status: true\nAuthRevision: 3")
	r.equal("the users", r.run(strings.Replace(asRoot, "auth status", "user list", 1)), "root")
}

func TestFirstInstallationRequiresALogin(t *testing.T) {
	r := newRelease(t, "login")
	r.equal("the writes without a login", fmt.Sprint(r.runBesideAStranger("helm install rusd packaging/helm --wait")), "0")
	r.check(3)
	r.isClosed(3)
	r.equal("the stranger's key", r.query(0, "get", "stranger"), "")
	r.followNotes(r.secret("rusd-root", "password"))
}

// Each rendering claims to be an installation.
func TestRenderingsKeepThePassword(t *testing.T) {
	r := newRelease(t, "rendered")
	apply := func(values string) {
		r.run("helm template rusd packaging/helm --skip-tests --set replicas=1" + values + " | kubectl apply -f -")
		h.Check(t, r.awaitJob("rusd-rollout"))
		r.run("kubectl delete job rusd-prepare rusd-rollout")
	}
	apply("")
	r.logIn()
	password := r.secret("rusd-root", "password")
	r.check(1)
	apply(",autoCompaction.retention=1h")
	r.check(1)
	r.isClosed(1)
	r.equal("the password", r.secret("rusd-root", "password"), password)
}

func TestStoreWithDataStaysOpen(t *testing.T) {
	r := newRelease(t, "open")
	r.run(r.deploy("--set replicas=1,auth.enabled=false"))
	r.check(1)
	r.run("helm upgrade rusd packaging/helm --set replicas=1")
	r.check(1)
	r.isOpen()
	r.hasLogged("rusd-0", "changes only a store that was never written")
}

// A release that is open and has data stays open when the default of auth.enabled applies again.
func TestUpgradeFromTheLastChart(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "last")
	r.run("helm install rusd " + r.chartOf(lastChart) + " --wait --set auth.enabled=false" + lastImage)
	members := r.check(3)
	const upgrade = "helm upgrade rusd packaging/helm"
	for _, script := range []string{upgrade + lastImage, upgrade + currentImage, "helm rollback rusd 1"} {
		r.runWithWrites(script + " --wait")
		r.equal("the members", r.check(3), members)
		r.isOpen()
	}
}

func TestRenderedUpgradeFromTheLastChart(t *testing.T) {
	onlyInLongForm(t)
	t.Parallel()
	for _, auth := range []string{"false", "true"} {
		t.Run(auth, func(t *testing.T) {
			r := newRelease(t, "last-"+auth)
			r.run("helm template rusd " + r.chartOf(lastChart) + lastImage + ",replicas=1,auth.enabled=" + auth + " --skip-tests | kubectl apply -f -")
			h.Check(t, r.awaitJob("rusd-rollout"))
			r.run("kubectl delete job rusd-prepare rusd-rollout")
			if auth == "true" {
				r.logIn()
			}
			r.check(1)
			r.sync("--set replicas=1")
			r.check(1)
			if auth == "true" {
				r.isClosed(1)
				r.equal("the login", r.login[0], "--user=root:"+r.secret("rusd-root", "password"))
			} else {
				r.isOpen()
			}
		})
	}
}

func TestRestoredSnapshotStaysOpen(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "restored-open")
	r.run(r.deploy("--set auth.enabled=false"))
	r.check(3)
	r.runbook("Save a snapshot", 0)
	r.uninstall()
	r.run("kubectl delete pvc data-rusd-{0,1,2}")
	r.runbook("Start from a snapshot file", 0)
	r.check(3)
	r.isOpen()
}

func TestSecretFromAFileWithResizeAndRestore(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "from-file")
	r.createArchive()
	r.run("kubectl create secret generic own --from-file root.txt=" + file([]byte("a:b c\r\n")))
	r.run(r.deploy("--set replicas=1,auth.existingSecret=own,auth.passwordKey=root.txt,backup.restoreIfEmpty=true" + backup))
	r.login = []string{"--user=root:a:b c"}
	r.check(1)
	r.followNotes("a:b c")
	r.awaitBackup()
	r.recreate("pvc/data-rusd-0 pod/rusd-0")
	r.check(1)
	r.run(r.deploy("--set replicas=3"))
	r.check(3)
	r.isClosed(3)
	r.run("helm test rusd")
}

// Helm generates this password itself.
func TestLegacyHooksKeepThePassword(t *testing.T) {
	onlyInLongForm(t)
	r := newRelease(t, "login-legacy")
	r.run(r.deploy("--wait --set replicas=1,hooks.legacy=1.0.0"))
	r.logIn()
	r.check(1)
	r.run(r.deploy("--wait --set replicas=3"))
	r.check(3)
	r.isClosed(3)
}

func TestValuesSelectTheLogin(t *testing.T) {
	r := newRelease(t, "login-values")
	marks := [][2]string{{"file", "RUSD_INITIAL_ROOT_PASSWORD_FILE"}, {"job", "enable-auth"}, {"rendered", "\n  password: "}}
	const certificates = "clientTLS.enabled=true,clientTLS.clientCertAuth=true"
	for values, want := range map[string]string{
		"replicas=3":                                 "file",
		"auth.enabled=null":                          "file",
		"auth.enabled=false":                         "",
		"auth.enabled=true":                          "file job",
		"clientTLS.enabled=true":                     "file",
		certificates:                                 "",
		certificates + ",auth.enabled=true":          "file job",
		"adoptEtcdData=true":                         "",
		"hooks.legacy=1.0.0":                         "",
		"hooks.legacy=1.0.0,auth.existingSecret=own": "file",
		"hooks.legacy=1.0.0,auth.enabled=true":       "file job rendered",
	} {
		rendered, found := r.run("helm template rusd packaging/helm --set "+values), []string{}
		for _, mark := range marks {
			if strings.Contains(rendered, mark[1]) {
				found = append(found, mark[0])
			}
		}
		r.equal(values, strings.Join(found, " "), want)
	}
	r.refuses("helm template rusd packaging/helm --set auth.enabled=yes", "auth")
	const install = "helm install rusd packaging/helm --dry-run=server --set "
	r.run(install + "hooks.legacy=1.0.0 | grep RUSD_INITIAL_ROOT_PASSWORD_FILE")
}
