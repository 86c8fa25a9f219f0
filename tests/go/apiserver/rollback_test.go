package apiserver

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const (
	statefulSets = "/apis/apps/v1/namespaces/default/statefulsets"
	// The retention policy makes the set the owner of its claims.
	database = `{"metadata": {"name": "db"}, "spec": {"replicas": 2, "podManagementPolicy": "Parallel",
		"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}, "selector": {"matchLabels": {"app": "db"}},
		"template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db"}]}},
		"volumeClaimTemplates": [{"metadata": {"name": "data"},
			"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}]}}`
	encryption = `{"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": [
		{"resources": ["secrets"], "providers": [{"aescbc": {"keys": [{"name": "first", "secret": "%.32s"}]}}]}]}`
	kubeconfig = `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": %q, "certificate-authority": %q}}],
		"users": [{"name": "c", "user": {"token": %q}}], "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}]}`
)

// plane is a tenant's API server, controller manager and scheduler.
type plane struct {
	t     *testing.T
	api   *server
	stops []func()
	// The directory and the variables of the runbook's commands.
	dir string
	env []string
}

func (p *plane) start() {
	p.api.start(p.t)
	config := h.File(p.t, fmt.Appendf(nil, kubeconfig, p.api.url, p.api.caFile, p.api.token))
	flags := []string{"--kubeconfig=" + config, "--leader-elect=false", "--secure-port=0", "--kube-api-qps=200"}
	p.stops = []func(){launch(p.t, "kube-controller-manager", flags...), launch(p.t, "kube-scheduler", flags...), p.api.stop}
}

func (p *plane) stop() {
	for _, stop := range p.stops {
		stop()
	}
}

func (p *plane) call(method, path, body string) { h.Check(p.t, p.api.call(method, path, body, nil)) }

// objects describes what the test has created, by resource and name.
func (p *plane) objects() map[string]string {
	objects := map[string]string{}
	for _, path := range []string{
		statefulSets, "/api/v1/pods", "/api/v1/persistentvolumeclaims", "/api/v1/secrets", "/api/v1/namespaces?labelSelector=test",
	} {
		var list struct {
			Items []struct {
				Data     map[string]string
				Metadata struct {
					Name, UID, DeletionTimestamp string
					OwnerReferences              []struct{ Kind, UID string }
				}
			}
		}
		h.Check(p.t, p.api.call("GET", path, "", &list))
		for _, item := range list.Items {
			objects[filepath.Base(path)+"/"+item.Metadata.Name] = fmt.Sprint(item)
		}
	}
	return objects
}

// await waits for so many objects, of which so many belong to the StatefulSet.
func (p *plane) await(count, owned int) (objects map[string]string) {
	h.Check(p.t, h.Until(6*h.Patience, func() error {
		time.Sleep(time.Second)
		if objects = p.objects(); len(objects) != count || strings.Count(fmt.Sprint(objects), "StatefulSet") != owned {
			return fmt.Errorf("want %d objects, %d of them owned: %v", count, owned, objects)
		}
		return nil
	}))
	return objects
}

// follow runs the command under a heading of the runbook, and answers its question.
func (p *plane) follow(ctx context.Context, heading, endpoints string, status int, parts ...string) {
	p.t.Helper()
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec "+h.Chapters("guides/rollback.md")["Steps"][heading][0])
	cmd.Dir, cmd.Stdin = p.dir, strings.NewReader("y\n")
	cmd.Env = append(append(h.CleanEnv(), p.env...), "ETCDCTL_ENDPOINTS="+endpoints, "ETCDCTL_DIAL_TIMEOUT=1m",
		"PATH="+filepath.Dir(h.RusdctlBin())+":"+os.Getenv("PATH"))
	out, _ := cmd.CombinedOutput()
	p.t.Logf("%s:\n%s", heading, out[max(0, len(out)-1500):])
	if cmd.ProcessState.ExitCode() != status {
		p.t.Fatalf("%s: %v, not %d", heading, cmd.ProcessState, status)
	}
	for _, part := range parts {
		if !strings.Contains(strings.Join(strings.Fields(string(out)), " "), part) {
			p.t.Fatalf("%s: the output lacks %q", heading, part)
		}
	}
}

// serve writes and reads through another tenant's API server until the test ends.
// It never pauses. Only a write on the connection to a killed member may fail, because etcd's client cannot repeat it.
func serve(t *testing.T, s *server, wasKilled *atomic.Bool) {
	var running sync.WaitGroup
	running.Go(func() {
		n := 0
		for ; t.Context().Err() == nil && !t.Failed(); n++ {
			own, body := fmt.Sprint(configMaps, "/n", n/3), fmt.Sprintf(`{"metadata": {"name": "n%d"}}`, n/3)
			request := [][3]string{{"POST", configMaps, body}, {"GET", own}, {"DELETE", own}}[n%3]
			err := s.call(request[0], request[1], request[2], nil)
			if request[0] != "GET" && strings.Contains(fmt.Sprint(err), "error reading from server") && wasKilled.Swap(false) {
				t.Logf("a write of the other tenant was in flight at the killed member: %v", err)
				// Its outcome is unknown, so the next request is for a new object.
				n += 2 - n%3
			} else if err != nil {
				t.Errorf("the other tenant: %v", err)
			}
			time.Sleep(200 * time.Millisecond)
		}
		t.Logf("the other tenant has sent %d requests", n)
	})
	t.Cleanup(running.Wait)
}

