package backup

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestRusdutlPrintsWhatEtcdutlPrints(t *testing.T) {
	m := rusd.start(t, "")
	revision := fmt.Sprint(m.live(t))
	file, link := m.save(t), filepath.Join(t.TempDir(), "etcdutl")
	h.Check(t, os.Symlink(rusd.tool, link))
	saved := h.Need(os.ReadFile(file))(t)
	for _, command := range [][]string{{"snapshot", "status"}, {"hashkv"}, {"hashkv", "--rev", revision}} {
		for _, form := range []string{"simple", "json", "fields", "table"} {
			// etcdutl writes to what it hashes.
			h.Check(t, os.WriteFile(file, saved, 0o600))
			args := append(append([]string{"-w", form}, command...), file)
			equal(t, fmt.Sprint(args), run(t, link, args...), run(t, etcd.tool, args...))
		}
	}
	for _, args := range [][]string{{"version"}, {"man"}, {"completion", "bash"}} {
		equal(t, args[0], strings.Contains(run(t, link, args...), "rusdutl"), true)
	}
}

func TestMistakesAreRefused(t *testing.T) {
	m := rusd.start(t, "")
	file, dir := m.save(t), t.TempDir()
	for flags, reason := range map[string]string{
		"--data-dir " + m.DataDir():                             "not empty",
		"--wal-dir " + m.DataDir():                              "not empty",
		"--bump-revision 5":                                     "go together",
		"--mark-compacted":                                      "go together",
		"--mark-compacted --bump-revision 18446744073709551615": "smaller",
		"--name other":                                          "does not include this member",
	} {
		refused(t, reason, append([]string{"snapshot", "restore", file, "--data-dir", dir}, strings.Fields(flags)...)...)
	}
	refused(t, "exists already", "snapshot", "export", file, file)
	refused(t, "in use", "defrag", "--data-dir", m.DataDir(), "--timeout", "1ms")
	refused(t, "holds no data", "defrag", "--data-dir", dir)
}

func TestDefragAndMigrateKeepTheData(t *testing.T) {
	m := rusd.start(t, "")
	m.put(t, 100, 100_000)
	// What is compacted before it has left the engine's cache takes no space to give back.
	h.Check(t, m.Terminate(h.Patience))
	m = rusd.start(t, m.Dir)
	for _, step := range [][2]string{
		{"defrag", "redb"}, {"migrate --storage-engine=sled", "sled"}, {"migrate --target-version=3.6", "sled"},
		{"migrate --storage-engine=store", "store"}, {"migrate --storage-engine=sled", "sled"}, {"migrate --storage-engine=redb", "redb"},
		{"migrate --storage-engine=store", "store"}, {"migrate --storage-engine=redb", "redb"},
	} {
		m.liveAndCompact(t)
		want := m.state(t)
		h.Check(t, m.Terminate(h.Patience))
		out := run(t, rusd.tool, append(strings.Fields(step[0]), "--data-dir", m.DataDir(), "-w", "json")...)
		var sizes struct{ Size, SizeBefore int }
		h.Check(t, json.Unmarshal([]byte(out), &sizes))
		if step[0] == "defrag" && sizes.Size >= sizes.SizeBefore {
			t.Errorf("nothing was given back: %s", out)
		}
		hash, _, _ := strings.Cut(run(t, rusd.tool, "hashkv", m.DataDir()), ",")
		equal(t, "hashkv is HashKV", strings.Contains(want, "hash "+hash+" "), true)
		m = rusd.start(t, m.Dir, "--storage-engine="+step[1])
		equal(t, "state after "+step[0], m.state(t), want)
	}
}

func TestCheckSaysWhatIsWrongAndWhatToDo(t *testing.T) {
	m := rusd.start(t, "")
	m.live(t)
	m = m.move(t, rusd)
	m.live(t)
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := os.Stat(m.DataDir() + "/member/snap/db/CHECKPOINT")
		return err
	}))
	want := m.state(t)
	h.Check(t, m.Terminate(h.Patience))
	args := []string{"check", "--data-dir", m.DataDir()}
	equal(t, "sound parts", strings.Count(run(t, rusd.tool, args...), " ok: "), 3)
	damage := func(pattern string) {
		file := h.Need(os.OpenFile(h.Need(filepath.Glob(m.DataDir() + pattern))(t)[0], os.O_WRONLY, 0))(t)
		defer file.Close()
		h.Need(file.WriteAt([]byte(strings.Repeat("damage", 100)), 40))(t)
	}

	damage("/member/snap/db/engine-*/data.redb")
	refused(t, "it rebuilds its storage", args...)
	m = rusd.start(t, m.Dir)
	equal(t, "state", m.state(t), want)
	h.Check(t, m.Terminate(h.Patience))

	damage("/member/snap/db/checkpoint-*")
	refused(t, "checkpoint damaged", args...)
	damage("/member/snap/db/engine-*/data.redb")
	refused(t, "backup", args...)
	damage("/member/wal/*.raftlog")
	refused(t, "log damaged", args...)
}
