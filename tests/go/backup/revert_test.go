package backup

import (
	"context"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// revertible are the etcd versions that a member can be reverted to, each with the
// version that rusd reports to keep the cluster there.
var revertible = map[string]kind{
	"3.5.21": {"3.5", etcd.server + "-3.5", etcd.tool + "-3.5"},
	"3.6.14": {"3.6", etcd.server + "-3.6", etcd.tool + "-3.6"},
	"3.7.1":  etcd,
}

func (m member) ids(t *testing.T) string {
	t.Helper()
	header := h.Need(m.Client.Status(m.Ctx, m.Addr))(t).Header
	return fmt.Sprintf("cluster %x, member %x", header.ClusterId, header.MemberId)
}

func TestRevertGivesEtcdAKilledMemberWithItsIdentity(t *testing.T) {
	engines := map[string]string{"3.5": "sled", "3.6": "store", "3.7": "redb"}
	for version, k := range revertible {
		t.Run(k.minor, func(t *testing.T) {
			t.Parallel()
			wal := "--wal-dir=" + t.TempDir()
			flags := append([]string{wal, "--report-version=" + version, "--storage-engine=" + engines[k.minor]}, unflushed...)
			m := rusd.start(t, "", flags...)
			m.liveAndCompact(t)
			m = m.secure(t)
			m.WriteHistory(t)
			want, ids := m.State(t), m.ids(t)
			m.Kill()

			run(t, rusd.tool, "revert", "--data-dir", m.DataDir(), wal, "--target-version", k.minor)
			again := run(t, rusd.tool, "revert", "--data-dir", m.DataDir(), wal)
			equal(t, "a second run does nothing", strings.HasPrefix(again, "nothing to do"), true)
			equal(t, "rusd refuses", strings.Contains(rusd.refusal(t, m.Dir, wal), "made by Go etcd"), true)
			m = k.start(t, m.Dir, wal)
			equal(t, "state", m.State(t), want)
			equal(t, "ids", m.ids(t), ids)

			// etcd appends to the WAL, changes the membership that it was given, and reads both again.
			m.WriteHistory(t)
			learner := h.Need(m.Client.MemberAddAsLearner(m.Ctx, []string{"http://127.0.0.1:1"}))(t).Member
			h.Need(m.Client.MemberRemove(m.Ctx, learner.ID))(t)
			want = m.State(t)
			m.Kill()
			equal(t, "state after a restart", k.start(t, m.Dir, wal).State(t), want)
		})
	}
}

// strand kills both members of a cluster. Only the leader has logged the transaction, which must
// mention the key "unacknowledged".
func strand(t *testing.T, ops ...clientv3.Op) (leader, follower *h.Member, term uint64) {
	c := h.Need(h.StartCluster([]h.Options{{Bin: rusd.server}, {Bin: rusd.server}}))(t)
	t.Cleanup(c.Close)
	leader, follower = c.Members[0], c.Members[1]
	// The leader takes proposals only until it notices the loss, so a slow attempt is repeated.
	h.Check(t, h.Until(h.Patience, func() error {
		h.Check(t, c.Lead(leader))
		m := connect(t, leader.Server, "")
		m.Put(t, 1, 1)
		term = h.Need(leader.Status())(t).RaftTerm
		follower.Kill()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		m.Client.Txn(ctx).Then(ops...).Commit()
		leader.Kill()
		if strings.Contains(run(t, "sh", "-c", `cat "$0"/member/wal/*.raftlog`, leader.DataDir()), "unacknowledged") {
			return nil
		}
		h.Check(t, follower.Relaunch())
		h.Check(t, leader.Restart())
		return fmt.Errorf("%s has not logged the transaction", leader.Name)
	}))
	return leader, follower, term
}

func TestRevertKeepsTheTermAndUncommittedEntries(t *testing.T) {
	t.Parallel()
	leader, follower, term := strand(t, clientv3.OpPut("unacknowledged", "kept"))
	run(t, rusd.tool, "revert", "--data-dir", leader.DataDir())
	reverted := h.Need(h.Launch(h.Options{Bin: etcd.server, Dir: leader.Dir, Flags: leader.Args()}))(t)
	defer reverted.Close()
	reverted.Addr = leader.Addr
	h.Check(t, follower.Restart())
	h.Check(t, reverted.WaitReady(h.Patience))
	// Only the member with the longer log can win the election.
	m := connect(t, follower.Server, "")
	equal(t, "the entry is committed", h.Need(m.Client.Get(m.Ctx, "unacknowledged"))(t).Count, 1)
	equal(t, "etcd began in the term", strings.Contains(reverted.LogTail(1000), fmt.Sprintf("%x became follower at term %d\"", leader.ID, term)), true)
}

func TestARefusedRevertChangesNothing(t *testing.T) {
	t.Parallel()
	wal := t.TempDir()
	m := rusd.start(t, "", "--wal-dir="+wal)
	m.WriteHistory(t)
	dir := m.DataDir()
	revert := []string{"revert", "--data-dir", dir, "--wal-dir", wal}
	unchanged := func(reason string, args ...string) {
		t.Helper()
		before := tree(t, dir) + tree(t, wal)
		refused(t, reason, args...)
		equal(t, "files after "+reason, tree(t, dir)+tree(t, wal), before)
	}
	refused(t, "in use", append(revert, "--timeout=1ms")...)
	add := &pb.MemberAddRequest{PeerURLs: []string{"unix://a:b"}, IsLearner: true}
	odd := h.Need(pb.NewClusterClient(m.Client.ActiveConnection()).MemberAdd(m.Ctx, add))(t).Member
	h.Check(t, m.Terminate(h.Patience))
	unchanged(fmt.Sprintf("etcdctl member update %x", odd.ID), revert...)

	m = rusd.start(t, m.Dir, "--wal-dir="+wal)
	h.Need(m.Client.MemberRemove(m.Ctx, odd.ID))(t)
	h.Check(t, m.Terminate(h.Patience))
	unchanged("the cluster version is 3.7", append(revert, "--target-version=3.6")...)
	unchanged("--wal-dir", "revert", "--data-dir", dir)
	unchanged("holds no data", "revert", "--data-dir", filepath.Join(dir, "member", "other"))

	segment := h.Need(filepath.Glob(wal + "/*.raftlog"))(t)[0]
	content := h.Need(os.ReadFile(segment))(t)
	content[1000]++
	h.Check(t, os.WriteFile(segment, content, 0o600))
	unchanged(segment, revert...)
}

func TestRevertNeverHandsEtcdAnEntryThatCrashesIt(t *testing.T) {
	t.Parallel()
	const key = "unacknowledged"
	deletion := clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpDelete("u", clientv3.WithFromKey())}, nil)
	ops := []clientv3.Op{deletion, clientv3.OpPut(key, "", clientv3.WithIgnoreValue())}
	uncommitted, _, _ := strand(t, ops...)
	before := tree(t, uncommitted.DataDir())
	refused(t, "ignore_value", "revert", "--data-dir", uncommitted.DataDir())
	equal(t, "files", tree(t, uncommitted.DataDir()), before)

	// A committed one is applied by the tool.
	m := rusd.start(t, "", unflushed...)
	h.Need(m.Client.Put(m.Ctx, key, "v"))(t)
	_, err := m.Client.Txn(m.Ctx).Then(ops...).Commit()
	equal(t, "rusd's answer", fmt.Sprint(err), "etcdserver: key not found")
	m.Put(t, 1, 1)
	want := m.State(t)
	m.Kill()
	run(t, rusd.tool, "revert", "--data-dir", m.DataDir())
	equal(t, "state", etcd.start(t, m.Dir).State(t), want)
}

