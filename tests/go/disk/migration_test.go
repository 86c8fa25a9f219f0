package disk

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// TestMigrationOfMountPoints migrates a directory of format 1 whose log and
// storage are file systems of their own, which cannot be renamed.
func TestMigrationOfMountPoints(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		dir := t.TempDir()
		data := filepath.Join(dir, "data")
		srv := start(t, dir, nil)
		put := h.Need(kv(t, srv).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: value("k")}))(t)
		srv.Kill()
		for old, place := range map[string]string{"/log": "/member/wal", "/store": "/member/snap/db"} {
			namespace.Mount(t, data+old, 128*mib)
			h.Check(t, exec.Command("cp", "-r", data+place+"/.", data+old).Run())
		}
		h.Check(t, os.WriteFile(data+"/FORMAT", []byte("rusd data format 1\n"), 0o600))
		h.Check(t, os.RemoveAll(data+"/member"))
		// Format 1 had no witness, which would show that the files are copies.
		for _, part := range []string{"/log", "/store"} {
			h.Check(t, os.Remove(data+part+"/SYNCED"))
		}
		for range 2 {
			h.Check(t, srv.Respawn())
			expect(t, srv, map[string]int64{"k": put.Header.Revision})
			srv.Kill()
		}
		h.Check(t, os.RemoveAll(data+"/member"))
		h.Check(t, srv.Relaunch())
		endedOf(t, srv, "a part of its data is still in")
	})
}
