package membership

import (
	"bytes"
	"crypto/sha256"
	"io/fs"
	"os"
	"path/filepath"

	h "rusd/tests/harness"
)

// detach takes the volume of a member that does not run, and returns where it is now.
func (w *world) detach(m *h.Member) string {
	volume := filepath.Join(w.t.TempDir(), "volume")
	h.Check(w.t, os.Rename(m.DataDir(), volume))
	return volume
}

// attach kills a member, and gives it another volume.
func (w *world) attach(m *h.Member, volume string) {
	kill(m)
	h.Check(w.t, os.RemoveAll(m.DataDir()))
	h.Check(w.t, os.Rename(volume, m.DataDir()))
}

// setAside is where a member keeps the data that it has replaced.
func setAside(m *h.Member) string { return filepath.Join(m.DataDir(), "membership", "replaced") }

func logDir(m *h.Member) string { return filepath.Join(m.DataDir(), "member", "wal") }

// files has the contents of all files below a directory, by their paths. Files may disappear meanwhile.
func files(dir string) map[string][]byte {
	all := map[string][]byte{}
	filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if content, err := os.ReadFile(path); err == nil {
			all[path] = content
		}
		return nil
	})
	return all
}

// damageLog changes the first value of the load in a Raft log. It returns the checksum of the damaged file.
func (w *world) damageLog(dir string) (sum [sha256.Size]byte) {
	w.t.Helper()
	for path, content := range files(dir) {
		if at := bytes.Index(content, []byte("/load/")); at >= 0 {
			content[at] ^= 1
			h.Check(w.t, os.WriteFile(path, content, 0o600))
			return sha256.Sum256(content)
		}
	}
	w.t.Fatalf("%s has no entry of the load", dir)
	return sum
}

// hasFile says whether a file below a directory has this checksum.
func hasFile(dir string, sum [sha256.Size]byte) bool {
	for _, content := range files(dir) {
		if sha256.Sum256(content) == sum {
			return true
		}
	}
	return false
}
