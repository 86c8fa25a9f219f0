package disk

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// Each amount of free space stops the restore at another of its first files.
func TestRestoreWithoutSpaceCanBeRepeated(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		dir := t.TempDir()
		srv, snapshot := start(t, dir, nil), filepath.Join(dir, "snapshot.db")
		if output, err := exec.Command(h.EtcdctlBin(), "--endpoints="+srv.Addr, "--dial-timeout=1m", "snapshot", "save", snapshot).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		v := namespace.Mount(t, filepath.Join(dir, "small"), mib)
		// tmpfs takes a size of 0 as unlimited.
		h.Check(t, os.WriteFile(filepath.Join(v.Dir, "ballast"), []byte{1}, 0o600))
		restore := func() ([]byte, error) {
			return exec.Command(h.RusdutlBin(), "snapshot", "restore", snapshot, "--data-dir="+v.Dir+"/data").CombinedOutput()
		}
		for pages := range 3 {
			v.Resize(v.Used() + uint64(pages*os.Getpagesize()))
			if output, err := restore(); err == nil || !strings.Contains(strings.ToLower(string(output)), "no space") {
				t.Fatalf("with %d free pages: %v: %s", pages, err, output)
			}
		}
		v.Resize(256 * mib)
		if output, err := restore(); err != nil {
			t.Fatalf("with free space: %v: %s", err, output)
		}
	})
}
