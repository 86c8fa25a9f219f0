package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// unflushed keeps all writes of a member out of its storage engine's files.
var unflushed = []string{"--engine-persist-interval=1h", "--engine-persist-bytes=1073741824"}

func TestAKilledMemberIsReadWithItsLogAndLeftUnchanged(t *testing.T) {
	for _, engine := range []string{"redb", "sled", "store"} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			m := rusd.start(t, "", "--storage-engine="+engine)
			m.liveAndCompact(t)
			m = m.secure(t)
			h.Check(t, m.Terminate(h.Patience))
			m = rusd.start(t, m.Dir, unflushed...)
			m.WriteHistory(t)
			want, dir := m.State(t), m.DataDir()
			refused(t, "in use", "hashkv", dir+"/member/snap/db", "--timeout=1ms")
			m.Kill()
			refused(t, "Omit --without-log", "snapshot", "export", dir, t.TempDir()+"/db", "--without-log")
			for _, format := range []int{2, 1} {
				if format == 1 {
					toFormat1(t, dir)
				}
				before, file := tree(t, dir), filepath.Join(t.TempDir(), "db")
				equal(t, "restored state", rusd.start(t, rusd.restore(t, dir+"/member/snap/db")).State(t), want)
				run(t, rusd.tool, "snapshot", "export", dir, file)
				equal(t, "exported state", etcd.start(t, etcd.restore(t, file)).State(t), want)
				equal(t, "status", run(t, rusd.tool, "snapshot", "status", dir+"/member/snap/db"), run(t, etcd.tool, "snapshot", "status", file))
				equal(t, "hashkv", run(t, rusd.tool, "hashkv", dir), run(t, etcd.tool, "hashkv", file))
				equal(t, "files", tree(t, dir), before)
			}
		})
	}
}

func TestAMemberWithAWalDirAndDamagedStorageIsRead(t *testing.T) {
	wal := t.TempDir()
	m := rusd.start(t, "", "--wal-dir="+wal)
	m.WriteHistory(t)
	want := m.State(t)
	h.Check(t, m.Terminate(h.Patience))
	refused(t, "--source-wal-dir", "snapshot", "export", m.DataDir(), filepath.Join(t.TempDir(), "db"))
	hash, _, _ := strings.Cut(run(t, rusd.tool, "hashkv", m.DataDir()), ",")
	equal(t, "hash of the storage alone", strings.Contains(want, "hash "+hash+" "), true)
	equal(t, "state without the log", rusd.start(t, rusd.restore(t, m.DataDir(), "--without-log")).State(t), want)

	file := h.Need(filepath.Glob(m.DataDir() + "/member/snap/db/engine-*/data.store"))(t)[0]
	h.Check(t, os.WriteFile(file, []byte(strings.Repeat("damage", 100)), 0o600))
	before := tree(t, m.DataDir()) + tree(t, wal)
	equal(t, "state", rusd.start(t, rusd.restore(t, m.DataDir(), "--source-wal-dir", wal)).State(t), want)
	equal(t, "files", tree(t, m.DataDir())+tree(t, wal), before)
}

func TestARemovedMemberAndOneThatLostDataAreReadOnlyOnRequest(t *testing.T) {
	kinds := []h.Options{{Bin: rusd.server}, {Bin: rusd.server}, {Bin: rusd.server}}
	c := h.Need(h.StartCluster(kinds, "--strict-reconfig-check=false"))(t)
	defer c.Close()
	stays, removed, lost := c.Members[0], c.Members[1], c.Members[2]
	m := connect(t, stays.Server, "")
	m.WriteHistory(t)
	want, older := m.Keys(t, 0), filepath.Join(t.TempDir(), "member")
	for _, other := range c.Members[1:] {
		equal(t, "keys of "+other.Name, connect(t, other.Server, "").Keys(t, 0), want)
	}

	// Its directory is replaced by the copy from before its last start.
	h.Check(t, lost.Terminate(h.Patience))
	run(t, "cp", "-r", lost.DataDir()+"/member", older)
	h.Check(t, lost.Restart())
	connect(t, lost.Server, "").Keys(t, 0)
	h.Check(t, c.Remove(removed, stays))
	h.Need(removed.AwaitEnd(h.Patience))(t)
	h.Check(t, lost.Terminate(h.Patience))
	h.Check(t, os.RemoveAll(lost.DataDir()+"/member"))
	h.Check(t, os.Rename(older, lost.DataDir()+"/member"))
	h.Check(t, lost.Relaunch())
	h.Need(lost.AwaitEnd(h.Patience))(t)
	refused(t, "has lost data", "check", "--data-dir", lost.DataDir())

	for reason, stopped := range map[string]*h.Member{"was removed": removed, "has lost data": lost} {
		refused(t, reason, "snapshot", "restore", stopped.DataDir(), "--data-dir", t.TempDir())
		refused(t, reason, "snapshot", "export", stopped.DataDir(), t.TempDir()+"/db")
		equal(t, "keys from "+stopped.Name, rusd.start(t, rusd.restore(t, stopped.DataDir(), "--allow-missing-writes")).Keys(t, 0), want)
	}
}

