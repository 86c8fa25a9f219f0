package differential

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"rusd/tests/harness"
)

// A slip is a row of the README's table of safe defaults. Its function makes the slip, and says if it did harm.
// The function fails the test for any outcome that the row does not describe.
type slip struct {
	name, etcd, rusd string
	harms            func(*slipping) bool
}

var slips = []slip{
	{"A restore fails, and the member starts", "It serves, empty.", "It refuses to start.", (*slipping).startAfterAFailedRestore},
	{"A watch resumes after a restore", "It misses changes silently.", "It fails as compacted.", (*slipping).resumeAfterARestore},
	{"`--force-new-cluster` stays in the unit", "A restart evicts the other members.", "Restarts ignore the flag.", (*slipping).leaveTheForceFlag},
	{"A watcher's permission is revoked", "It still gets new values.", "Its watch ends.", (*slipping).revokeAWatcher},
	{"A web page of another site puts a key", "The key is written.", "The put is refused.", (*slipping).putFromAWebPage},
}

func TestSafeDefaults(t *testing.T) {
	t.Parallel()
	for _, slip := range slips {
		for _, side := range []struct {
			name, server, tool string
			isHarmed           bool
		}{
			{"etcd", harness.EtcdBin(), harness.EtcdutlBin(), true},
			{"rusd", harness.SubjectBin(), harness.RusdutlBin(), false},
		} {
			if side.name == "rusd" && harness.SelfCheck() {
				continue
			}
			t.Run(slip.name+"/"+side.name, func(t *testing.T) {
				t.Parallel()
				ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Patience)
				defer cancel()
				server := harness.Need(harness.Start(harness.Options{Bin: side.server}))(t)
				defer server.Close()
				s := &slipping{t: t, ctx: ctx, server: server, tool: side.tool}
				if harmed := slip.harms(s); harmed != side.isHarmed {
					t.Errorf("harm: %v, want %v", harmed, side.isHarmed)
				}
			})
		}
	}
}

func TestTheReadmeHasTheTestedSafeDefaults(t *testing.T) {
	table := "\n| With default settings | etcd | rusd |\n|---|---|---|\n"
	for _, slip := range slips {
		table += fmt.Sprintf("| %s | %s | %s |\n", slip.name, slip.etcd, slip.rusd)
	}
	readme := harness.Need(os.ReadFile(filepath.Join(harness.Root(), "README.md")))(t)
	if !strings.Contains(string(readme), table+"\n") {
		t.Errorf("README.md must have this table:%s", table)
	}
}

// slipping is a single member, with the offline tool of its program.
type slipping struct {
	t      *testing.T
	ctx    context.Context
	server *harness.Server
	tool   string
}

func (s *slipping) client(user string) *clientv3.Client {
	config := clientv3.Config{Endpoints: []string{s.server.ClientURL}, Username: user, Password: user, Logger: zap.NewNop()}
	client := harness.Need(clientv3.New(config))(s.t)
	s.t.Cleanup(func() { client.Close() })
	return client
}

func (s *slipping) done(_ any, err error) {
	s.t.Helper()
	harness.Check(s.t, err)
}

func (s *slipping) has(key string) bool {
	return harness.Need(s.client("").Get(s.ctx, key))(s.t).Count == 1
}

func (s *slipping) stop() { harness.Check(s.t, s.server.Terminate(harness.Patience)) }

func (s *slipping) saveSnapshot() string {
	stream := harness.Need(s.client("").SnapshotWithVersion(s.ctx))(s.t).Snapshot
	defer stream.Close()
	return harness.File(s.t, harness.Need(io.ReadAll(stream))(s.t))
}

