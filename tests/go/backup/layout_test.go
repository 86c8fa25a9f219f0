package backup

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// tree sums up the names and modes below a directory, and the contents and
// modification times of its files. etcd creates and removes a file to see whether
// it may write, which changes the time of a directory.
func tree(t *testing.T, dir string) string {
	t.Helper()
	var lines strings.Builder
	h.Check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		fmt.Fprintln(&lines, path, info.Mode())
		if !info.Mode().IsRegular() {
			return nil
		}
		content, err := os.ReadFile(path)
		fmt.Fprintf(&lines, "  %d %.8x\n", info.ModTime().UnixNano(), sha256.Sum256(content))
		return err
	}))
	return lines.String()
}

// toFormat1 lays a stopped member's directory out as the first versions did.
func toFormat1(t *testing.T, dir string) {
	t.Helper()
	h.Check(t, os.Rename(dir+"/member/wal", dir+"/log"))
	h.Check(t, os.Rename(dir+"/member/snap/db", dir+"/store"))
	h.Check(t, os.Rename(dir+"/member/LOCK", dir+"/LOCK"))
	h.Check(t, os.WriteFile(dir+"/FORMAT", []byte("rusd data format 1\n"), 0o600))
	h.Check(t, os.RemoveAll(dir+"/member"))
}

// refusal returns the log of a server that has to fail at its start.
func (k kind) refusal(t *testing.T, dir string, flags ...string) string {
	t.Helper()
	s := k.launch(t, dir, flags...)
	if h.Need(s.AwaitEnd(h.Patience))(t) == 0 {
		t.Fatalf("%s has ended without an error\n%s", k.server, s.LogTail(20))
	}
	return s.LogTail(100)
}

func TestEtcdRefusesTheDirectoryOfRusdWithoutWriting(t *testing.T) {
	eachEtcd(t, func(t *testing.T, k kind) {
		wal := t.TempDir()
		for _, flags := range [][]string{nil, {"--wal-dir=" + wal}} {
			m := rusd.start(t, "", flags...)
			m.Put(t, 1, 1)
			m.Kill()
			before := tree(t, m.DataDir()) + tree(t, wal)
			log := k.refusal(t, m.Dir, flags...)
			equal(t, log, strings.Contains(log, "is a directory"), true)
			equal(t, "files", tree(t, m.DataDir())+tree(t, wal), before)
		}
	})
}

func TestADirectoryWithDataOfBothServersIsRefusedAndThenMigrated(t *testing.T) {
	m := rusd.start(t, "")
	m.WriteHistory(t)
	want := m.State(t)
	m.Kill()
	toFormat1(t, m.DataDir())
	etcd.start(t, m.Dir).Kill()
	log := rusd.refusal(t, m.Dir)
	equal(t, log, strings.Contains(log, "both rusd and Go etcd"), true)
	h.Check(t, os.Rename(m.DataDir()+"/member", m.Dir+"/aside"))
	equal(t, "state", rusd.start(t, m.Dir).State(t), want)
	equal(t, "files", fmt.Sprint(h.Need(os.ReadDir(m.DataDir()))(t)), "[d member/]")
}

func TestScriptsDeleteAndReplaceMember(t *testing.T) {
	m := rusd.start(t, "")
	m.WriteHistory(t)
	want, restored := m.State(t), rusd.restore(t, m.save(t))
	m.Kill()
	h.Check(t, os.RemoveAll(m.DataDir()+"/member"))
	m = rusd.start(t, m.Dir)
	equal(t, "keys after a reset", strings.HasPrefix(m.Keys(t, 0), "0 keys"), true)
	m.Kill()
	h.Check(t, os.RemoveAll(m.DataDir()+"/member"))
	run(t, "cp", "-r", restored+"/data/member", m.DataDir())
	equal(t, "state", rusd.start(t, m.Dir).State(t), want)
}

func TestALogWithoutItsMemberIsRefused(t *testing.T) {
	flag := "--wal-dir=" + t.TempDir()
	m := rusd.start(t, "", flag)
	m.Put(t, 1, 1)
	want := m.State(t)
	m.Kill()
	// A start without the flag leaves nothing that is in the way later.
	rusd.refusal(t, m.Dir)
	h.Check(t, os.Rename(m.DataDir()+"/member", m.Dir+"/aside"))
	log := rusd.refusal(t, m.Dir, flag)
	equal(t, log, strings.Contains(log, "holds a Raft log, but"), true)
	h.Check(t, os.Rename(m.Dir+"/aside", m.DataDir()+"/member"))
	equal(t, "state", rusd.start(t, m.Dir, flag).State(t), want)
}
