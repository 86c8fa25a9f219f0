package disk

import (
	"bytes"
	"crypto/sha3"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// defragmentBeside leaves freeBytes on the volume, and starts a defragmentation. When that has taken so many percent
// of them, it calls change. It returns the result of the defragmentation.
func defragmentBeside(t *testing.T, srv *h.Server, v *namespace.Volume, freeBytes, percent uint64, change func(pb.KVClient) error) error {
	t.Helper()
	// A restart persists everything, so the files have their final size.
	h.Check(t, srv.Terminate(endTimeout))
	h.Check(t, srv.Respawn())
	client, calls, defragmented := kv(t, srv), maintenance(t, srv), make(chan error, 1)
	used := v.Used()
	v.Resize(used + freeBytes)
	go func() {
		_, err := calls.Defragment(t.Context(), &pb.DefragmentRequest{})
		defragmented <- err
	}()
	for v.Used() < used+freeBytes*percent/100 && len(defragmented) == 0 {
		time.Sleep(time.Millisecond)
	}
	if err := change(client); err != nil {
		t.Fatalf("%v\n%s", err, srv.LogTail(20))
	}
	err := <-defragmented
	if err != nil && !strings.Contains(err.Error(), "a second copy of the data") {
		t.Fatalf("the defragmentation neither succeeded nor gave way: %v\n%s", err, srv.LogTail(20))
	}
	return err
}

// deleteFrom deletes the keys of putLarge from the nth on.
func deleteFrom(t *testing.T, client pb.KVClient, n int) (*pb.DeleteRangeResponse, error) {
	return client.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: fmt.Appendf(nil, "k%05d", n), RangeEnd: []byte("l")})
}

// defragmentAndExpect requires a defragmentation to succeed, and the first keys of putLarge to be the only ones.
func defragmentAndExpect(t *testing.T, srv *h.Server, keys int) {
	t.Helper()
	if _, err := maintenance(t, srv).Defragment(t.Context(), &pb.DefragmentRequest{}); err != nil {
		t.Fatalf("%v\n%s", err, srv.LogTail(20))
	}
	found := h.Need(kv(t, srv).Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}))(t).Kvs
	if len(found) != keys {
		t.Fatalf("%d keys instead of %d", len(found), keys)
	}
	for n, it := range found {
		if !bytes.Equal(it.Value, largeValue(n)) {
			t.Errorf("%s has another value", it.Key)
		}
	}
}

// TestCompactionDuringDefragmentation compacts large values while their copy takes most of the free space.
// sled's deletes need that space, so the copy gives way. The member stays up, and the next defragmentation succeeds.
func TestCompactionDuringDefragmentation(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		for _, engine := range h.Size([]string{"sled"}, engines) {
			for _, percent := range h.Size([]uint64{60}, []uint64{0, 30, 60}) {
				t.Run(fmt.Sprintf("%s-at-%d-percent", engine, percent), func(t *testing.T) {
					compactionDuringDefragmentation(t, engine, percent)
				})
			}
		}
	})
}

func compactionDuringDefragmentation(t *testing.T, engine string, percent uint64) {
	const keys, kept = 800, 5
	dir := t.TempDir()
	v := namespace.Mount(t, filepath.Join(dir, "data"), 1024*mib)
	srv := start(t, dir, []string{"--storage-engine=" + engine})
	client := kv(t, srv)
	for n := range keys {
		h.Need(putLarge(t, client, n, n))(t)
	}
	revision := h.Need(deleteFrom(t, client, kept))(t).Header.Revision
	err := defragmentBeside(t, srv, v, keys*largeBytes+25*mib, percent, func(client pb.KVClient) error {
		_, err := client.Compact(t.Context(), &pb.CompactionRequest{Revision: revision, Physical: true})
		return err
	})
	if err != nil && engine == "store" {
		t.Errorf("the copy fits, and the deletes of `store` need no space: %v", err)
	}
	defragmentAndExpect(t, srv, kept)
}

// TestBulkDeleteDuringDefragmentation writes tombstones that fit on the disk only without the copy.
func TestBulkDeleteDuringDefragmentation(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		for _, engine := range h.Size([]string{"store"}, engines) {
			t.Run(engine, func(t *testing.T) { bulkDeleteDuringDefragmentation(t, engine) })
		}
	})
}

func bulkDeleteDuringDefragmentation(t *testing.T, engine string) {
	const txns, puts, keyBytes = 100, 128, 1500
	dir := t.TempDir()
	v := namespace.Mount(t, filepath.Join(dir, "data"), 1024*mib)
	srv := start(t, dir, []string{"--storage-engine=" + engine})
	client := kv(t, srv)
	for txn := range txns {
		var request pb.TxnRequest
		for n := txn * puts; n < (txn+1)*puts; n++ {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "k%05d%s", n, sha3.SumSHAKE128(fmt.Append(nil, n), keyBytes))}
			request.Success = append(request.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		h.Need(client.Txn(t.Context(), &request))(t)
	}
	t.Log(defragmentBeside(t, srv, v, 32*mib, 50, func(client pb.KVClient) error {
		_, err := deleteFrom(t, client, 0)
		return err
	}))
	// A stop writes all tombstones, and fails if they do not fit.
	h.Check(t, srv.Terminate(endTimeout))
	v.Resize(1024 * mib)
	h.Check(t, srv.Respawn())
	defragmentAndExpect(t, srv, 0)
}

// TestDefragmentationOnASmallFullDisk follows the remedy for NOSPACE where the copy has little more room than it needs.
func TestDefragmentationOnASmallFullDisk(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		const diskBytes, kept = 64 * mib, 30
		dir := t.TempDir()
		v := namespace.Mount(t, filepath.Join(dir, "data"), diskBytes)
		srv := start(t, dir, nil)
		fillUntilAlarm(t, srv, diskBytes)
		revision := h.Need(deleteFrom(t, kv(t, srv), kept))(t).Header.Revision
		h.Need(kv(t, srv).Compact(t.Context(), &pb.CompactionRequest{Revision: revision, Physical: true}))(t)
		h.Check(t, srv.Terminate(endTimeout))
		h.Check(t, srv.Respawn())
		// A copy must leave 2 MiB of this disk.
		v.Resize(v.Used() + kept*largeBytes + 3*mib)
		defragmentAndExpect(t, srv, kept)
	})
}
