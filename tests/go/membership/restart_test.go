package membership

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	h "rusd/tests/harness"
)

func TestAMemberWithAPipedConfigurationExitsInsteadOfRestarting(t *testing.T) {
	w, m := newWorld(t, 2)
	pipe := filepath.Join(t.TempDir(), "rusd.toml")
	h.Check(t, syscall.Mkfifo(pipe, 0o600))
	written := make(chan error, 1)
	go func() { written <- os.WriteFile(pipe, []byte("[rusd]\n"), 0o600) }()
	w.start(m[0])
	w.startWith(m[1], "--config="+pipe)
	w.settle(m...)
	h.Check(t, <-written)
	w.resize(m[0])
	w.exits(m[1], "the configuration is not a regular file")
}
