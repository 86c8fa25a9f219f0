package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

func TestBothSidesReportAForkUntilOneLineIsRemoved(t *testing.T) {
	t.Parallel()
	dir, copied, url := t.TempDir(), t.TempDir(), "file://"+t.TempDir()
	flags := []string{quickBackup, "--backup-url=" + url}
	production := rusd.start(t, dir, flags...).secure(t)
	h.Need(production.Client.Put(production.Ctx, "k", "shared"))(t)
	production.backUp(t, 0, "timeline 1")
	h.Check(t, production.Terminate(h.Patience))
	run(t, "cp", "-a", dir+"/data", copied)

	staging := rusd.start(t, copied, flags...)
	h.Need(staging.Client.Put(staging.Ctx, "k", "staging"))(t)
	staging.backUp(t, 0, "timeline 1")
	production = rusd.start(t, dir, flags...)
	h.Need(production.Client.Put(production.Ctx, "k", "production"))(t)
	production.backUp(t, 0, "timeline 2")
	staging.awaitFinding(t, "needs --timeline 1")
	production.awaitFinding(t, "needs --timeline 2")
	staging.awaitFinding(t, "a second cluster uploads to it: timeline 2 of cluster")
	production.awaitFinding(t, "a second cluster uploads to it: timeline 1 of cluster")
	staging.Kill()

	// The store's times are set, so that no pause of this test can change the verdict.
	storedAt := func(moment time.Time) {
		timeline := strings.TrimPrefix(url, "file://") + "/00000001/"
		for _, path := range append(h.Must(filepath.Glob(timeline+"*/*")), timeline+"timeline.json") {
			h.Check(t, os.Chtimes(path, moment, moment))
		}
	}
	storedAt(time.Now().Add(time.Hour))
	refused(t, "timeline 1 is live", "backup", "remove", url, "--timeline=1", "--yes")
	storedAt(time.Now().Add(-time.Hour))
	production.awaitFinding(t, "it has timeline 1 of cluster")

	refused(t, "the archive has forked", "backup", "get", url, "k")
	refused(t, "nothing was deleted", "backup", "remove", url, "--timeline=1")
	equal(t, "staging's key", archived(t, url, "k", "--timeline=1"), "k\nstaging\n")
	out := run(t, rusd.tool, "backup", "remove", url, "--timeline=1", "--yes")
	equal(t, out, strings.Contains(out, "goes:  timeline 1") && strings.Contains(out, "a restore takes timeline 2"), true)
	equal(t, "the shared key", archived(t, url, "k", "--timeline=1"), "k\nshared\n")
	equal(t, "the newest key", archived(t, url, "k"), "k\nproduction\n")
	run(t, rusd.tool, "backup", "verify", url)
	production.awaitFinding(t, "The newest restorable state is")
}

func TestALostArchiveIsReplacedOnlyByCommandOrAtAnotherURL(t *testing.T) {
	t.Parallel()
	dir, archive := t.TempDir(), filepath.Join(t.TempDir(), "archive")
	m := rusd.start(t, dir, quickBackup, "--backup-url=file://"+archive).secure(t)
	m.backUp(t, 0, "timeline 1")
	m.Kill()
	h.Check(t, os.RemoveAll(archive))

	m = rusd.start(t, dir, quickBackup, "--backup-url=file://"+archive)
	m.awaitFinding(t, "no longer has the archive")
	m.backUp(t, 2, "mount its file system")
	m.backUp(t, 0, "timeline 1", "--take-over")
	m.Kill()
	rusd.start(t, dir, quickBackup, "--backup-url=file://"+t.TempDir()).backUp(t, 0, "timeline 1")
}

func TestANewMemberReportsTheArchiveOfItsPeersAsMissing(t *testing.T) {
	t.Parallel()
	archive, kind := filepath.Join(t.TempDir(), "archive"), h.Options{Bin: rusd.server}
	// With this interval, no upload races with the loss of the archive.
	c := h.Need(h.StartCluster([]h.Options{kind}, "--backup-interval=1h", "--backup-url=file://"+archive))(t)
	t.Cleanup(c.Close)
	run(t, h.RusdctlBin(), "backup", "now", "--endpoints="+c.Members[0].Addr, "--timeout=3m", "--command-timeout=1m", "--dial-timeout=1m")
	h.Check(t, os.Rename(archive, archive+".unmounted"))

	fresh := h.Need(c.Reserve(kind))(t)
	h.Check(t, c.AddLearner(fresh, c.Members[0]))
	h.Check(t, h.Until(2*h.Patience, func() error {
		if (member{Server: fresh.Server}).hasLogged("mount its file system") {
			return nil
		}
		return errors.New(fresh.LogTail(20))
	}))
	equal(t, "new timelines", len(h.Must(filepath.Glob(archive+"/*/timeline.json"))), 0)
}
