package adopt

import (
	"os"
	"slices"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestAWrongDataDirDoesNotBootstrap(t *testing.T) {
	t.Parallel()
	etcd := start(t, etcds["3.7"], t.TempDir())
	dir := etcd.Dir
	at := func(path string, more ...string) []string {
		return slices.Concat([]string{adopt, "--data-dir=" + dir + path}, more)
	}
	serve := func(warns bool, flags ...string) {
		t.Helper()
		m := start(t, rusd, t.TempDir(), flags...)
		m.stop(t)
		equal(t, "warns", strings.Contains(m.LogTail(1000), "nothing was adopted"), warns)
	}
	serve(true, at("/beside-a-running-etcd")...)
	etcd.stop(t)
	// The member restarts.
	serve(false, at("/beside-a-running-etcd")...)
	serve(false, "--data-dir="+dir+"/without-the-flag")

	// The member tries to join, and leaves a directory without data.
	contains(t, refusal(t, rusd, t.TempDir(), at("/failed", "--initial-cluster-state=existing")...), "cannot fetch cluster info")
	h.Check(t, os.Mkdir(dir+"/automatic", 0o700))
	automatic := at("/automatic", "--auto-membership", "--auto-membership-token=0123456789abcdef")
	link := t.TempDir() + "/link"
	h.Check(t, os.Symlink(dir+"/automatic", link))
	for _, flags := range [][]string{
		{adopt, "--data-dir=" + link},
		at(""), at("/data/default"), at("/data/member"), at("/default"), at("/failed"),
		at("/default", "--wal-dir="+dir+"/data/member/wal"), automatic,
	} {
		contains(t, refusal(t, rusd, dir, flags...), "start with --data-dir "+dir+"/data.", "remove "+adopt)
	}

	serve(false, at("/data")...)
	// The sibling is rusd's now.
	serve(true, automatic...)
}
