package adopt

import (
	"os"
	"slices"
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
	serve := func(flags ...string) {
		t.Helper()
		start(t, rusd, t.TempDir(), flags...).stop(t)
	}
	findsNothing := func(flags ...string) {
		t.Helper()
		contains(t, refusal(t, rusd, t.TempDir(), flags...), "has nothing to adopt. Give the data directory")
	}
	findsNothing(at("/beside-a-running-etcd")...)
	etcd.stop(t)
	serve("--data-dir=" + dir + "/sibling/without-the-flag")
	// A member with data restarts.
	serve(at("/sibling/without-the-flag")...)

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

	serve(at("/data")...)
	// The sibling is rusd's now.
	findsNothing(automatic...)
}