func TestMembersRestoredByEitherToolFormOneCluster(t *testing.T) {
	source := etcd.start(t, "")
	source.liveAndCompact(t)
	want, file := source.Keys(t, 0), source.save(t)
	// The first two start first, so one of them leads.
	for n, kinds := range [][]kind{{etcd, etcd, rusd}, {etcd, rusd, etcd}, {rusd, rusd, etcd}, {etcd, etcd, rusd}} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			c := &h.Cluster{}
			defer c.Close()
			var founders []string
			for _, k := range kinds {
				m := h.Need(c.Reserve(h.Options{Bin: k.server}))(t)
				founders = append(founders, m.Name+"="+m.PeerURL)
			}
			all, bumps := c.Members, n == 3
			for i, m := range all {
				run(t, kinds[i].tool, "--data-dir", m.DataDir(), "snapshot", "restore", file, "--name", m.Name,
					"--initial-cluster", strings.Join(founders, ","), "--initial-advertise-peer-urls", m.PeerURL,
					fmt.Sprint("--bump-revision=", 1000*(n/3)), fmt.Sprint("--mark-compacted=", bumps))
			}
			for _, c.Members = range [][]*h.Member{all[:2], all[2:]} {
				err := c.Found(founders)
				c.Members = all
				h.Check(t, err)
			}
			for _, m := range all {
				equal(t, "keys of "+m.Name, connect(t, m.Server, "").Keys(t, 0), want)
			}
			// Each leads in turn, and all apply its writes alike.
			for _, m := range all {
				leader := connect(t, h.Need(c.Leader())(t).Server, "")
				h.Need(leader.Client.MoveLeader(leader.Ctx, m.ID))(t)
				client := connect(t, m.Server, "")
				client.Put(t, 1, 1)
				state := client.State(t)
				for _, other := range all {
					follower := connect(t, other.Server, "")
					follower.Keys(t, 0)
					equal(t, "state of "+other.Name, follower.State(t), state)
				}
			}
		})
	}
}

// Members that start without data have the log of members that etcdutl restored.
func TestARestoredMemberDoesNotFollowALeaderThatWasNotRestored(t *testing.T) {
	source := etcd.start(t, "")
	source.Put(t, 2, 1)
	file := source.save(t)
	for n, empty := range []kind{etcd, rusd} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			c := &h.Cluster{}
			defer c.Close()
			var founders []string
			for _, k := range []kind{empty, empty, rusd} {
				m := h.Need(c.Reserve(h.Options{Bin: k.server}))(t)
				founders = append(founders, m.Name+"="+m.PeerURL)
			}
			all, restored := c.Members, c.Members[2]
			run(t, rusd.tool, "--data-dir", restored.DataDir(), "snapshot", "restore", file, "--name", restored.Name,
				"--initial-cluster", strings.Join(founders, ","), "--initial-advertise-peer-urls", restored.PeerURL)
			c.Members = all[:2]
			h.Check(t, c.Found(founders))
			c.Members = all[2:]
			ended := make(chan error, 1)
			go func() { ended <- c.Found(founders) }()
			refusal := awaitLogged(restored, "refusing to follow the leader")
			restored.Kill()
			err := <-ended
			c.Members = all
			h.Check(t, refusal)
			if err == nil {
				t.Error("the restored member serves")
			}
		})
	}
}

// awaitLogged waits until the log of a member has the text.
func awaitLogged(m *h.Member, text string) error {
	return h.Until(h.Patience, func() error {
		if log, _ := os.ReadFile(m.LogPath()); !strings.Contains(string(log), text) {
			return fmt.Errorf("%s has not logged %q: %s", m.Name, text, log)
		}
		return nil
	})
}

// restoredByEtcdutl reserves three members of rusd, and restores a file on each for which one is given.
func restoredByEtcdutl(t *testing.T, files ...string) (c *h.Cluster, all []*h.Member, initial []string) {
	t.Helper()
	c = &h.Cluster{}
	for range 3 {
		m := h.Need(c.Reserve(h.Options{Bin: rusd.server}))(t)
		initial = append(initial, m.Name+"="+m.PeerURL)
	}
	all = c.Members
	t.Cleanup(func() {
		c.Members = all
		c.Close()
	})
	for i, file := range files {
		run(t, etcd.tool, "--data-dir", all[i].DataDir(), "snapshot", "restore", file, "--name", all[i].Name,
			"--initial-cluster", strings.Join(initial, ","), "--initial-advertise-peer-urls", all[i].PeerURL)
	}
	return c, all, initial
}

func TestAMemberThatEtcdutlRestoredFromAnotherFileDoesNotServe(t *testing.T) {
	source := etcd.start(t, "")
	older := source.save(t)
	source.Put(t, 2, 1)
	newer := source.save(t)
	c, all, initial := restoredByEtcdutl(t, newer, newer, older)
	c.Members = all[:2]
	h.Check(t, c.Found(initial))
	c.Members = all[2:]
	ended := make(chan error, 1)
	go func() { ended <- c.Found(initial) }()
	refusal := awaitLogged(all[2], "the member waits")
	all[2].Kill()
	err := <-ended
	h.Check(t, refusal)
	if err == nil {
		t.Error("the member serves")
	}
}

func TestAnEmptyMemberGetsTheDataThatEtcdutlRestoredOnTheOthers(t *testing.T) {
	source := etcd.start(t, "")
	source.Put(t, 2, 1)
	want, file := source.Keys(t, 0), source.save(t)
	c, all, initial := restoredByEtcdutl(t, file, file)
	// The empty member bootstraps before it can see the others.
	c.Members = all[2:]
	ended := make(chan error, 1)
	go func() { ended <- c.Found(initial) }()
	h.Check(t, awaitLogged(all[2], "starting local member"))
	restored := *c
	restored.Members = all[:2]
	h.Check(t, restored.Found(initial))
	h.Check(t, <-ended)
	for _, m := range all {
		equal(t, "keys of "+m.Name, connect(t, m.Server, "").Keys(t, 0), want)
	}
}