func TestRevertChecksTheSpaceAndMayCrossFileSystems(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		const plenty = 1 << 30
		dir := t.TempDir()
		data, wal := namespace.Mount(t, dir+"/data", plenty), namespace.Mount(t, dir+"/wal", plenty)
		m := rusd.start(t, dir, "--wal-dir="+wal.Dir)
		m.WriteHistory(t)
		want := m.State(t)
		h.Check(t, m.Terminate(h.Patience))
		revert := []string{"revert", "--data-dir", data.Dir, "--wal-dir", wal.Dir}
		for _, volume := range []*namespace.Volume{data, wal} {
			before := tree(t, dir)
			volume.Fill()
			refused(t, "Free some space", revert...)
			equal(t, "files", tree(t, dir), before)
			volume.Resize(plenty)
		}
		run(t, rusd.tool, revert...)
		equal(t, "state", etcd.start(t, dir, "--wal-dir="+wal.Dir).State(t), want)
	})
}

func TestRevertByRootKeepsTheOwner(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can give files away")
	}
	t.Parallel()
	m := rusd.start(t, "")
	h.Check(t, m.Terminate(h.Patience))
	run(t, "chown", "-R", "1234:4321", m.DataDir())
	run(t, rusd.tool, "revert", "--data-dir", m.DataDir())
	h.Check(t, filepath.Walk(m.DataDir(), func(path string, info fs.FileInfo, err error) error {
		h.Check(t, err)
		owner := info.Sys().(*syscall.Stat_t)
		equal(t, path, fmt.Sprint(owner.Uid, owner.Gid, info.Mode().Perm()&0o077), "1234 4321 ----------")
		return nil
	}))
}

