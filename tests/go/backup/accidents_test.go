package backup

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	h "rusd/tests/harness"
)

func TestDamagedSnapshotsAreRefusedAndLeaveOnlyAMark(t *testing.T) {
	m := rusd.start(t, "")
	m.WriteHistory(t)
	whole := h.Need(os.ReadFile(m.save(t)))(t)
	image := whole[:len(whole)-32]
	with := func(old, new string) []byte { return bytes.ReplaceAll(whole, []byte(old), []byte(new)) }
	hole := slices.Clone(whole)
	clear(hole[4*4096 : 5*4096])
	file, dir := filepath.Join(t.TempDir(), "db"), t.TempDir()
	for _, c := range []struct {
		bytes           []byte
		skipped, reason string
	}{
		{nil, "false", "not a bbolt file"},
		{bytes.Repeat([]byte("text"), 9000), "true", "not a bbolt file"},
		{whole[:len(whole)/2], "true", "it is truncated:"},
		{image, "false", "--skip-hash-check"},
		{slices.Concat(whole, []byte("\n")), "false", "does not end with a SHA-256"},
		{with("lll", "llm"), "false", "does not match the SHA-256"},
		{hole, "false", "does not match the SHA-256"},
		{hole, "true", "page 4 is damaged"},
		{with("3.7.0", "3.9.0"), "true", "storage version"},
		{with("meta", "mete"), "true", "not an etcd database"},
		{with(`{"id"`, `["id"`), "true", `bucket "members"`},
		{with("\x02_\x00\x00\x00\x00\x00\x00\x00\x00", "\x02_\x00\x00\x00\x00\x00\x00\x00\x01"), "true", "no record lies between"},
	} {
		h.Check(t, os.WriteFile(file, c.bytes, 0o600))
		refused(t, c.reason, "snapshot", "restore", file, "--data-dir", dir, "--skip-hash-check="+c.skipped)
		equal(t, "files left", strings.Join(h.Need(fs.Glob(os.DirFS(dir), "*/*"))(t), " "), "member/RESTORING")
	}
	refused(t, "does not match", "snapshot", "status", file)
	h.Check(t, os.WriteFile(file, image, 0o600))
	equal(t, "state", rusd.start(t, rusd.restore(t, file, "--skip-hash-check")).State(t), m.State(t))
}

func TestATornLogIsImportedAndADamagedOneIsNot(t *testing.T) {
	dir, _ := crashed(t, etcd)
	file := h.Need(filepath.Glob(dir + "/member/wal/*.wal"))(t)[0]
	log := h.Need(os.ReadFile(file))(t)[:2<<20]
	h.Check(t, os.WriteFile(file, bytes.Replace(log, []byte("last words"), []byte("lost words"), 1), 0o600))
	refused(t, "is damaged in", "hashkv", dir)

	h.Check(t, os.WriteFile(file, log[:4096], 0o600))
	refused(t, "ends before", "hashkv", dir)

	// In the middle of the newest large value.
	sector := (bytes.LastIndex(log, []byte("llllllll")) - 100_000) / 512 * 512
	clear(log[sector:])
	h.Check(t, os.WriteFile(file, log, 0o600))
	imported := rusd.start(t, rusd.restore(t, dir))
	equal(t, "state", imported.State(t), etcd.start(t, filepath.Dir(dir)).State(t))
}

func TestADeniedWriteInTheLogNeverTakesEffect(t *testing.T) {
	eachEtcd(t, func(t *testing.T, k kind) {
		dir, want := crashed(t, k, func(m member) {
			_, err := connect(t, m.Server, "reader").Client.Put(m.Ctx, "/k/denied", "")
			equal(t, "a reader's put", err, rpctypes.ErrPermissionDenied)
		})
		if k == etcd {
			equal(t, "state", rusd.start(t, rusd.restore(t, dir)).State(t), want)
		} else {
			refused(t, "depends on the etcd version", "hashkv", dir)
		}
	})
}

func TestASaveThatIsKilledHarmsNobody(t *testing.T) {
	m := rusd.start(t, "")
	m.Put(t, 100, 100_000)
	leaving := m
	var leave context.CancelFunc
	leaving.Ctx, leave = context.WithCancel(m.Ctx)
	for range 8 {
		h.Need(leaving.stream(t).Recv())(t)
	}
	_, err := m.stream(t).Recv()
	equal(t, "one more snapshot", rpctypes.Error(err), rpctypes.ErrTooManyRequests)
	leave()
	// This waits for all pins to be gone.
	m.liveAndCompact(t)

	m.Put(t, 100, 100_000)
	want, stream := m.State(t), m.stream(t)
	_, err = stream.Recv()
	h.Check(t, err)
	m.Kill()
	for err == nil {
		_, err = stream.Recv()
	}
	equal(t, "the stream seems complete", err == io.EOF, false)
	equal(t, "state", rusd.start(t, m.Dir).State(t), want)
}

func TestARestoreThatIsKilledIsNotServedAndCanBeRepeated(t *testing.T) {
	source, want := crashed(t, etcd)
	// The restore waits for ever to open this, with the backend loaded and the log to come.
	h.Check(t, syscall.Mkfifo(source+"/member/wal/0.wal", 0o600))
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), rusd.tool, "snapshot", "restore", source, "--data-dir", dir+"/data")
	h.Check(t, cmd.Start())
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := os.Stat(dir + "/data/member/snap/db/CURRENT")
		return err
	}))
	h.Check(t, cmd.Process.Kill())
	cmd.Wait()
	s := rusd.launch(t, dir)
	equal(t, "exit code", h.Need(s.AwaitEnd(h.Patience))(t), 1)
	equal(t, s.LogTail(5), strings.Contains(s.LogTail(5), "Restore again"), true)
	refused(t, "was not finished", "check", "--data-dir", dir+"/data")
	h.Check(t, os.Remove(source+"/member/wal/0.wal"))
	run(t, rusd.tool, "snapshot", "restore", source, "--data-dir", dir+"/data", keepHistory)
	equal(t, "state", rusd.start(t, dir).State(t), want)
}
