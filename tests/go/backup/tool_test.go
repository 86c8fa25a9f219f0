package backup

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestRusdutlPrintsWhatEtcdutlPrints(t *testing.T) {
	m := rusd.start(t, "")
	revision := fmt.Sprint(m.WriteHistory(t))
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

// logged returns what a tool writes to standard error, without times, places
// in the code, the values of sizes, and the lines of the bbolt library.
func (k kind) logged(t *testing.T, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), k.tool, args...)
	cmd.Env, cmd.Stderr = h.CleanEnv(), &stderr
	cmd.Run()
	lines := []string{fmt.Sprint("failed: ", !cmd.ProcessState.Success())}
	for line := range strings.Lines(stderr.String()) {
		if strings.Contains(line, "\tbbolt\t") {
			continue
		}
		parts := append(strings.Split(strings.TrimSpace(line), "\t"), "{}")
		if len(parts) < 5 {
			lines = append(lines, parts[0])
			continue
		}
		if strings.Contains(parts[3], "defragmenting") {
			var fields map[string]any
			h.Check(t, json.Unmarshal([]byte(parts[4]), &fields))
			parts[4] = fmt.Sprint(fields["path"], slices.Sorted(maps.Keys(fields)))
		}
		lines = append(lines, parts[1]+" "+parts[3]+" "+parts[4])
	}
	return strings.Join(lines, "\n")
}

func TestRusdutlLogsWhatEtcdutlLogs(t *testing.T) {
	m := rusd.start(t, "")
	m.WriteHistory(t)
	file, dir := m.save(t), filepath.Join(t.TempDir(), "data")
	whole := h.Need(os.ReadFile(file))(t)
	h.Check(t, os.WriteFile(file+".bare", whole[:len(whole)-32], 0o600))
	whole[len(whole)-1]++
	h.Check(t, os.WriteFile(file+".wrong", whole, 0o600))
	restore := "--data-dir " + dir + " snapshot restore " + file
	for _, commands := range [][]string{
		{restore + " --bump-revision 0x10 --mark-compacted --wal-dir= --initial-cluster default=http://localhost:2380,b=http://localhost:1"},
		{restore, "--data-dir " + dir + " defrag"},
		{restore, "migrate --target-version 3.7 --data-dir " + dir},
		{restore, restore},
		{restore + ".bare"}, {restore + ".wrong"}, {restore + ".missing"}, {restore + " --bump-revision 1"},
		{restore + " " + keepHistory},
	} {
		logs := map[kind]string{}
		for _, k := range []kind{etcd, rusd} {
			h.Check(t, os.RemoveAll(dir))
			for _, command := range commands {
				// This is rusdutl's default.
				if k == etcd && command == restore {
					command += " --bump-revision=1000000000 --mark-compacted"
				}
				logs[k] = k.logged(t, strings.Fields(command)...)
			}
		}
		if _, failure, failed := strings.Cut(logs[etcd], "\nError: "); failed {
			// rusdutl adds the remedy.
			equal(t, logs[rusd]+"\nhas "+failure, strings.Contains(logs[rusd], "\nError: "+failure), true)
		} else {
			equal(t, fmt.Sprint(commands), logs[rusd], logs[etcd])
		}
	}
}

func TestOnlyAnExportForEtcdNamesItsQuota(t *testing.T) {
	m := rusd.start(t, "")
	file, dir := m.save(t), t.TempDir()
	for _, flags := range [][]string{nil, {"--target-version=3.6"}} {
		args := append([]string{"snapshot", "export", file, fmt.Sprint(dir, "/", len(flags))}, flags...)
		printed := string(h.Need(exec.CommandContext(t.Context(), rusd.tool, args...).CombinedOutput())(t))
		equal(t, printed, strings.Contains(printed, "etcd needs a --quota-backend-bytes"), flags != nil)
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
	refused(t, "holds no data", "defrag", "--data-dir", t.TempDir())
}

func TestDefragAndMigrateKeepTheData(t *testing.T) {
	m := rusd.start(t, "")
	m.Put(t, 100, 100_000)
	// What is compacted before it has left the engine's cache takes no space to give back.
	h.Check(t, m.Terminate(h.Patience))
	m = rusd.start(t, m.Dir)
	for _, step := range [][2]string{
		{"defrag", "store"}, {"migrate --storage-engine=sled", "sled"}, {"migrate --target-version=3.6", "sled"},
		{"migrate --storage-engine=store", "store"}, {"migrate --storage-engine=sled", "sled"}, {"migrate --storage-engine=redb", "redb"},
		{"migrate --storage-engine=store", "store"}, {"migrate --storage-engine=redb", "redb"},
	} {
		m.liveAndCompact(t)
		want := m.State(t)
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
		equal(t, "state after "+step[0], m.State(t), want)
	}
}

func TestCheckSaysWhatIsWrongAndWhatToDo(t *testing.T) {
	m := rusd.start(t, "")
	m.WriteHistory(t)
	m = m.move(t, rusd)
	m.WriteHistory(t)
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := os.Stat(m.DataDir() + "/member/snap/db/CHECKPOINT")
		return err
	}))
	want := m.State(t)
	h.Check(t, m.Terminate(h.Patience))
	args := []string{"check", "--data-dir", m.DataDir()}
	equal(t, "sound parts", strings.Count(run(t, rusd.tool, args...), " ok: "), 3)
	damage := func(pattern string) {
		file := h.Need(os.OpenFile(h.Need(filepath.Glob(m.DataDir() + pattern))(t)[0], os.O_WRONLY, 0))(t)
		defer file.Close()
		h.Need(file.WriteAt([]byte(strings.Repeat("damage", 100)), 40))(t)
		if strings.HasSuffix(pattern, ".store") {
			// It has a second meta page.
			h.Need(file.WriteAt([]byte("damage"), 4096+40))(t)
		}
	}

	damage("/member/snap/db/engine-*/data.store")
	refused(t, "it rebuilds its storage", args...)
	m = rusd.start(t, m.Dir)
	equal(t, "state", m.State(t), want)
	h.Check(t, m.Terminate(h.Patience))

	damage("/member/snap/db/checkpoint-*")
	refused(t, "checkpoint damaged", args...)
	damage("/member/snap/db/engine-*/data.store")
	refused(t, "backup", args...)
	damage("/member/wal/*.raftlog")
	refused(t, "log damaged", args...)
}

// A script of release d290ad7 may name that release's default engine to the server alone.
func TestTheFirstStartConvertsRestoredDataToTheNamedEngine(t *testing.T) {
	m := rusd.start(t, "")
	m.WriteHistory(t)
	want := m.State(t)
	h.Check(t, m.Terminate(h.Patience))
	m = rusd.start(t, rusd.restore(t, m.DataDir()), "--storage-engine=redb")
	equal(t, "state", m.State(t), want)
	equal(t, "engines", len(h.Need(filepath.Glob(m.DataDir()+"/member/snap/db/engine-*-redb"))(t)), 1)
}
