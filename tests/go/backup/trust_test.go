package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

// agePair returns the flags with the two halves of the key of a fixture. The private one has trailing spaces.
func agePair(t *testing.T) (identity, recipient string) {
	fixture := filepath.Join(h.Root(), "tests", "compatibility", "releases", "archive-1", "backup.tar.gz")
	text := run(t, "tar", "-xzOf", fixture, "key.txt")
	file := h.File(t, []byte(strings.ReplaceAll(text, "\n", "  \r\n")))
	return "--backup-identity=" + file, "--backup-recipient=" + regexp.MustCompile(`age1\w+`).FindString(text)
}

// backUp runs `rusdctl backup now`, and expects this exit status and text.
func (m member) backUp(t *testing.T, status int, text string, flags ...string) {
	t.Helper()
	got, out := m.rusdctl(t, "", append([]string{"backup", "now", "--timeout=3m"}, flags...)...)
	if got != status || !strings.Contains(out, text) {
		t.Fatalf("status %d, want %d and %q:\n%s\n%s", got, status, text, out, m.LogTail(20))
	}
}

func archived(t *testing.T, url, key string, flags ...string) string {
	t.Helper()
	return run(t, rusd.tool, append([]string{"backup", "get", url, key}, flags...)...)
}

func TestBackupNowReturnsWhenAllWritesAreRestorable(t *testing.T) {
	t.Parallel()
	url := "file://" + t.TempDir()
	kinds := []h.Options{{Bin: rusd.server}, {Bin: rusd.server}, {Bin: rusd.server}}
	c := h.Need(h.StartCluster(kinds, "--backup-interval=1h", "--backup-url="+url, "--bcrypt-cost=4"))(t)
	t.Cleanup(c.Close)
	root := connect(t, c.Members[0].Server, "root").secure(t)
	for i, asked := range c.Members {
		h.Need(root.Client.Put(root.Ctx, "k", fmt.Sprint("value", i)))(t)
		member{Server: asked.Server}.backUp(t, 0, "is restorable from timeline 1")
		equal(t, "the archived key", archived(t, url, "k"), fmt.Sprintf("k\nvalue%d\n", i))
	}
	run(t, rusd.tool, "backup", "verify", url)
}

func TestBackupNowPassesOverAnEtcdMember(t *testing.T) {
	t.Parallel()
	kinds := []h.Options{{Bin: h.EtcdBin()}, {Bin: rusd.server, Flags: []string{quickBackup, "--backup-url=file://" + t.TempDir()}}}
	c := h.Need(h.StartCluster(kinds))(t)
	t.Cleanup(c.Close)
	endpoints := "--endpoints=" + c.Members[0].Addr + "," + c.Members[1].Addr
	out := run(t, h.RusdctlBin(), "backup", "now", endpoints, "--timeout=3m", "--command-timeout=1m", "--dial-timeout=1m")
	equal(t, "a restorable point in "+out, strings.Contains(out, "is restorable from timeline 1"), true)
}

func TestAProofSaysWhatItHasVerified(t *testing.T) {
	t.Parallel()
	identity, recipient := agePair(t)
	for finding, flags := range map[string][]string{
		"A restore matched the cluster": {recipient, identity},
		"Only the checksums":            {recipient},
	} {
		url := "file://" + t.TempDir()
		m := rusd.start(t, t.TempDir(), append(flags, quickBackup, "--backup-verify-interval=1s", "--backup-url="+url)...)
		m = m.secure(t)
		m.liveAndCompact(t)
		m.awaitArchived(t, url)
		m.awaitFinding(t, finding)
		if len(flags) == 1 {
			m.backUp(t, 2, "ask a member that has --backup-identity", "--prove")
		} else {
			m.backUp(t, 0, "A restore matches", "--prove")
		}
		equal(t, "a failed proof", strings.Contains(m.LogTail(10_000), "the test restore failed"), false)
		m.Close()
	}
}

func TestAClusterThatLostItsDataTakesTheArchiveOnlyByCommand(t *testing.T) {
	t.Parallel()
	dir, url := t.TempDir(), "file://"+t.TempDir()
	m := rusd.start(t, dir, quickBackup, "--backup-url="+url).secure(t)
	h.Need(m.Client.Put(m.Ctx, "k", "precious"))(t)
	m.backUp(t, 0, "timeline 1")
	m.Kill()
	h.Check(t, os.RemoveAll(m.DataDir()))

	// With the archive's URL, an empty member would wait.
	m = rusd.start(t, dir)
	h.Need(m.Client.Put(m.Ctx, "k", "new"))(t)
	m.Kill()
	m = rusd.start(t, dir, quickBackup, "--backup-url="+url).secure(t)
	m.awaitFinding(t, "this cluster has no backup")
	m.backUp(t, 2, "rusdutl backup restore")
	equal(t, "the archived key", archived(t, url, "k"), "k\nprecious\n")
	m.backUp(t, 0, "timeline 2", "--take-over")
	equal(t, "the archived key", archived(t, url, "k"), "k\nnew\n")
	equal(t, "the old key", archived(t, url, "k", "--timeline=1"), "k\nprecious\n")
}

func TestEncryptionEndsOnlyByCommand(t *testing.T) {
	t.Parallel()
	identity, recipient := agePair(t)
	dir, url := t.TempDir(), "file://"+t.TempDir()
	m := rusd.start(t, dir, quickBackup, "--backup-url="+url, recipient).secure(t)
	h.Need(m.Client.Put(m.Ctx, "k", "encrypted"))(t)
	m.backUp(t, 2, "remove that from all members", "--end-encryption")
	m.backUp(t, 0, "timeline 1")
	h.Check(t, m.Terminate(h.Patience))

	m = rusd.start(t, dir, quickBackup, "--backup-url="+url)
	h.Need(m.Client.Put(m.Ctx, "k", "plain"))(t)
	m.awaitFinding(t, "the archive is encrypted")
	m.backUp(t, 2, "--end-encryption")
	equal(t, "the archived key", archived(t, url, "k", identity), "k\nencrypted\n")
	m.backUp(t, 0, "timeline 1", "--end-encryption")
	equal(t, "the archived key", archived(t, url, "k"), "k\nplain\n")
}

func TestUndeleteWritesAValueOfTheMaximumSize(t *testing.T) {
	t.Parallel()
	url, key := "file://"+t.TempDir(), "/k/"+strings.Repeat("long", 100)
	m := rusd.start(t, t.TempDir(), quickBackup, "--backup-url="+url, "--max-request-bytes=10000").secure(t)
	// A transaction has the key twice, so it is 400 bytes larger.
	value := strings.Repeat("v", 10_000-len(key)-100)
	// The first base snapshot must precede the point to restore.
	m.awaitArchived(t, url)
	revision := h.Need(m.Client.Put(m.Ctx, key, value))(t).Header.Revision
	h.Need(m.Client.Delete(m.Ctx, "/", clientv3.WithPrefix()))(t)
	m.awaitArchived(t, url)
	status, out := m.rusdctl(t, "", "undelete", "/k/", "--from", url, "--to-revision", fmt.Sprint(revision), "--yes")
	equal(t, out, status, 0)
	equal(t, "the value", string(h.Need(m.Client.Get(m.Ctx, key))(t).Kvs[0].Value), value)
}
