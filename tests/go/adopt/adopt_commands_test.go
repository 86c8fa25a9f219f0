package adopt

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestPrintedCommandsDeleteOnlyTheKeptFiles(t *testing.T) {
	t.Parallel()
	for label, name := range map[string]string{"space": "etcd copy", "syntax": "etcd 'a' \"$b\" *", "newline": "etcd\ncopy"} {
		t.Run(label, func(t *testing.T) {
			parent := t.TempDir()
			sibling, dir := filepath.Join(parent, "etcd"), filepath.Join(parent, name)
			h.Check(t, os.Mkdir(sibling, 0o700))
			h.Check(t, os.Mkdir(dir, 0o700))
			paste := func(command, kept string) {
				t.Helper()
				equal(t, "files with "+kept+" before", strings.Contains(tree(t, dir), kept), true)
				shell := exec.CommandContext(t.Context(), "sh", "-c", command)
				shell.Dir = t.TempDir()
				if out, err := shell.CombinedOutput(); err != nil {
					t.Fatalf("%s: %v\n%s", command, err, out)
				}
				h.Need(os.Stat(sibling))(t)
				equal(t, "files with "+kept+" after", strings.Contains(tree(t, dir), kept), false)
			}

			start(t, h.EtcdBin(), dir).stop(t)
			m := start(t, rusd, dir, adopt)
			m.stop(t)
			var command string
			field := regexp.MustCompile(`"delete_with":("(\\.|[^"])*")`).FindStringSubmatch(m.LogTail(1000))
			h.Check(t, json.Unmarshal([]byte(field[1]), &command))
			paste(command, "etcd-kept-")

			said := h.Need(exec.CommandContext(t.Context(), h.RusdutlBin(), "revert", "--data-dir", m.DataDir()).Output())(t)
			paste(regexp.MustCompile("rm -r .*").FindString(string(said)), ".reverted")
			start(t, h.EtcdBin(), dir).stop(t)
		})
	}
}

func TestDoctorWarnsOfASidecarBeforeAndAfterTheAdoption(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, command := range [][]string{{h.EtcdBin()}, {rusd, adopt}} {
		m := start(t, command[0], dir, command[1:]...)
		warns := func() bool {
			said := h.Need(exec.Command(h.RusdctlBin(), "doctor", "--dial-timeout=1m", "--command-timeout=1m", "--endpoints", m.Addr).Output())(t)
			return strings.Contains(string(said), "etcdbrctl")
		}
		trace := filepath.Join(filepath.Dir(m.DataDir()), "safe_guard")
		equal(t, "a warning without a trace", warns(), false)
		h.Check(t, os.WriteFile(trace, nil, 0o600))
		equal(t, "a warning with a trace", warns(), true)
		h.Check(t, os.Remove(trace))
		m.stop(t)
	}
}

// etcd may die of a SIGTERM as of a SIGKILL, if the signal comes just after its start.
func TestEtcdIsAdoptedAfterAKillRightAfterItsStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start(t, h.EtcdBin(), dir).Kill()
	m := start(t, rusd, dir, adopt)
	equal(t, "kept files", strings.Contains(tree(t, dir), "etcd-kept-"), true)
	m.stop(t)
}
