package apiserver

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	h "rusd/tests/harness"
)

// server is a running kube-apiserver.
type server struct {
	url, token string
	client     *http.Client
	caFile     string
	flags      []string
	stop       func()
}

// startServer starts one that knows these members. Its watch cache is off, so that each request reaches them.
func startServer(t *testing.T, members ...*h.Member) *server {
	s := newServer(t, members, "--watch-cache=false")
	s.start(t)
	return s
}

func newServer(t *testing.T, members []*h.Member, flags ...string) *server {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.ClientURL)
	}
	port := h.Need(h.FreePorts(1))(t)[0]
	serving, roots := h.SelfSigned(t, "apiserver"), x509.NewCertPool()
	roots.AddCert(serving.Certificate)
	s := &server{
		url: fmt.Sprint("https://127.0.0.1:", port), token: rand.Text(), caFile: serving.CertFile,
		client: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}
	s.flags = append(flags,
		"--etcd-servers="+strings.Join(endpoints, ","), "--etcd-compaction-interval=0",
		"--bind-address=127.0.0.1", fmt.Sprint("--secure-port=", port), "--advertise-address=192.0.2.1",
		"--service-cluster-ip-range=10.96.0.0/16", "--enable-priority-and-fairness=false",
		"--tls-cert-file="+serving.CertFile, "--tls-private-key-file="+serving.KeyFile,
		"--service-account-key-file="+serving.CertFile, "--service-account-signing-key-file="+serving.KeyFile,
		"--service-account-issuer="+s.url, "--token-auth-file="+h.File(t, []byte(s.token+",admin,admin,system:masters\n")))
	return s
}

// launch starts a program of Kubernetes. The function that it returns kills it.
func launch(t *testing.T, program string, flags ...string) func() {
	cmd := exec.Command(filepath.Join(h.Root(), "target/helm/bin", program), flags...)
	log := h.Need(os.Create(filepath.Join(t.TempDir(), "log")))(t)
	defer log.Close()
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: run `scripts/tools.sh helm`", err)
	}
	stop := sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		if err := cmd.Wait(); cmd.ProcessState.Exited() {
			t.Errorf("%s has exited by itself: %v", program, err)
		}
	})
	t.Cleanup(func() {
		stop()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("the log of %s %s ends with:\n%s", program, flags[:2], text[max(0, len(text)-2000):])
		}
	})
	return stop
}

func (s *server) start(t *testing.T) {
	s.stop = launch(t, "kube-apiserver", s.flags...)
	for _, path := range []string{"/readyz", "/api/v1/namespaces/default"} {
		h.Check(t, h.Until(3*h.Patience, func() error { return s.call("GET", path, "", nil) }))
	}
}

func (s *server) open(method, path, body string) (io.ReadCloser, error) {
	request := h.Must(http.NewRequest(method, s.url+path, strings.NewReader(body)))
	request.Header = http.Header{"Authorization": {"Bearer " + s.token}, "Content-Type": {"application/json"}}
	response, err := s.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= 300 {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s %s: %s: %s", method, request.URL, response.Status, text)
	}
	return response.Body, nil
}

// call sends one request, and never repeats it.
func (s *server) call(method, path, body string, result any) error {
	response, err := s.open(method, path, body)
	if err != nil {
		return err
	}
	defer response.Close()
	text, err := io.ReadAll(response)
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(text, result)
}
