package disk

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

// TestFullDiskInCluster takes away all free space of a follower, then of the
// leader: that member ends and says why, the others go on, and with space again
// it has what they have.
func TestFullDiskInCluster(t *testing.T) {
	namespace.Run(t, 0, fullDiskInCluster)
}

func fullDiskInCluster(t *testing.T) {
	const small, large = 24 * mib, 256 * mib
	dir := filepath.Join(t.TempDir(), "data")
	v := namespace.Mount(t, dir, small)
	kind := harness.Options{Bin: harness.SubjectBin()}
	full := kind
	full.Flags = []string{"--data-dir=" + dir}
	c, err := harness.StartCluster([]harness.Options{full, kind, kind})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	victim, other := c.Members[0], c.Members[1]
	for _, leader := range []*harness.Member{other, victim} {
		if err := c.Lead(leader); err != nil {
			t.Fatal(err)
		}
		exhaust(t, v, other.Server, victim.Server)
		endedOf(t, victim.Server, dir, "no space", "free space")
		// The victim may have raised NOSPACE. Disarming needs a leader.
		harness.Check(t, harness.Until(harness.Patience, func() error { return linearizable(t, other) }))
		disarm(t, other.Server)
		put(t, other, "after", harness.Patience)
		v.Resize(v.Used() + large)
		if err := victim.Restart(); err != nil {
			t.Fatal(err)
		}
		if err := harness.Until(harness.Patience, func() error { return same(victim, other) }); err != nil {
			t.Errorf("%v\n%s", err, victim.LogTail(20))
		}
	}
}

// put repeats a write of 64 KiB until it is acknowledged.
func put(t *testing.T, m *harness.Member, key string, patience time.Duration) {
	t.Helper()
	request := &pb.PutRequest{Key: []byte(key), Value: bytes.Repeat(value(key), 8)}
	err := harness.Until(patience, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_, err := pb.NewKVClient(m.Conn).Put(ctx, request)
		return err
	})
	if err != nil {
		t.Fatalf("no write is acknowledged: %v\n%s", err, m.LogTail(20))
	}
}

// same compares all that two members have.
func same(one, other *harness.Member) error {
	// A hash that times out begins again, so one attempt must have enough time on a busy machine.
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	newest, err := pb.NewKVClient(one.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("any")})
	if err != nil {
		return err
	}
	var hashes []uint32
	for _, m := range []*harness.Member{one, other} {
		hashed, err := pb.NewMaintenanceClient(m.Conn).HashKV(ctx, &pb.HashKVRequest{Revision: newest.Header.Revision})
		if err != nil {
			return err
		}
		hashes = append(hashes, hashed.Hash)
	}
	if hashes[0] != hashes[1] {
		return fmt.Errorf("at revision %d the members differ: %v", newest.Header.Revision, hashes)
	}
	return nil
}

// linearizable reads through the leader.
func linearizable(t *testing.T, m *harness.Member) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	_, err := pb.NewKVClient(m.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("after")})
	return err
}
