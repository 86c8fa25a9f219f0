package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Move runs the commands of docs/guides/moving.md.
type Move struct {
	t   *testing.T
	dir string
	env []string
}

// NewMove takes the runbook's variables. A cluster that has users gets the login of EnableAuth's root.
func NewMove(t *testing.T, source, target *Server, variables ...string) Move {
	path := strings.Join([]string{filepath.Dir(RusdctlBin()), filepath.Dir(EtcdctlBin()), os.Getenv("PATH")}, ":")
	m := Move{t, t.TempDir(), append(append(CleanEnv(), variables...), "PATH="+path)}
	for name, s := range map[string]*Server{"source.env": source, "target.env": target} {
		text := "ETCDCTL_ENDPOINTS=" + s.Addr + "\nETCDCTL_DIAL_TIMEOUT=1m\nETCDCTL_COMMAND_TIMEOUT=1m\n"
		if c := Connect(t, s, "root"); Need(c.Client.AuthStatus(c.Ctx))(t).Enabled {
			text += "ETCDCTL_USER=root:secret\n"
		}
		Check(t, os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600))
	}
	return m
}

// Follow runs the commands under a heading, and answers their question. They must succeed, and print these parts.
func (m Move) Follow(heading string, parts ...string) {
	m.t.Helper()
	steps := Chapters("guides/moving.md")["Steps"]
	cmd := exec.CommandContext(m.t.Context(), "bash", "-euc", steps["Prepare the shell"][0]+"\n"+steps[heading][0])
	cmd.Dir, cmd.Env, cmd.Stdin = m.dir, m.env, strings.NewReader("y\n")
	out, err := cmd.CombinedOutput()
	m.t.Logf("%s:\n%s", heading, out[max(0, len(out)-1200):])
	Check(m.t, err)
	for _, part := range parts {
		if !strings.Contains(strings.Join(strings.Fields(string(out)), " "), part) {
			m.t.Fatalf("%s: the output lacks %q", heading, part)
		}
	}
}
