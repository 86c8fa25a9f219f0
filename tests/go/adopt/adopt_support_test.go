// Package adopt starts rusd with --adopt-etcd-data on the directories of real,
// single etcd members. It needs scripts/older-etcd.sh.
package adopt

import (
	"context"
	"crypto/sha256"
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
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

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
	c   *clientv3.Client
	ctx context.Context
}

func start(t *testing.T, bin, dir string, flags ...string) member {
	t.Helper()
	s := launch(t, bin, dir, flags...)
	if !serves(t, s) {
		t.Fatalf("%s has ended\n%s", bin, s.LogTail(20))
	}
	return connect(t, s)
}

func connect(t *testing.T, s *h.Server) member {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	config := clientv3.Config{Endpoints: []string{s.Addr}, Username: "root", Password: "secret", Context: ctx, Logger: zap.NewNop()}
	c := h.Need(clientv3.New(config))(t)
	t.Cleanup(func() { cancel(); c.Close() })
	return member{s, c, ctx}
}

func (m member) stop(t *testing.T) {
	t.Helper()
	m.c.Close()
	h.Check(t, m.Terminate(h.Patience))
}

func (m member) put(t *testing.T, keys, valueBytes int) {
	t.Helper()
	var puts []clientv3.Op
	for n := range keys {
		puts = append(puts, clientv3.OpPut(fmt.Sprintf("/k/%08d", n), strings.Repeat("v", valueBytes+n%50)))
		if len(puts) == 128 || len(puts)*valueBytes > 500_000 || n == keys-1 {
			h.Need(m.c.Txn(m.ctx).Then(puts...).Commit())(t)
			puts = nil
		}
	}
}

// live writes a history with a lease, deletions, a value of many pages and a
// compaction.
func (m member) live(t *testing.T) {
	t.Helper()
	lease := h.Need(m.c.Grant(m.ctx, 7200))(t).ID
	h.Need(m.c.Put(m.ctx, fmt.Sprint("/leased/", lease), "x", clientv3.WithLease(lease)))(t)
	m.put(t, 300, 10)
	h.Need(m.c.Delete(m.ctx, "/k/000001", clientv3.WithPrefix()))(t)
	middle := h.Need(m.c.Put(m.ctx, "/large\x00\xff", strings.Repeat("l", 300_000)))(t).Header.Revision
	m.put(t, 20, 0)
	h.Need(m.c.Delete(m.ctx, "/k/00000007"))(t)
	h.Need(m.c.Compact(m.ctx, middle))(t)
}

// secure adds two users, and returns root's client.
func (m member) secure(t *testing.T) member {
	t.Helper()
	for _, name := range []string{"root", "reader"} {
		h.Need(m.c.UserAdd(m.ctx, name, "secret"))(t)
		h.Need(m.c.RoleAdd(m.ctx, name))(t)
		h.Need(m.c.UserGrantRole(m.ctx, name, name))(t)
	}
	h.Need(m.c.RoleGrantPermission(m.ctx, "reader", "/k/", "/k0", clientv3.PermissionType(clientv3.PermRead)))(t)
	h.Need(m.c.AuthEnable(m.ctx))(t)
	m.c.Close()
	return connect(t, m.Server)
}

func (m member) keys(t *testing.T, revision int64) string {
	t.Helper()
	all := h.Need(m.c.Get(m.ctx, "", clientv3.WithPrefix(), clientv3.WithRev(revision)))(t)
	sum := sha256.New()
	for _, kv := range all.Kvs {
		sum.Write(h.Need(proto.Marshal(kv))(t))
	}
	return fmt.Sprintf("%d keys %.8x", all.Count, sum.Sum(nil))
}

// state is all that has to survive.
func (m member) state(t *testing.T) string {
	t.Helper()
	var lines []string
	say := func(values ...any) { lines = append(lines, fmt.Sprintln(values...)) }
	hash := h.Need(m.c.HashKV(m.ctx, m.Addr, 0))(t)
	say("ids", hash.Header.ClusterId, hash.Header.MemberId)
	say("hash", hash.Hash, "revision", hash.Header.Revision, "compacted", hash.CompactRevision)
	say("now", m.keys(t, 0), "oldest", m.keys(t, max(hash.CompactRevision, 1)))
	for _, member := range h.Need(m.c.MemberList(m.ctx))(t).Members {
		say("member", member.ID, member.Name, member.PeerURLs, member.IsLearner)
	}
	for _, lease := range h.Need(m.c.Leases(m.ctx))(t).Leases {
		life := h.Need(m.c.TimeToLive(m.ctx, lease.ID, clientv3.WithAttachedKeys()))(t)
		say("lease", lease.ID, life.GrantedTTL, fmt.Sprintf("%q", life.Keys))
	}
	for _, user := range h.Need(m.c.UserList(m.ctx))(t).Users {
		say("user", user, h.Need(m.c.UserGet(m.ctx, user))(t).Roles)
	}
	for _, role := range h.Need(m.c.RoleList(m.ctx))(t).Roles {
		say("role", role)
		// Since 3.6 root is shown with a permission that is not stored.
		if role != "root" {
			say("permissions", role, h.Need(m.c.RoleGet(m.ctx, role))(t).Perm)
		}
	}
	say("alarms", h.Need(m.c.AlarmList(m.ctx))(t).Alarms)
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
