package helm

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"

	h "rusd/tests/harness"
)

const apiURL = "https://127.0.0.1:6443"

type object = map[string]any

var (
	apiToken  = rand.Text()
	apiCA     *h.Certificate
	apiClient *http.Client
)

type scratchFiles struct{}

func (scratchFiles) TempDir() string { return h.Must(os.MkdirTemp(directory("files"), "")) }

func file(content []byte) string { return h.File(scratchFiles{}, content) }

func jsonFile(value any) string { return file(h.Must(json.Marshal(value))) }

// daemon starts a program that ends with the PID namespace.
func daemon(program string, args ...string) {
	cmd := exec.Command(program, args...)
	log := logFile("", filepath.Base(program))
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"GOGC=400"}, log, log
	must(cmd.Start())
}

// planeArchive is the backup of the API server's ConfigMaps and Deployments.
func planeArchive() string { return "file://" + directory("store", "archive") }

func startControlPlane() {
	apiCA = h.NewAuthority(scratchFiles{}, "kubernetes")
	serving, roots := apiCA.Issue(scratchFiles{}, "apiserver", func(c *h.Certificate) {
		c.IPAddresses = append(c.IPAddresses, net.ParseIP(nodeIP))
	}), x509.NewCertPool()
	roots.AddCert(apiCA.Certificate)
	apiClient = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}

	daemon(h.SubjectBin(), "--data-dir="+directory("store", "data"), "--unsafe-no-fsync", "--backup-url="+planeArchive())
	// A debug build of rusd would use more CPU than the API server. So it stores only what a test reads from its backup.
	const rusd, etcd = "http://127.0.0.1:2379", "http://127.0.0.1:3379"
	daemon(h.EtcdBin(), "--data-dir="+directory("store", "etcd"), "--unsafe-no-fsync",
		"--listen-client-urls="+etcd, "--advertise-client-urls="+etcd, "--listen-peer-urls=http://127.0.0.1:3380")
	for _, port := range []int{2379, 3379} {
		must(until(func() error {
			if status, reason := get("127.0.0.1", port, "/readyz", timeout); status != http.StatusOK {
				return fmt.Errorf("the store on port %d is not ready: %s", port, reason)
			}
			return nil
		}))
	}
	daemon(filepath.Join(tools, "kube-apiserver"), "--etcd-servers="+etcd,
		"--etcd-servers-overrides=/configmaps#"+rusd+",apps/deployments#"+rusd,
		"--authorization-mode=RBAC", "--advertise-address="+nodeIP, "--service-cluster-ip-range=10.96.0.0/16",
		"--tls-cert-file="+serving.CertFile, "--tls-private-key-file="+serving.KeyFile,
		"--service-account-key-file="+serving.CertFile, "--service-account-signing-key-file="+serving.KeyFile,
		"--service-account-issuer="+apiURL, "--enable-priority-and-fairness=false",
		"--token-auth-file="+file([]byte(apiToken+",admin,admin,system:masters\n")))
	must(until(func() error { return api("GET", "/readyz", nil, nil) }))
	must(api("POST", "/api/v1/nodes", object{"metadata": object{"name": "node"}}, nil))
	daemon(filepath.Join(tools, "kube-controller-manager"), "--kubeconfig="+kubeconfig("default"),
		"--leader-elect=false", "--secure-port=0", "--kube-api-qps=200",
		"--controllers=statefulset,job,endpointslice,garbagecollector,serviceaccount,pvc-protection,disruption")
}

func kubeconfig(namespace string) string {
	return jsonFile(object{
		"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": []object{{"name": "test", "cluster": object{"server": apiURL, "certificate-authority": apiCA.CertFile}}},
		"users":    []object{{"name": "test", "user": object{"token": apiToken}}},
		"contexts": []object{{"name": "test", "context": object{"cluster": "test", "user": "test", "namespace": namespace}}},
	})
}

func request(method, path string, body any) (io.ReadCloser, error) {
	var content io.Reader
	if body != nil {
		content = bytes.NewReader(h.Must(json.Marshal(body)))
	}
	r := h.Must(http.NewRequest(method, apiURL+path, content))
	r.Header.Set("Authorization", "Bearer "+apiToken)
	if method == "PATCH" {
		r.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	response, err := apiClient.Do(r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= 300 {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return response.Body, nil
}

func api(method, path string, body, result any) error {
	response, err := request(method, path, body)
	if err != nil {
		return err
	}
	defer response.Close()
	if result == nil {
		return nil
	}
	return json.NewDecoder(response).Decode(result)
}

// core is the path of an object of the core API group.
func core(namespace, resource, name string) string {
	return filepath.Join("/api/v1/namespaces", namespace, resource, name)
}

type metadata struct {
	Name, Namespace, UID, ResourceVersion, DeletionTimestamp string
	Labels                                                   map[string]string
}

// mirror keeps a copy of all objects of one resource, and returns a function that lists them.
func mirror[T any](path string) func() []T {
	var lock sync.Mutex
	objects, version := map[string]T{}, "0"
	watch := func() error {
		stream, err := request("GET", path+"?watch=true&resourceVersion="+version, nil)
		if err != nil {
			return err
		}
		defer stream.Close()
		for decoder := json.NewDecoder(stream); ; {
			var event struct {
				Type   string
				Object json.RawMessage
			}
			if err := decoder.Decode(&event); err != nil {
				return nil
			}
			if event.Type == "ERROR" {
				return fmt.Errorf("%s: %s", path, event.Object)
			}
			var head struct{ Metadata metadata }
			var value T
			must(json.Unmarshal(event.Object, &head))
			must(json.Unmarshal(event.Object, &value))
			lock.Lock()
			objects[head.Metadata.UID], version = value, head.Metadata.ResourceVersion
			if event.Type == "DELETED" {
				delete(objects, head.Metadata.UID)
			}
			lock.Unlock()
		}
	}
	go func() {
		for range 100 {
			must(until(watch))
		}
		panic("the API server keeps closing the watch of " + path)
	}()
	return func() []T {
		lock.Lock()
		defer lock.Unlock()
		return slices.Collect(maps.Values(objects))
	}
}
