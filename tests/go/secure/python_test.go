package secure

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// pythonClient takes a URL, a CA file, and optionally a certificate with its key.
const pythonClient = `
import ssl, sys, urllib.request
context = ssl.create_default_context(cafile=sys.argv[2])
assert context.verify_flags & ssl.VERIFY_X509_STRICT, "this Python is older than 3.13"
if sys.argv[3:]:
    context.load_cert_chain(*sys.argv[3:])
print(urllib.request.urlopen(sys.argv[1] + "/version", context=context).read())
`

// startIn starts a member in a directory with its certificates, and returns its client URL.
func startIn(t *testing.T, dir string, flags ...string) string {
	address := "https://" + freeAddr()
	cmd := exec.Command(h.SubjectBin(), append(flags, "--dev", "--listen-client-urls="+address)...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(h.CleanEnv(), "TMPDIR="+dir), t.Output()
	stdout := h.Need(cmd.StdoutPipe())(t)
	h.Check(t, cmd.Start())
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	h.Need(fmt.Fscanln(stdout, &address))(t)
	return address
}

func startMutual(t *testing.T, dir, name string) string {
	return startIn(t, dir, "--cert-file="+name+".crt", "--key-file="+name+".key", "--trusted-ca-file=ca.crt", "--client-cert-auth")
}

func python(t *testing.T, dir, want string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "python3", append([]string{"-c", pythonClient}, args...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "no_proxy=*")
	if output, err := cmd.CombinedOutput(); !strings.Contains(string(output), want) {
		t.Errorf("%v: %v, and the output lacks %q:\n%s", args, err, want, output)
	}
}

func TestPythonAcceptsTheCertificatesOfTheManual(t *testing.T) {
	rusd(t)
	first, rotation := h.Chapters("guides/bootstrap.md")["Steps"], h.Chapters("guides/rotating-the-ca.md")["Steps"]
	member := "NAME=member HOST=127.0.0.1\n" + first["Issue a member certificate"][0]
	bootstrap := first["Create the CA"][0] + "\n" + member
	guide := strings.TrimPrefix(strings.Split(string(h.Must(os.ReadFile(h.Root()+"/docs/guides/tls.md"))), "```")[1], "sh")
	for _, c := range []struct {
		steps  []string
		client string
		// bundles are the files by which the client trusts the member.
		bundles []string
	}{
		{[]string{guide}, "alice", []string{"ca.crt"}},
		{[]string{bootstrap}, "root", []string{"ca.crt"}},
		{
			[]string{bootstrap, rotation["Create the new CA"][0], rotation["Replace the clients' certificates"][0], member},
			"root", []string{"ca.crt", "new-ca.crt"},
		},
	} {
		dir := t.TempDir()
		shell(t, dir, strings.Join(c.steps, "\n"))
		address := startMutual(t, dir, "member")
		for _, bundle := range c.bundles {
			python(t, dir, "etcdserver", address, bundle, c.client+".crt", c.client+".key")
		}
	}

	const mending = "A CA that Python rejects"
	dir := t.TempDir()
	shell(t, dir, strings.Replace(bootstrap, "-addext keyUsage=critical,keyCertSign,cRLSign", "", 1))
	address := startMutual(t, dir, "member")
	python(t, dir, "CA cert does not include key usage extension", address, "ca.crt", "root.crt", "root.key")
	shell(t, dir, h.Chapters("guides/tls.md")[mending][mending][0])
	python(t, dir, "etcdserver", address, "mended-ca.crt", "root.crt", "root.key")
}

func TestPythonAcceptsAnAutomaticCertificate(t *testing.T) {
	rusd(t)
	dir := t.TempDir()
	address := startIn(t, dir, "--auto-tls")
	python(t, dir, "etcdserver", address, strings.TrimSpace(shell(t, dir, "ls rusd-dev-*/data/fixtures/client/cert.pem")))
}

// secret is the part of a Kubernetes Secret that the chart's hook reads.
type secret struct {
	Metadata map[string]any    `json:"metadata"`
	Data     map[string][]byte `json:"data"`
}

// serveSecrets stands in for an API server that has only Secrets. It mounts a service account, and returns the
// variables of a pod.
func serveSecrets(t *testing.T, secrets *sync.Map) []string {
	api := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		found, exists := secrets.Load(filepath.Base(r.URL.Path))
		switch {
		case r.Method == http.MethodPost:
			var created secret
			if err := json.NewDecoder(r.Body).Decode(&created); err != nil {
				t.Error(err)
			}
			secrets.Store(created.Metadata["name"], created)
		case !exists && filepath.Base(r.URL.Path) != "jobs":
			w.WriteHeader(http.StatusNotFound)
		}
		_ = json.NewEncoder(w).Encode(found)
	}))
	t.Cleanup(api.Close)
	const account = "/var/run/secrets/kubernetes.io/serviceaccount"
	h.Check(t, syscall.Mount("none", "/var/run", "tmpfs", 0, ""))
	h.Check(t, os.MkdirAll(account, 0o700))
	for name, content := range map[string][]byte{
		"token": []byte("token"), "namespace": []byte("default"), "ca.crt": h.PEM("CERTIFICATE", api.Certificate().Raw),
	} {
		h.Check(t, os.WriteFile(account+"/"+name, content, 0o600))
	}
	address := h.Must(url.Parse(api.URL))
	return []string{"KUBERNETES_SERVICE_HOST=" + address.Hostname(), "KUBERNETES_SERVICE_PORT=" + address.Port()}
}

// The hook also issues certificates with a CA that the chart 1.0.0 has made in Go.
func TestPythonAcceptsTheCertificatesOfTheChart(t *testing.T) {
	if h.SelfCheck() {
		t.Skip("etcd has no chart")
	}
	namespace.Run(t, 0, func(t *testing.T) {
		var secrets sync.Map
		pod := serveSecrets(t, &secrets)
		old := h.SelfSigned(t, "old", h.AsAuthority, func(c *h.Certificate) { c.Subject.Organization = nil })
		secrets.Store("old", secret{Data: map[string][]byte{
			"tls.crt": h.Must(os.ReadFile(old.CertFile)), "tls.key": h.Must(os.ReadFile(old.KeyFile)),
		}})
		for _, ca := range []string{"new", "old"} {
			wanted := fmt.Sprintf(`{"authorities": [{"secret": %q, "certificates": [
				{"secret": "%[1]s-leaf", "commonName": "leaf", "names": [], "addresses": ["127.0.0.1"]}]}]}`, ca)
			hook := exec.CommandContext(t.Context(), h.RusdctlBin(), "chart", "prepare", "rusd", "--replicas=1", "--peer=p",
				"--directory=d", "--template=t", "--job=j", "--timeout=1m", "--secrets="+wanted)
			hook.Env, hook.Stderr = pod, t.Output()
			h.Check(t, hook.Run())
			leaf, _ := secrets.Load(ca + "-leaf")
			dir := t.TempDir()
			for name, content := range leaf.(secret).Data {
				h.Check(t, os.WriteFile(dir+"/"+name, content, 0o600))
			}
			python(t, dir, "etcdserver", startMutual(t, dir, "tls"), "ca.crt", "tls.crt", "tls.key")
		}
	})
}
