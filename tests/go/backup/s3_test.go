package backup

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	h "rusd/tests/harness"
)

const accessKey, secretKey = "test-access-key", "test-secret-key"

// Every program that this package starts has static keys, so none asks a metadata service.
func init() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AWS_ACCESS_KEY_ID", accessKey)
	os.Setenv("AWS_SECRET_ACCESS_KEY", secretKey)
	os.Setenv("NO_PROXY", "127.0.0.1,localhost")
}

// startSeaweed starts an S3 server on loopback, with the bucket "bucket". It
// verifies signatures, except those of listings, which the proxy rewrites.
func startSeaweed(t *testing.T) *url.URL {
	bin := filepath.Join(h.Root(), "target", "seaweedfs", "bin", "weed")
	if _, err := os.Stat(bin); err != nil {
		t.Skip("SeaweedFS is not installed: run `scripts/tools.sh seaweedfs`")
	}
	dir, ports := t.TempDir(), h.Need(h.FreePorts(8))(t)
	identities := fmt.Sprintf(`{"identities": [{"name": "anonymous", "actions": ["List"]},
		{"name": "rusd", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin", "Read", "Write", "List"]}]}`,
		accessKey, secretKey)
	cmd := exec.Command(bin, "server", "-dir="+dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=256", "-volume.max=40", "-volume.minFreeSpace=100MiB", "-s3", "-s3.port.iceberg=0",
		"-s3.config="+h.File(t, []byte(identities)), "-filer.localSocket="+dir+"/filer.sock", "-s3.localSocket="+dir+"/s3.sock")
	for i, part := range []string{"s3", "master", "volume", "filer"} {
		cmd.Args = append(cmd.Args, fmt.Sprintf("-%s.port=%d", part, ports[2*i]), fmt.Sprintf("-%s.port.grpc=%d", part, ports[2*i+1]))
		// No flag moves this socket.
		t.Cleanup(func() { os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%d.sock", part, ports[2*i+1])) })
	}
	output := h.Need(os.Create(filepath.Join(dir, "log")))(t)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, []string{"HOME=" + dir}, output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	h.Check(t, cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait(); output.Close() })
	s3 := &url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", ports[0])}
	request := func(method, url string) int {
		response, err := http.DefaultClient.Do(h.Must(http.NewRequest(method, url, nil)))
		if err != nil {
			return 0
		}
		response.Body.Close()
		return response.StatusCode
	}
	err := h.Until(2*h.Patience, func() error {
		// A directory of the filer is a bucket.
		request("POST", fmt.Sprintf("http://127.0.0.1:%d/buckets/bucket/", ports[6]))
		if status := request("GET", s3.String()+"/bucket?list-type=2"); status != http.StatusOK {
			return fmt.Errorf("a listing has status %d", status)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, h.Must(os.ReadFile(output.Name())))
	}
	return s3
}

// unreliable is a proxy that shortens listings to two objects a page, throttles
// requests, and fails some before and some after the server has performed them.
type unreliable struct {
	proxy                            *httputil.ReverseProxy
	requests, laterPages, parts, bad atomic.Int64
	merged, deletions                atomic.Int64
	// spoilsSignatures makes the server reject every request, except listings while sparesListings is set.
	spoilsSignatures, sparesListings atomic.Bool
}

func (u *unreliable) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	switch {
	case u.spoilsSignatures.Load() && !(u.sparesListings.Load() && query.Has("list-type")):
		r.URL.RawQuery += "&unsigned=1"
	case query.Has("list-type"):
		query.Set("max-keys", "2")
		r.URL.RawQuery = query.Encode()
		r.Header.Del("Authorization")
	}
	fail := func(status int, code string) {
		u.bad.Add(1)
		io.Copy(io.Discard, r.Body)
		http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
	}
	switch u.requests.Add(1) % 23 {
	case 5:
		fail(http.StatusServiceUnavailable, "SlowDown")
	case 11:
		fail(http.StatusTooManyRequests, "TooManyRequests")
	case 17:
		u.proxy.ServeHTTP(httptest.NewRecorder(), r)
		fail(http.StatusInternalServerError, "InternalError")
	default:
		if query.Has("continuation-token") {
			u.laterPages.Add(1)
		}
		if query.Has("partNumber") {
			u.parts.Add(1)
		}
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, ".pack") {
			u.merged.Add(1)
		}
		if query.Has("delete") && u.merged.Load() > 0 {
			u.deletions.Add(1)
		}
		u.proxy.ServeHTTP(w, r)
	}
}