// The tool is killed before each call that changes a file. Whichever server is started then either serves all
// data as the same member, or exits. The next run completes the revert.
func TestRevertSurvivesAKillAtEveryCall(t *testing.T) {
	t.Parallel()
	library := filepath.Join(t.TempDir(), "faulty_disk.so")
	run(t, "cc", "-shared", "-fPIC", "-o", library, filepath.Join(h.Root(), "tests/support/faulty_disk.c"), "-ldl")
	m := rusd.start(t, "", append(unflushed, "--report-version=3.5.21")...)
	m.Put(t, 10, 10)
	want := m.State(t) + m.ids(t)
	m.Kill()
	// revert works on a copy, and returns how many calls it has made.
	revert := func(t *testing.T, killAt uint64) (dir string, calls uint64) {
		dir = t.TempDir()
		run(t, "cp", "-a", m.DataDir(), dir)
		counter := h.File(t, make([]byte, 8))
		cmd := exec.CommandContext(t.Context(), rusd.tool, "revert", "--data-dir", dir+"/data")
		cmd.Env = []string{"LD_PRELOAD=" + library, fmt.Sprintf("RUSD_TEST_FAULTY_DISK=kill:%d:%s:%s", killAt, counter, dir)}
		if out, err := cmd.CombinedOutput(); err != nil && cmd.ProcessState.Exited() {
			t.Fatalf("%v\n%s", err, out)
		}
		return dir, binary.NativeEndian.Uint64(h.Need(os.ReadFile(counter))(t))
	}
	_, calls := revert(t, 0)
	seen := map[string]bool{}
	for killAt := uint64(1); killAt <= calls; killAt++ {
		dir, _ := revert(t, killAt)
		// Most calls are in the scratch copy. The short form tries each set of names once.
		names := run(t, "sh", "-c", `cd "$0"/data/member && ls . snap wal`, dir)
		if testing.Short() && seen[names] {
			continue
		}
		seen[names] = true
		etcds := []kind{revertible["3.5.21"], revertible["3.6.14"], etcd}
		t.Run(fmt.Sprint(killAt), func(t *testing.T) {
			format, _ := os.ReadFile(dir + "/data/member/FORMAT")
			_, staged := os.Stat(dir + "/data/member/snap/db.staged")
			isRusds := strings.Contains(string(format), "rusd data format")
			if isRusds {
				// The copy stands for the original, whose revision a start would not raise.
				m := rusd.start(t, dir, "--report-version=3.5.21", "--assume-no-copy")
				equal(t, "rusd's state", m.State(t)+m.ids(t), want)
				m.Kill()
			} else if len(format) > 0 {
				refusal := rusd.refusal(t, dir, "--adopt-etcd-data")
				equal(t, refusal, strings.Contains(refusal, "run `rusdutl revert` again"), true)
			}
			if !isRusds && staged == nil {
				for _, k := range etcds {
					k.refusal(t, dir)
				}
			}
			run(t, rusd.tool, "revert", "--data-dir", dir+"/data")
			m := etcds[killAt%2].start(t, dir)
			equal(t, "etcd's state", m.State(t)+m.ids(t), want)
		})
		h.Check(t, os.RemoveAll(dir))
	}
	equal(t, "the kills left many different directories", len(seen) > 10, true)
}
