package disk

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// TestLastGoodCopyStays damages the storage of a single member unnoticed, and then gives it a reason to delete its
// checkpoint. It must exit instead, and repair the storage at a later start.
func TestLastGoodCopyStays(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		for _, engine := range engines {
			// The damaged pages are in the engine's cache.
			t.Run(engine+"/running", func(t *testing.T) {
				lastGoodCopy(t, engine, 20, func(srv *h.Server, damage func(), leave func(int)) {
					damage()
					leave(48 * mib)
				})
			})
		}
		// From 32 MiB on, a start reads no records.
		t.Run("store/starting", func(t *testing.T) {
			lastGoodCopy(t, "store", 360, func(srv *h.Server, damage func(), leave func(int)) {
				h.Check(t, srv.Terminate(endTimeout))
				damage()
				leave(24 * mib)
				h.Check(t, srv.Relaunch())
			})
		})
	})
}

func lastGoodCopy(t *testing.T, engine string, keys int, provoke func(srv *h.Server, damage func(), leave func(int))) {
	// Its reserve is 32 MiB.
	const diskBytes = 256 * mib
	dir := t.TempDir()
	v := namespace.Mount(t, dir, diskBytes)
	srv := start(t, dir, []string{"--storage-engine=" + engine, "--checkpoint-interval=2s", "--engine-persist-interval=20ms"})
	client, storage := kv(t, srv), filepath.Join(srv.DataDir(), "member/snap/db")
	for n := range keys {
		h.Need(putLarge(t, client, n, n))(t)
	}
	index := h.Need(maintenance(t, srv).Status(t.Context(), &pb.StatusRequest{}))(t).RaftIndex
	hasCheckpoint := func() error {
		named, err := os.ReadFile(filepath.Join(storage, "CHECKPOINT"))
		if err == nil && !strings.Contains(string(named), fmt.Sprintf(" index %d ", index)) {
			return fmt.Errorf("the checkpoint is %q", named)
		}
		return err
	}
	h.Check(t, h.Until(h.Patience, hasCheckpoint))
	middle := &pb.RangeRequest{Key: fmt.Appendf(nil, "k%05d", keys/2)}
	value := h.Need(client.Range(t.Context(), middle))(t).Kvs[0].Value
	damage := func() {
		path := h.Must(filepath.Glob(filepath.Join(storage, "engine-*/d[ab]*")))[0]
		h.Check(t, h.Until(h.Patience, func() error { return overwrite(path, value[1000:1016]) }))
	}
	other := filepath.Join(dir, "other")
	provoke(srv, damage, func(freeBytes int) {
		h.Check(t, os.WriteFile(other, make([]byte, diskBytes-int(v.Used())-freeBytes), 0o600))
	})
	if code := h.Need(srv.AwaitEnd(h.Patience))(t); code != 1 || !strings.Contains(srv.LogTail(20), "before its checkpoint") {
		t.Fatalf("exit code %d\n%s", code, srv.LogTail(20))
	}
	h.Check(t, hasCheckpoint())
	h.Check(t, os.Remove(other))
	h.Check(t, srv.Respawn())
	if found := h.Need(kv(t, srv).Range(t.Context(), middle))(t); found.Header.Revision != int64(keys+1) || !bytes.Equal(found.Kvs[0].Value, value) {
		t.Errorf("the repaired member has other data, at revision %d", found.Header.Revision)
	}
}

// overwrite zeroes each occurrence of some bytes in a file, in place.
func overwrite(path string, part []byte) error {
	pieces := bytes.Split(h.Must(os.ReadFile(path)), part)
	if len(pieces) == 1 {
		return fmt.Errorf("%s does not have the value yet", path)
	}
	file := h.Must(os.OpenFile(path, os.O_WRONLY, 0))
	at := 0
	for _, before := range pieces[:len(pieces)-1] {
		at += len(before)
		at += h.Must(file.WriteAt(make([]byte, len(part)), int64(at)))
	}
	return file.Close()
}