func TestThreeMembersBackUpToAnUnreliableS3OverTLS(t *testing.T) {
	t.Parallel()
	faults := &unreliable{proxy: httputil.NewSingleHostReverseProxy(startSeaweed(t))}
	faults.proxy.ErrorLog = log.New(io.Discard, "", 0)
	faults.spoilsSignatures.Store(true)
	// Empty members bootstrap only after they have found the archive empty.
	faults.sparesListings.Store(true)
	authority, front := h.NewAuthority(t, "s3"), httptest.NewUnstartedServer(faults)
	front.TLS, front.Config.ErrorLog = authority.Issue(t, "s3").Server(), faults.proxy.ErrorLog
	front.StartTLS()
	t.Cleanup(front.Close)
	archive := fmt.Sprintf("s3://bucket/some/prefix?endpoint=%s&ca-file=%s", front.URL, url.QueryEscape(authority.CertFile))
	kinds := []h.Options{{Bin: rusd.server}, {Bin: rusd.server}, {Bin: rusd.server}}
	c := h.Need(h.StartCluster(kinds, "--backup-interval=100ms", "--backup-url="+archive, "--bcrypt-cost=4"))(t)
	t.Cleanup(c.Close)
	faults.sparesListings.Store(false)
	h.Check(t, c.Lead(c.Members[0]))

	// The cluster serves although the store rejects its credentials.
	m := connect(t, c.Members[2].Server, "root")
	m.awaitFinding(t, "the store denies access")
	// The first base snapshot needs a multipart upload.
	m.putRandom(t, 10)
	faults.spoilsSignatures.Store(false)
	m.awaitArchived(t, archive)
	m.liveAndCompact(t)
	states := map[int64]string{}
	for round := range 4 {
		if round == 2 {
			h.Check(t, c.Lead(c.Members[1]))
			c.Members[0].Kill()
			m = m.secure(t)
		}
		m.WriteHistory(t)
		states[h.Need(m.Client.Put(m.Ctx, "/round", fmt.Sprint(round)))(t).Header.Revision] = m.State(t)
	}
	// Segments are merged, and then deleted.
	h.Check(t, h.Until(2*h.Patience, func() error {
		m.awaitArchived(t, archive)
		if faults.merged.Load() == 0 || faults.deletions.Load() == 0 {
			return fmt.Errorf("%d packs, %d deletions", faults.merged.Load(), faults.deletions.Load())
		}
		return nil
	}))
	equal(t, "windows", len(m.awaitArchived(t, archive).Windows), 1)
	for _, member := range c.Members {
		text := member.LogTail(10_000)
		equal(t, "a key in the log", strings.Contains(text, accessKey) || strings.Contains(text, secretKey), false)
	}
	equal(t, "the error in the log", strings.Contains(m.LogTail(10_000), "SignatureDoesNotMatch"), true)
	c.Close()

	run(t, rusd.tool, "backup", "verify", archive)
	for revision, want := range states {
		dir := t.TempDir()
		run(t, rusd.tool, "backup", "restore", archive, keepHistory, "--data-dir", dir+"/data", "--to-revision", fmt.Sprint(revision))
		equal(t, fmt.Sprint("revision ", revision), rusd.start(t, dir).State(t), want)
	}
	if faults.laterPages.Load() == 0 || faults.parts.Load() < 2 || faults.bad.Load() < 3 {
		t.Fatalf("%d later pages, %d parts, %d faults", faults.laterPages.Load(), faults.parts.Load(), faults.bad.Load())
	}
}
