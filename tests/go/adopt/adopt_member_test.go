package adopt

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

func TestAStoppedMemberContinuesAsRusd(t *testing.T) {
	eachEtcd(t, func(t *testing.T, etcd string) {
		// Snapshots are written, and the membership changes before and after the last.
		m := start(t, etcd, t.TempDir(), "--snapshot-count=10")
		gone := h.Need(m.Client.MemberAddAsLearner(m.Ctx, []string{unusedURL(t)}))(t).Member.ID
		m.live(t)
		m = m.secure(t)
		h.Need(m.Client.MemberRemove(m.Ctx, gone))(t)
		h.Need(m.Client.MemberAddAsLearner(m.Ctx, []string{unusedURL(t)}))(t)
		// rusd clears a NOSPACE alarm of its own when it has space.
		alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 7, Alarm: pb.AlarmType_NOSPACE}
		h.Need(clientv3.RetryMaintenanceClient(m.Client, m.Client.ActiveConnection()).Alarm(m.Ctx, alarm))(t)
		want, term := m.state(t), h.Need(m.Client.Status(m.Ctx, m.Addr))(t).RaftTerm
		m.stop(t)

		contains(t, refusal(t, rusd, m.Dir), adopt)
		m = start(t, rusd, m.Dir, adopt)
		equal(t, "state", m.state(t), want)
		equal(t, "term after one election", h.Need(m.Client.Status(m.Ctx, m.Addr))(t).RaftTerm, term+1)
		log := m.LogTail(1000)
		contains(t, log, "converting etcd's backend", "adopted etcd's data directory")
		h.Need(m.Client.AlarmDisarm(m.Ctx, &clientv3.AlarmMember{}))(t)
		m.live(t)
		want = m.state(t)
		m.Kill()

		// etcd starts neither on the directory nor on its kept files.
		refusal(t, etcd, m.Dir)
		refusal(t, etcd, m.Dir, "--data-dir="+m.DataDir()+"/member/snap/etcd-kept-1")
		command := regexp.MustCompile(`"delete_with":"([^"]*)"`).FindStringSubmatch(log)
		run(t, "sh", "-c", command[1])
		equal(t, "kept files", strings.Contains(tree(t, m.Dir), "kept"), false)
		m = start(t, rusd, m.Dir, adopt)
		equal(t, "state after a restart with the flag", m.state(t), want)
		equal(t, "adopted again", strings.Contains(m.LogTail(1000), "adopting"), false)
	})
}

func unusedURL(t *testing.T) string {
	return fmt.Sprint("http://127.0.0.1:", h.Need(h.FreePorts(1))(t)[0])
}

func TestAKilledMemberLosesNothingThatIsOnlyInItsWAL(t *testing.T) {
	eachEtcd(t, func(t *testing.T, etcd string) {
		wal := "--wal-dir=" + otherFileSystem(t) + "/wal"
		dir, _ := stopped(t, etcd, wal)
		backend := dir + "/data/member/snap/db"
		run(t, "cp", backend, dir+"/db")
		m := start(t, etcd, dir, wal)
		m.live(t)
		m = m.secure(t)
		h.Need(m.Client.MemberAddAsLearner(m.Ctx, []string{unusedURL(t)}))(t)
		want := m.state(t)
		m.Kill()
		// No commit of the backend since the start has reached the disk.
		h.Check(t, os.Rename(dir+"/db", backend))

		contains(t, refusal(t, rusd, dir, adopt), "Give the --wal-dir")
		equal(t, "state", start(t, rusd, dir, adopt, wal).state(t), want)
	})
}

// otherFileSystem is a directory in memory if the system has such.
func otherFileSystem(t *testing.T) string {
	var free int64
	if stat := new(syscall.Statfs_t); syscall.Statfs("/dev/shm", stat) == nil {
		free = int64(stat.Bavail) * int64(stat.Bsize)
	}
	// Three etcds preallocate two WAL files each.
	if free < 1<<30 {
		return t.TempDir()
	}
	dir := h.Need(os.MkdirTemp("/dev/shm", "rusd-adopt-"))(t)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func TestAnUnfinishedCompactionIsFinished(t *testing.T) {
	m := start(t, etcds["3.7"], t.TempDir(), "--compaction-batch-limit=10", "--compaction-sleep-interval=1h")
	m.live(t)
	want := m.state(t)
	m.stop(t)
	equal(t, "etcd has finished", strings.Contains(m.LogTail(1000), "finished scheduled compaction"), false)
	m = start(t, rusd, m.Dir, adopt)
	equal(t, "state", m.state(t), want)
	revision := h.Need(m.Client.Put(m.Ctx, "k", "v"))(t).Header.Revision
	h.Need(m.Client.Compact(m.Ctx, revision, clientv3.WithCompactPhysical()))(t)
}

func TestARestoredAndAForcedMemberAreAdopted(t *testing.T) {
	eachEtcd(t, func(t *testing.T, etcd string) {
		m := start(t, etcd, t.TempDir())
		m.live(t)
		h.Need(m.Client.MemberAddAsLearner(m.Ctx, []string{unusedURL(t)}))(t)
		m.stop(t)
		restored, _ := restore(t, etcd, m.DataDir()+"/member/snap/db")
		for dir, flags := range map[string][]string{restored: nil, m.Dir: {"--force-new-cluster"}} {
			m := start(t, etcd, dir, flags...)
			want := m.state(t)
			m.stop(t)
			equal(t, fmt.Sprint("state ", flags), start(t, rusd, dir, adopt).state(t), want)
		}
	})
}

func TestAWALOfSeveralFilesAndEachEngine(t *testing.T) {
	if testing.Short() {
		t.Skip("it writes 200 MB")
	}
	m := start(t, etcds["3.6"], t.TempDir(), "--snapshot-count=20")
	for range 3 {
		m.Put(t, 200, 330_000)
		h.Need(m.Client.Delete(m.Ctx, "/k/", clientv3.WithPrefix()))(t)
		m.live(t)
	}
	want := m.state(t)
	m.Kill()
	files := h.Need(filepath.Glob(m.DataDir() + "/member/wal/*.wal"))(t)
	equal(t, "several files", len(files) > 2, true)
	// As etcd purges.
	h.Check(t, os.Remove(files[0]))
	for _, engine := range []string{"redb", "sled", "store"} {
		m := start(t, rusd, clone(t, m.Dir), adopt, "--storage-engine="+engine)
		equal(t, engine, m.state(t), want)
		only(t, m.DataDir()+"/member/snap/db/engine-*-"+engine)
		m.Kill()
	}
}
