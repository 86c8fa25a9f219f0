package backup

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

const hasSuccessor = "this cluster has a successor"

// restoreBeside starts a cluster of one from the newest point of an archive, and waits until it has uploaded there.
func restoreBeside(t *testing.T, url string) member {
	t.Helper()
	dir := t.TempDir()
	run(t, rusd.tool, "backup", "restore", url, "--data-dir", filepath.Join(dir, "data"))
	m := rusd.start(t, dir, "--backup-url="+url)
	m.backUp(t, 0, "timeline 2")
	return m
}

func awaitReadiness(t *testing.T, s *h.Server, text string) {
	t.Helper()
	h.Check(t, h.UntilSlowly(h.Patience, func() error {
		response, err := (&http.Client{Timeout: h.Patience}).Get(s.ClientURL + "/readyz")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if body := string(h.Must(io.ReadAll(response.Body))); !strings.Contains(body, text) {
			return fmt.Errorf("/readyz lacks %q: %s\n%s", text, body, s.LogTail(20))
		}
		return nil
	}))
}

func threeWithBackup(t *testing.T, url string) (*h.Cluster, member) {
	t.Helper()
	kind := h.Options{Bin: rusd.server}
	c := h.Need(h.StartCluster([]h.Options{kind, kind, kind}, quickBackup, "--backup-url="+url))(t)
	t.Cleanup(c.Close)
	first := connect(t, c.Members[0].Server, "root")
	h.Need(first.Client.Put(first.Ctx, "k", "archived"))(t)
	first.backUp(t, 0, "timeline 1")
	// Each member records its timeline when it first lists the archive.
	for _, m := range c.Members {
		h.Check(t, h.Until(h.Patience, func() error {
			if record, _ := os.ReadFile(m.DataDir() + "/member/snap/db/BACKUP_LINEAGE"); !strings.HasPrefix(string(record), "own") {
				return fmt.Errorf("%s has not recorded its timeline", m.Name)
			}
			return nil
		}))
	}
	return c, first
}

func TestAnOldClusterWaitsForItsSuccessorUntilItGetsAnotherURL(t *testing.T) {
	t.Parallel()
	archive := t.TempDir()
	url := "file://" + archive
	c, first := threeWithBackup(t, url)
	h.Need(first.Client.Put(first.Ctx, "k", "old"))(t)
	for _, m := range c.Members {
		m.Kill()
	}
	successor := restoreBeside(t, url)
	objects := func() string { return fmt.Sprint(h.Must(filepath.Glob(archive + "/00000001/log/*"))) }
	before := objects()

	for _, m := range c.Members {
		h.Check(t, m.Relaunch())
	}
	for _, m := range c.Members {
		awaitReadiness(t, m.Server, hasSuccessor)
		awaitReadiness(t, m.Server, "uploads timeline 2")
	}
	for _, m := range c.Members {
		h.Check(t, m.Terminate(h.Patience))
		equal(t, "the starts of "+m.Name+" that have served", strings.Count(m.LogTail(10_000), "ready to serve client requests"), 1)
	}
	equal(t, "the old timeline", objects(), before)
	successor.backUp(t, 0, "timeline 2")

	another := "file://" + t.TempDir()
	for _, m := range c.Members {
		m.AddFlags("--backup-url=" + another)
		h.Check(t, m.Relaunch())
	}
	awaitReadiness(t, first.Server, "ok")
	connect(t, first.Server, "root").backUp(t, 0, "timeline 1")
	equal(t, "the old cluster's key", archived(t, another, "k"), "k\nold\n")
}

func TestADrillWithTheSameURLStopsNoIdleProduction(t *testing.T) {
	t.Parallel()
	dir, url := t.TempDir(), "file://"+t.TempDir()
	production := rusd.start(t, dir, quickBackup, "--backup-url="+url).secure(t)
	production.backUp(t, 0, "timeline 1")
	restoreBeside(t, url)
	production.awaitFinding(t, "a second cluster uploads to it: timeline 2")
	production.Kill()
	production = rusd.start(t, dir, quickBackup, "--backup-url="+url)
	h.Need(production.Client.Put(production.Ctx, "k", "after the restart"))(t)
	equal(t, "production has waited", production.hasLogged(hasSuccessor), false)
}

func TestADrillStopsNoProductionWhoseArchiveWasCutOff(t *testing.T) {
	t.Parallel()
	archive, mount := t.TempDir(), filepath.Join(t.TempDir(), "mount")
	h.Check(t, os.Symlink(archive, mount))
	c, first := threeWithBackup(t, "file://"+mount)
	h.Check(t, os.Remove(mount))
	h.Check(t, os.WriteFile(mount, nil, 0o600))
	restoreBeside(t, "file://"+archive)
	h.Need(first.Client.Put(first.Ctx, "k", "beside the drill"))(t)

	// Only the restarted member reaches the archive, so it finds the drill as a successor.
	last := c.Members[2]
	last.Kill()
	last.AddFlags("--backup-url=file://" + archive)
	h.Check(t, last.Restart())
	restarted := connect(t, last.Server, "root")
	awaitReadiness(t, last.Server, "ok")
	h.Need(restarted.Client.Put(restarted.Ctx, "k", "after the restart"))(t)
}