// restore replaces the data of the member, and leaves it stopped.
func (s *slipping) restore(file string) error {
	s.stop()
	harness.Check(s.t, os.RemoveAll(s.server.DataDir()))
	command := exec.CommandContext(s.ctx, s.tool, "snapshot", "restore", file,
		"--data-dir="+s.server.DataDir(), "--name=m0",
		"--initial-cluster=m0="+s.server.PeerURL, "--initial-advertise-peer-urls="+s.server.PeerURL)
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

func (s *slipping) startAfterAFailedRestore() bool {
	s.done(s.client("").Put(s.ctx, "key", "saved"))
	if s.restore(s.saveSnapshot()+".mistyped") == nil {
		s.t.Fatal("a missing file was restored")
	}
	if err := s.server.Respawn(); err != nil {
		if s.server.Alive() || !strings.Contains(err.Error(), "was not finished") {
			s.t.Fatal(err)
		}
		return false
	}
	if s.has("key") {
		s.t.Fatal("the member has the key")
	}
	return true
}

func (s *slipping) resumeAfterARestore() bool {
	file := s.saveSnapshot()
	seen := harness.Need(s.client("").Put(s.ctx, "key", "lost"))(s.t).Header.Revision
	harness.Check(s.t, s.restore(file))
	harness.Check(s.t, s.server.Respawn())
	client := s.client("")
	s.done(client.Put(s.ctx, "key", "first"))
	s.done(client.Put(s.ctx, "key", "second"))
	response := <-client.Watch(s.ctx, "key", clientv3.WithRev(seen+1))
	if errors.Is(response.Err(), rpctypes.ErrCompacted) {
		return false
	}
	if len(response.Events) != 1 || string(response.Events[0].Kv.Value) != "second" {
		s.t.Fatalf("the watch got %v, and %v", response.Events, response.Err())
	}
	return true
}

func (s *slipping) leaveTheForceFlag() bool {
	s.stop()
	s.server.AddFlags("--force-new-cluster")
	harness.Check(s.t, s.server.Respawn())
	// A learner need not run for the cluster to keep its quorum.
	url := fmt.Sprintf("http://127.0.0.1:%d", harness.Need(harness.FreePorts(1))(s.t)[0])
	s.done(s.client("").MemberAddAsLearner(s.ctx, []string{url}))
	s.stop()
	// Respawn could wait for the learner's name. The client waits for the member alone.
	harness.Check(s.t, s.server.Relaunch())
	return len(harness.Need(s.client("").MemberList(s.ctx))(s.t).Members) == 1
}

func (s *slipping) revokeAWatcher() bool {
	setup := s.client("")
	for _, name := range []string{"root", "reader"} {
		s.done(setup.UserAdd(s.ctx, name, name))
		s.done(setup.RoleAdd(s.ctx, name))
		s.done(setup.UserGrantRole(s.ctx, name, name))
	}
	s.done(setup.RoleGrantPermission(s.ctx, "reader", "key", "", clientv3.PermissionType(clientv3.PermRead)))
	s.done(setup.AuthEnable(s.ctx))
	watch := s.client("reader").Watch(s.ctx, "key", clientv3.WithCreatedNotify())
	if first := <-watch; !first.Created || first.Err() != nil {
		s.t.Fatalf("the watch was not created: %v", first.Err())
	}
	root := s.client("root")
	s.done(root.RoleRevokePermission(s.ctx, "reader", "key", ""))
	s.done(root.Put(s.ctx, "key", "secret"))
	response := <-watch
	if len(response.Events) == 1 && string(response.Events[0].Kv.Value) == "secret" {
		return true
	}
	if !strings.Contains(fmt.Sprint(response.Err()), "permission denied") {
		s.t.Fatalf("the watch got %v, and %v", response.Events, response.Err())
	}
	return false
}

func (s *slipping) putFromAWebPage() bool {
	// A browser sends a request with this content type without asking the server first.
	body := strings.NewReader(`{"key":"a2V5","value":"cGFnZQ=="}`)
	request := harness.Need(http.NewRequestWithContext(s.ctx, http.MethodPost, s.server.ClientURL+"/v3/kv/put", body))(s.t)
	request.Header.Set("Content-Type", "text/plain")
	request.Header.Set("Origin", "https://other.example")
	response := harness.Need(http.DefaultClient.Do(request))(s.t)
	response.Body.Close()
	isWritten := s.has("key")
	if want := map[bool]int{true: http.StatusOK, false: http.StatusForbidden}[isWritten]; response.StatusCode != want {
		s.t.Fatalf("status %d, want %d", response.StatusCode, want)
	}
	return isWritten
}
