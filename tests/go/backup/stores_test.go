package backup

import (
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
)

const ignoresConditions = "the store ignores conditional writes"

var (
	azureKey  = base64.StdEncoding.EncodeToString([]byte(secretKey))
	googleKey = h.Must(rsa.GenerateKey(rand.Reader, 2048))
)

// With these credentials and an endpoint in each URL, no program asks a metadata service or a cloud.
func init() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AZURE_") || strings.HasPrefix(name, "GOOGLE_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AZURE_STORAGE_CONNECTION_STRING", "AccountName=account;AccountKey="+azureKey)
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: h.Must(x509.MarshalPKCS8PrivateKey(googleKey))})
	account := map[string]string{"private_key": string(key), "private_key_id": "1", "client_email": "rusd@example.org"}
	os.Setenv("GOOGLE_SERVICE_ACCOUNT_KEY", string(h.Must(json.Marshal(account))))
}

// googleBucket verifies the token that the service account has signed.
func googleBucket() *bucket {
	return &bucket{condition: "x-goog-if-generation-match", intercept: func(w http.ResponseWriter, r *http.Request) bool {
		parts := strings.Split(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")+"..", ".")
		signature, _ := base64.RawURLEncoding.DecodeString(parts[2])
		sum := sha256.Sum256([]byte(parts[0] + "." + parts[1]))
		return rsa.VerifyPKCS1v15(&googleKey.PublicKey, crypto.SHA256, sum[:], signature) != nil && storeError(w, http.StatusUnauthorized, "AuthenticationRequired")
	}}
}

// startAzurite returns the URL of an archive in the emulator, which verifies signatures and checksums.
func startAzurite(t *testing.T) string {
	bin := filepath.Join(h.Root(), "target/azurite/node_modules/.bin/azurite-blob")
	if _, err := os.Stat(bin); err != nil {
		t.Fatal("Azurite is not installed: run `scripts/tools.sh azurite`")
	}
	dir, port := t.TempDir(), fmt.Sprint(h.Need(h.FreePorts(1))(t)[0])
	cmd := exec.Command(bin, "--disableTelemetry", "--silent", "--inMemoryPersistence", "--blobHost", "127.0.0.1", "--blobPort", port)
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Env = []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH"), "AZURITE_ACCOUNTS=account:" + azureKey, "APPLICATION_INSIGHTS_NO_STATSBEAT=true"}
	h.Check(t, cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	endpoint := "http://127.0.0.1:" + port + "/account"
	h.Check(t, h.Until(2*h.Patience, func() error {
		date, mac := time.Now().UTC().Format(http.TimeFormat), hmac.New(sha256.New, []byte(secretKey))
		io.WriteString(mac, "PUT"+strings.Repeat("\n", 12)+"x-ms-date:"+date+"\n/account/account/container\nrestype:container")
		request := h.Must(http.NewRequest(http.MethodPut, endpoint+"/container?restype=container", nil))
		request.Header.Set("x-ms-date", date)
		request.Header.Set("Authorization", "SharedKey account:"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		response, err := http.DefaultClient.Do(request)
		if err == nil {
			response.Body.Close()
			equal(t, "the creation of the container", response.StatusCode, http.StatusCreated)
		}
		return err
	}))
	return "az://container/some/prefix?endpoint=" + endpoint
}

func (m member) hasLogged(text string) bool { return strings.Contains(m.LogTail(10_000), text) }

// writeUntil keeps the uploader busy until something has happened.
func (m member) writeUntil(t *testing.T, what string, hasHappened func() bool) {
	t.Helper()
	h.Check(t, h.Until(2*h.Patience, func() error {
		if h.Need(m.Client.Put(m.Ctx, "/tick", ""))(t); hasHappened() {
			return nil
		}
		time.Sleep(200 * time.Millisecond)
		return fmt.Errorf("waiting for %s\n%s", what, m.LogTail(8))
	}))
}

// putRandom writes values of 1 MiB that cannot be compressed.
func (m member) putRandom(t *testing.T, count int) (revision int64) {
	t.Helper()
	value := make([]byte, 1<<20)
	for i := range count {
		rand.Read(value)
		revision = h.Need(m.Client.Put(m.Ctx, fmt.Sprint("/random/", i), string(value)))(t).Header.Revision
	}
	return revision
}

func (m member) mustRun(t *testing.T, args ...string) string {
	t.Helper()
	status, out := m.rusdctl(t, "", args...)
	equal(t, out, status, 0)
	return out
}

func oldestRevision(t *testing.T, url string) int64 {
	t.Helper()
	var listed listing
	h.Check(t, json.Unmarshal([]byte(run(t, rusd.tool, "backup", "list", url, "-wjson")), &listed))
	if len(listed.Windows) == 0 {
		return 0
	}
	return listed.Windows[0].From.Revision
}

func TestEachCloudTakesExpiresAndRestoresABackup(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) string{
		"azure":              startAzurite,
		"google":             func(t *testing.T) string { return googleBucket().serve(t, "gs") },
		"without-conditions": func(t *testing.T) string { return new(bucket).serve(t, "s3") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := start(t)
			m := rusd.start(t, t.TempDir(), "--backup-interval=100ms", "--backup-retention=2s", "--backup-url="+url)
			first := m.awaitArchived(t, url).Windows[0].To.Revision
			m.writeUntil(t, "the first point to expire", func() bool { return oldestRevision(t, url) > first })
			// This base snapshot needs a multipart upload.
			m.putRandom(t, 9)
			m.mustRun(t, "backup", "now")
			m.WriteHistory(t)
			m.awaitArchived(t, url)
			want := m.State(t)
			equal(t, m.LogTail(30), m.hasLogged("continuous backup failed"), false)
			equal(t, "the warning", m.hasLogged(ignoresConditions), name == "without-conditions")
			m.Kill()
			dir := t.TempDir()
			run(t, rusd.tool, "backup", "restore", url, keepHistory, "--data-dir", dir+"/data")
			equal(t, "the restored state", rusd.start(t, dir).State(t), want)
		})
	}
}

func TestAStoreThatLacksAFeatureIsRefusedByItsName(t *testing.T) {
	t.Parallel()
	for feature, intercept := range map[string]func(http.ResponseWriter, *http.Request) bool{
		"conditional writes (If-None-Match)": func(w http.ResponseWriter, r *http.Request) bool {
			return r.Header.Get("If-None-Match") != "" && storeError(w, http.StatusNotImplemented, "NotImplemented")
		},
		"consistent reads": func(w http.ResponseWriter, r *http.Request) bool {
			return r.Method == http.MethodGet && r.URL.RawQuery == "" && storeError(w, http.StatusNotFound, "NoSuchKey")
		},
		"consistent listings": func(w http.ResponseWriter, r *http.Request) bool {
			return r.URL.Query().Has("list-type") && h.Must(io.WriteString(w, "<ListBucketResult></ListBucketResult>")) > 0
		},
		"listings that start after a name": func(w http.ResponseWriter, r *http.Request) bool {
			return r.URL.Query().Has("start-after") && h.Must(io.WriteString(w, "<ListBucketResult></ListBucketResult>")) > 0
		},
	} {
		b := &bucket{condition: "If-None-Match", intercept: intercept}
		m := rusd.start(t, t.TempDir(), quickBackup, "--backup-url="+b.serve(t, "s3"))
		m.writeUntil(t, feature, func() bool { return m.hasLogged("the backup needs " + feature) })
		m.awaitFinding(t, "lacks a feature")
		equal(t, "objects of a timeline", b.count("/00000001/"), 0)
		m.Kill()
	}
}

func TestAStoreMayIgnoreTheStartOfAListing(t *testing.T) {
	t.Parallel()
	b := &bucket{condition: "If-None-Match", intercept: func(_ http.ResponseWriter, r *http.Request) bool {
		r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "start-after=", "ignored=", 1)
		return false
	}}
	url := b.serve(t, "s3")
	// The objects of earlier probes fill the first page.
	for _, id := range "0123456789ab" {
		b.objects["some/prefix/.rusd/probe/000000000000000"+string(id)+".json"] = []byte("1")
	}
	rusd.start(t, t.TempDir(), quickBackup, "--backup-url="+url).awaitArchived(t, url)
}

func TestALockDelaysDeletionAndAMissingPermissionIsAFailure(t *testing.T) {
	t.Parallel()
	for scheme, message := range map[string]string{"s3": "protected by object lock", "gs": "subject to bucket's retention policy"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			b := map[string]*bucket{"s3": {condition: "If-None-Match"}, "gs": googleBucket()}[scheme]
			b.deletionError.Store(message)
			url := b.serve(t, scheme)
			m := rusd.start(t, t.TempDir(), quickBackup, "--backup-retention=1s", "--backup-url="+url)
			first := m.awaitArchived(t, url).Windows[0].To.Revision
			m.writeUntil(t, "a refused deletion", func() bool { return b.refusals.Load() > 0 })
			m.mustRun(t, "backup", "now")
			run(t, rusd.tool, "backup", "verify", url)
			b.deletionError.Store("")
			m.writeUntil(t, "the first point to expire", func() bool { return oldestRevision(t, url) > first })
			equal(t, "failures", regexp.MustCompile("continuous backup failed.*").FindString(m.LogTail(10_000)), "")
			b.deletionError.Store("Access Denied")
			m.writeUntil(t, "a failure", func() bool { return m.hasLogged("continuous backup failed") })
		})
	}
}
