package membership

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

func TestAMemberJoinsOnlyIfItFitsBesideItsOldData(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		w, m := newSecureWorld(t, nil, 2)
		dir := m[1].DataDir()
		h.Check(t, os.MkdirAll(dir, 0o700))
		h.Check(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=128m"))
		defer syscall.Unmount(dir, syscall.MNT_DETACH)
		w.start(m...)
		w.settle(m...)
		w.resize(m[0])
		w.waits(m[1], "resize")
		// This stands for more data than a test has the time to write.
		engine := h.Need(filepath.Glob(dir + "/member/snap/db/engine-*/data.*"))(t)[0]
		h.Check(t, os.WriteFile(engine, make([]byte, 70<<20), 0o600))

		namesTheRemedy := func() error { return w.answers(m[1], "/readyz", 503, "rusdutl discard --data-dir") }
		w.succeeds(w.rusdctl("resize", "2", "--wait=none"))
		w.await(namesTheRemedy)
		kill(m[1])
		w.start(m[1])
		w.await(namesTheRemedy)
		w.unchanged(m[0])
		w.succeeds(w.command(h.RusdutlBin(), "discard", "--data-dir", dir))
		w.settle(m...)
		// This leaves enough space to run, but not for another replacement.
		old := filepath.Join(setAside(m[1]), "00000000000000a1/member/snap/db/engine-000001-store")
		h.Check(t, os.MkdirAll(old, 0o700))
		h.Check(t, os.WriteFile(filepath.Join(old, "data"), make([]byte, 56<<20), 0o600))
		w.doctorFinds("warning", "to replace the member again", "rusdutl discard")
		w.checkHistory(m...)
	})
}
