package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

func TestTheLongestRetentionAppliesUntilItsMemberIsRemoved(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	url, count := "file://"+dir, func(pattern string) int { return len(h.Must(filepath.Glob(dir + pattern))) }
	keeps := func(period string) h.Options {
		return h.Options{Bin: rusd.server, Flags: []string{"--backup-retention=" + period}}
	}
	c := h.Need(h.StartCluster([]h.Options{keeps("1s"), keeps("1s"), keeps("0")}, quickBackup, "--backup-url="+url, "--strict-reconfig-check=false"))(t)
	t.Cleanup(c.Close)
	h.Check(t, c.Lead(c.Members[2]))
	m, longest := connect(t, c.Members[0].Server, "root"), h.Need(c.Members[2].Status())(t).Header.MemberId
	m.writeUntil(t, "all records", func() bool { return count("/.rusd/retention/*") == 3 })
	m.awaitFinding(t, "Members differ in --backup-retention")
	old := m.awaitArchived(t, url).Windows[0].To.Revision

	// No running member has ever seen the third one.
	for _, member := range c.Members {
		member.Kill()
	}
	h.Check(t, c.Members[1].Relaunch())
	h.Check(t, c.Members[0].Respawn())
	h.Check(t, c.Lead(c.Members[0]))
	m.awaitArchived(t, url)
	m.mustRun(t, "backup", "now")
	// The runs of retention also merge, with a pack for each three seconds.
	packs := map[string]bool{}
	before := count("/*/log/*.pack")
	m.writeUntil(t, "three more packs", func() bool {
		for _, name := range h.Must(filepath.Glob(dir + "/*/log/*.pack")) {
			packs[name] = true
		}
		equal(t, "the old point is kept", oldestRevision(t, url) <= old, true)
		return len(packs) >= before+3
	})
	h.Need(m.Client.MemberRemove(m.Ctx, longest))(t)
	m.writeUntil(t, "the old point to expire", func() bool { return oldestRevision(t, url) > old })
}

func TestAnArchiveOnTheDataDiskStopsBeforeWritesDo(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		disk := namespace.Mount(t, t.TempDir(), 160<<20)
		url := "file://" + disk.Dir + "/archive"
		m := rusd.start(t, disk.Dir, quickBackup, "--backup-url="+url)
		m.awaitArchived(t, url)
		m.awaitFinding(t, "archive is on the data disk of")
		h.Check(t, os.WriteFile(disk.Dir+"/other", make([]byte, 90<<20-disk.Used()), 0o600))
		m.writeUntil(t, "uploads to stop", func() bool {
			h.Need(m.Client.Compact(m.Ctx, m.putRandom(t, 1)))(t)
			return m.hasLogged("the archive shares a disk")
		})
		m.awaitFinding(t, "short of space")
		m.putRandom(t, 1)
		equal(t, "alarms", len(h.Need(m.Client.AlarmList(m.Ctx))(t).Alarms), 0)
		h.Check(t, os.Remove(disk.Dir+"/other"))
		m.awaitArchived(t, url)
	})
}

func TestUndeleteWaitsForARateLimit(t *testing.T) {
	t.Parallel()
	url := "file://" + t.TempDir()
	m := rusd.start(t, t.TempDir(), quickBackup, "--backup-url="+url)
	m.Put(t, 30, 10)
	revision := m.awaitArchived(t, url).Windows[0].To.Revision
	h.Need(m.Client.Delete(m.Ctx, "/k/", clientv3.WithPrefix()))(t)
	m.mustRun(t, "limit", "set", "--prefix=/k/", "--requests-per-second=15")
	out := m.mustRun(t, "undelete", "/k/", "--from="+url, fmt.Sprint("--to-revision=", revision), "--yes")
	equal(t, out, strings.Contains(out, "Wrote 30 of 30"), true)
}
