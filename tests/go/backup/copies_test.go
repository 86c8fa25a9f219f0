package backup

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestACopyOfTheStorageIsRestoredUnderAnyName(t *testing.T) {
	for _, engine := range []string{"redb", "sled", "store"} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			m := rusd.start(t, "", "--storage-engine="+engine)
			m.liveAndCompact(t)
			want := m.State(t)
			h.Check(t, m.Terminate(h.Patience))
			for name, script := range map[string]string{
				"snapshot.db":    "cp -r $0/member/snap/db snapshot.db",
				"snap/db":        "tar -C $0/member -c snap | tar -x",
				"member/snap/db": "tar -C $0 -c member/snap/db | tar -x",
				"member":         "cp -r $0/member/snap/db member",
			} {
				dir := t.TempDir()
				run(t, "sh", "-ec", "cd $1; "+script, m.DataDir(), dir)
				before, source := tree(t, dir), filepath.Join(dir, name)
				refused(t, "--skip-hash-check", "snapshot", "restore", source, "--data-dir", t.TempDir())
				equal(t, name, rusd.start(t, rusd.restore(t, source, "--skip-hash-check")).State(t), want)
				// Like a snapshot, one copy serves all members.
				rusd.restore(t, source, "--skip-hash-check", "--initial-cluster=default=http://localhost:2380,b=http://localhost:2381")
				equal(t, "files", tree(t, dir), before)
			}
		})
	}
}

func TestACopyFromARunningMemberSaysWhatItLacks(t *testing.T) {
	m := rusd.start(t, "", "--checkpoint-interval=1s", "--snapshot-catchup-entries=5", "--engine-persist-interval=100ms")
	m.Put(t, 40, 1_000_000)
	store := m.DataDir() + "/member/snap/db"
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := os.Stat(store + "/CHECKPOINT")
		return err
	}))
	want := m.State(t)
	h.Check(t, m.Terminate(h.Patience))
	m = rusd.start(t, m.Dir, unflushed...)
	m.Put(t, 1, 1)
	source := t.TempDir() + "/copy"
	run(t, "cp", "-r", store, source)
	restore := func(flag string) (dir, said string) {
		dir = t.TempDir()
		cmd := exec.Command(rusd.tool, "snapshot", "restore", source, "--skip-hash-check", keepHistory, flag, "--data-dir", dir+"/data")
		out, err := cmd.CombinedOutput()
		equal(t, fmt.Sprint("the error of ", string(out)), err, nil)
		return dir, string(out)
	}
	dir, said := restore("--allow-missing-writes=false")
	equal(t, said, strings.Contains(said, "may lack the last writes"), true)
	equal(t, "state", rusd.start(t, dir).State(t), want)

	// The member has overwritten blocks while they were copied.
	h.Check(t, os.Truncate(h.Need(filepath.Glob(source + "/engine-*/data.store"))(t)[0], 1000))
	refused(t, "Its checkpoint ends at revision", "snapshot", "restore", source, "--skip-hash-check", "--data-dir", t.TempDir())
	_, said = restore("--allow-missing-writes")
	equal(t, said, strings.Contains(said, "Its checkpoint ends at revision"), true)
	run(t, "sh", "-c", "rm -r $0/CHECKPOINT* $0/checkpoint-*", source)
	refused(t, "written while it was copied", "snapshot", "restore", source, "--skip-hash-check", "--data-dir", t.TempDir())
}
