package mixed

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// image is a program that starts one kind of server, and can be exchanged while a
// member is stopped. The member keeps its flags, as in a container.
type image string

func newImage(t testing.TB, k kind) image {
	i := image(filepath.Join(t.TempDir(), "image"))
	h.Check(t, os.WriteFile(string(i), []byte("#!/bin/sh\n. \"$0.command\"\n"), 0o755))
	i.set(t, k)
	return i
}

// set selects the server. rusd adopts etcd's data, and also gets the flags.
func (i image) set(t testing.TB, k kind, flags ...string) {
	server, _ := k.programs()
	command := fmt.Sprintf(`exec '%s' "$@"`, server)
	if k == rusd {
		command = "RUSD_ADOPT_ETCD_DATA=true " + command + " " + strings.Join(flags, " ")
	}
	h.Check(t, os.WriteFile(string(i)+".command", []byte(command), 0o644))
}

// revert converts the directory of a stopped rusd member.
func revert(t testing.TB, m *h.Member, to kind) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), h.RusdutlBin(), "revert", "--data-dir", m.DataDir(), "--target-version", to.minor())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}
