// Package backup takes data from real etcd to rusd and back: snapshots, data
// directories, and rusdutl beside etcdutl. It needs `scripts/tools.sh older-etcd`.
package backup

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

var manyKeys = flag.Int("keys", 10_000, "keys in the largest round trip")

const keepHistory = "--bump-revision=0"

// kind is a server with its tool.
type kind struct{ minor, server, tool string }

var (
	rusd = kind{"", h.SubjectBin(), h.RusdutlBin()}
	etcd = kind{"3.7", h.EtcdBin(), h.EtcdutlBin()}
)

func eachEtcd(t *testing.T, test func(*testing.T, kind)) {
	for _, minor := range []string{"3.4", "3.5", "3.6", "3.7"} {
		t.Run(minor, func(t *testing.T) {
			k := etcd
			if minor != etcd.minor {
				k = kind{minor, etcd.server + "-" + minor, etcd.tool + "-" + minor}
			}
			if _, err := os.Stat(k.server); err != nil && minor == "3.4" {
				t.Skip("this system has no package of etcd 3.4")
			}
			t.Parallel()
			test(t, k)
		})
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s:\n got %v\nwant %v", what, got, want)
	}
}

// run returns the standard output of a program that has to succeed.
func run(t *testing.T, bin string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), bin, args...)
	cmd.Env, cmd.Stderr = h.CleanEnv(), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, stderr.String())
	}
	return string(out)
}

// refused expects rusdutl to fail, and to give this reason.
func refused(t *testing.T, reason string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), rusd.tool, args...)
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), reason) {
		t.Errorf("%s: %v, want a refusal with %q\n%s", cmd, cmd.ProcessState, reason, out)
	}
}

// member is a running server with a client, which is root if there are users.
type member struct {
	*h.Server
	h.Contents
}

func (k kind) launch(t *testing.T, dir string, flags ...string) *h.Server {
	flags = append(flags, "--heartbeat-interval=20", "--election-timeout=200", "--bcrypt-cost=4")
	s := h.Need(h.Launch(h.Options{Bin: k.server, Dir: dir, Flags: flags}))(t)
	t.Cleanup(s.Close)
	return s
}

func (k kind) start(t *testing.T, dir string, flags ...string) member {
	t.Helper()
	s := k.launch(t, dir, flags...)
	conn := h.Need(h.Dial(s.Addr))(t)
	defer conn.Close()
	err := h.Until(2*time.Minute, func() error {
		if !s.Alive() {
			t.Fatalf("%s has ended\n%s", k.server, s.LogTail(20))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
		if rpctypes.Error(err) == rpctypes.ErrUserEmpty {
			return nil
		}
		return err
	})
	h.Check(t, err)
	if k.server != rusd.server {
		h.Check(t, s.AwaitClusterVersion())
	}
	return connect(t, s, "root")
}

func connect(t *testing.T, s *h.Server, user string) member {
	t.Helper()
	return member{s, h.Connect(t, s, user)}
}

// restore returns the directory for start. It keeps the revision and the history, unless the flags bump them.
func (k kind) restore(t *testing.T, source string, flags ...string) string {
	t.Helper()
	dir := t.TempDir()
	if k == rusd {
		flags = append([]string{keepHistory}, flags...)
	}
	run(t, k.tool, append([]string{"snapshot", "restore", source, "--data-dir", filepath.Join(dir, "data")}, flags...)...)
	return dir
}

func (m member) save(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "snapshot.db")
	run(t, h.EtcdctlBin(), "--endpoints", m.Addr, "--dial-timeout=1m", "--user=root:secret", "snapshot", "save", file)
	return file
}

func (m member) liveAndCompact(t *testing.T) {
	t.Helper()
	h.Need(m.Client.Compact(m.Ctx, m.WriteHistory(t), clientv3.WithCompactPhysical()))(t)
}

// secure adds two users, and returns root's client.
func (m member) secure(t *testing.T) member {
	t.Helper()
	m.EnableAuth(t)
	return connect(t, m.Server, "root")
}
