// Package adopt starts rusd with --adopt-etcd-data on the directories of real,
// single etcd members. It needs `scripts/tools.sh older-etcd`.
package adopt

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	h "rusd/tests/harness"
)

const adopt = "--adopt-etcd-data"

var (
	rusd  = h.SubjectBin()
	etcds = map[string]string{"3.5": h.EtcdBin() + "-3.5", "3.6": h.EtcdBin() + "-3.6", "3.7": h.EtcdBin()}
)

func eachEtcd(t *testing.T, test func(t *testing.T, etcd string)) {
	for minor, etcd := range etcds {
		t.Run(minor, func(t *testing.T) {
			t.Parallel()
			test(t, etcd)
		})
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s:\n got %v\nwant %v", what, got, want)
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("%q is missing in:\n%s", part, text)
		}
	}
}

func run(t *testing.T, bin string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), bin, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", bin, args, err, out)
	}
}

// fails returns the output of a program that has to fail.
func fails(t *testing.T, bin string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), bin, args...).CombinedOutput()
	if err == nil {
		t.Fatalf("%s %v has succeeded\n%s", bin, args, out)
	}
	return string(out)
}

// clone copies a directory. WAL files are mostly zeros.
func clone(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	run(t, "cp", "-a", "--sparse=always", dir+"/.", to)
	return to
}

// tree sums up the names, modes and contents below a directory, except the log
// of the harness.
func tree(t *testing.T, dir string) string {
	t.Helper()
	var lines strings.Builder
	h.Check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil || path == dir+"/log" {
			return err
		}
		fmt.Fprintln(&lines, path, info.Mode())
		if !info.Mode().IsRegular() {
			return nil
		}
		file, sum := h.Need(os.Open(path))(t), crc32.NewIEEE()
		defer file.Close()
		size, err := io.Copy(sum, file)
		fmt.Fprintln(&lines, " ", info.ModTime().UnixNano(), size, sum.Sum32())
		return err
	}))
	return lines.String()
}

func launch(t *testing.T, bin, dir string, flags ...string) *h.Server {
	t.Helper()
	h.Check(t, os.RemoveAll(filepath.Join(dir, "log")))
	flags = append(slices.Clip(flags), "--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4")
	s := h.Need(h.Launch(h.Options{Bin: bin, Dir: dir, Flags: flags}))(t)
	t.Cleanup(s.Close)
	return s
}

// serves waits until the server answers a linearizable read, or has ended.
func serves(t *testing.T, s *h.Server) bool {
	t.Helper()
	h.Check(t, h.Until(2*time.Minute, func() error {
		if !s.Alive() {
			return nil
		}
		// A new connection has no backoff to wait out.
		conn := h.Need(h.Dial(s.Addr))(t)
		defer conn.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
		if rpctypes.Error(err) == rpctypes.ErrUserEmpty {
			return nil
		}
		return err
	}))
	return s.Alive()
}

// refusal returns the log of a server that has to fail without changing its directory.
func refusal(t *testing.T, bin, dir string, flags ...string) string {
	t.Helper()
	before := tree(t, dir)
	s := launch(t, bin, dir, flags...)
	if serves(t, s) || h.Need(s.AwaitEnd(h.Patience))(t) == 0 {
		t.Fatalf("%s did not refuse\n%s", bin, s.LogTail(20))
	}
	equal(t, "files after the refusal of "+bin, tree(t, dir), before)
	return s.LogTail(100)
}

// member is a running server with a client, which is root if there are users.
type member struct {
	*h.Server
	h.Contents
}

func start(t *testing.T, bin, dir string, flags ...string) member {
	t.Helper()
	s := launch(t, bin, dir, flags...)
	if !serves(t, s) {
		t.Fatalf("%s has ended\n%s", bin, s.LogTail(20))
	}
	if bin != rusd {
		h.Check(t, s.AwaitClusterVersion())
	}
	return connect(t, s)
}

func connect(t *testing.T, s *h.Server) member {
	t.Helper()
	return member{s, h.Connect(t, s, "root")}
}

func (m member) stop(t *testing.T) {
	t.Helper()
	m.Client.Close()
	h.Check(t, m.Terminate(h.Patience))
}

// live writes a history and compacts it.
func (m member) live(t *testing.T) {
	t.Helper()
	h.Need(m.Client.Compact(m.Ctx, m.WriteHistory(t)))(t)
}

// secure adds two users, and returns root's client.
func (m member) secure(t *testing.T) member {
	t.Helper()
	m.EnableAuth(t)
	m.Client.Close()
	return connect(t, m.Server)
}

// state is the data and the membership.
func (m member) state(t *testing.T) string {
	t.Helper()
	list := h.Need(m.Client.MemberList(m.Ctx))(t)
	lines := []string{m.State(t), fmt.Sprintln("ids", list.Header.ClusterId, list.Header.MemberId)}
	for _, member := range list.Members {
		lines = append(lines, fmt.Sprintln("member", member.ID, member.Name, member.PeerURLs, member.IsLearner))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// stopped returns the directory of an etcd that has lived and was stopped, and its state.
func stopped(t *testing.T, etcd string, flags ...string) (dir, state string) {
	t.Helper()
	m := start(t, etcd, t.TempDir(), flags...)
	m.live(t)
	state = m.state(t)
	m.stop(t)
	return m.Dir, state
}

// only returns the one path that matches.
func only(t *testing.T, pattern string) string {
	t.Helper()
	paths := h.Need(filepath.Glob(pattern))(t)
	equal(t, "matches of "+pattern, len(paths), 1)
	return paths[0]
}