// rollBack follows the runbook with a fault at the 20th write.
func (p *plane) rollBack(c *h.Cluster, fault string, wasKilled *atomic.Bool) {
	leader, follower := h.Need(c.Leader())(p.t), c.Members[0]
	if follower == leader {
		follower = c.Members[1]
	}
	ctx, kill := context.WithCancel(p.t.Context())
	defer kill()
	endpoints := h.Tap(p.t, leader.Server, func(method string, number int) error {
		if method == "Txn" && number == 20 && fault == "tool" {
			kill()
		}
		if method == "Txn" && number == 20 && fault == "leader" {
			wasKilled.Store(true)
			leader.Kill()
		}
		return ctx.Err()
	}) + "," + follower.Addr
	switch fault {
	case "tool":
		p.follow(ctx, "Roll back", endpoints, -1)
		client := h.Connect(p.t, follower.Server, "")
		h.Must(client.Client.Compact(client.Ctx, h.Must(follower.Status()).Header.Revision))
		p.follow(p.t.Context(), "Finish", follower.Addr, 0)
	case "leader":
		p.follow(ctx, "Roll back", endpoints, 0, "Retrying")
	default:
		p.follow(ctx, "Roll back", endpoints, 0)
		p.follow(ctx, "Undo", endpoints, 0)
		p.follow(ctx, "Finish", endpoints, 0)
	}
}

func TestTheRollbackRunbookRestoresOneTenant(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		namespace.IP(t, "link set lo up")
		kind, url := h.Options{Bin: h.SubjectBin()}, "file://"+t.TempDir()
		c := h.Need(h.StartCluster([]h.Options{kind, kind, kind}, "--backup-url="+url))(t)
		t.Cleanup(c.Close)
		var wasKilled atomic.Bool
		serve(t, startServer(t, c.Members...), &wasKilled)
		keys := h.File(t, fmt.Appendf(nil, encryption, rand.Text()+rand.Text()))
		p := &plane{t: t, api: newServer(t, c.Members, "--etcd-prefix=/tenant", "--encryption-provider-config="+keys)}
		p.start()
		const secrets = 30
		p.call("POST", "/api/v1/namespaces", `{"metadata": {"name": "shop", "labels": {"test": ""}}}`)
		for n := range secrets {
			p.call("POST", "/api/v1/namespaces/shop/secrets", fmt.Sprintf(`{"metadata": {"name": "s%d"}, "stringData": {"n": "%[1]d"}}`, n))
		}
		p.call("POST", statefulSets, database)
		want := p.await(secrets+6, 4)
		// A restore to a time is exact to within 2 s.
		time.Sleep(3 * time.Second)
		p.env = []string{"PREFIX=/tenant/", "URL=" + url, "TIME=" + time.Now().Format(time.RFC3339Nano)}
		time.Sleep(3 * time.Second)

		for _, fault := range []string{"none", "tool", "leader"} {
			p.dir = t.TempDir()
			p.call("DELETE", "/api/v1/namespaces/shop", "")
			p.call("DELETE", statefulSets+"/db", "")
			p.call("POST", "/api/v1/namespaces", `{"metadata": {"name": "later", "labels": {"test": ""}}}`)
			p.await(1, 0)
			if fault == "none" {
				p.follow(t.Context(), "Preview", c.Members[0].Addr, 0, "PersistentVolumeClaim default 2 0 0", "Secret shop 30 0 0", "aescbc:v1:first")
				p.follow(t.Context(), "Roll back", c.Members[0].Addr, 2, "API server is running")
			}
			if fault == "tool" {
				client := h.Connect(t, c.Members[0].Server, "")
				h.Must(client.Client.Delete(client.Ctx, "/tenant/", clientv3.WithPrefix()))
				p.follow(t.Context(), "Roll back", c.Members[0].Addr, 2, "API server is running")
			}
			p.stop()
			p.rollBack(c, fault, &wasKilled)
			p.start()
			// Once this orphan is gone, the garbage collector has seen the restored objects.
			p.call("POST", "/api/v1/namespaces/shop/secrets", `{"metadata": {"name": "orphan",
				"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "none", "uid": "0"}]}}`)
			if got := p.await(len(want), 4); !maps.Equal(got, want) {
				t.Fatalf("with the fault %q, the tenant has\n%v, not\n%v", fault, got, want)
			}
		}
	})
}
