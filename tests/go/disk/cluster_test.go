package disk

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

// TestFullDiskInCluster takes away all free space of a follower, then of the
// leader. That member pauses its log, also if a write meets the full disk
// first. The others continue, and with space again it has what they have.
func TestFullDiskInCluster(t *testing.T) {
	namespace.Run(t, 0, fullDiskInCluster)
}

// withSmallDisk starts three members, of which the first has a volume of its own.
func withSmallDisk(t *testing.T, bytes uint64) (*harness.Cluster, *namespace.Volume) {
	v := namespace.Mount(t, filepath.Join(t.TempDir(), "data"), bytes)
	kind := harness.Options{Bin: harness.SubjectBin()}
	small := kind
	small.Flags = []string{"--data-dir=" + v.Dir}
	c := harness.Need(harness.StartCluster([]harness.Options{small, kind, kind}))(t)
	t.Cleanup(c.Close)
	return c, v
}

func fullDiskInCluster(t *testing.T) {
	const small, large = 24 * mib, 256 * mib
	c, v := withSmallDisk(t, small)
	victim, other := c.Members[0], c.Members[1]
	for _, leader := range []*harness.Member{other, victim} {
		harness.Check(t, harness.Until(harness.Patience, func() error { return c.Lead(leader) }))
		exhaust(t, v, other.Server, victim.Server)
		v.Fill()
		put(t, other, "after", harness.Patience)
		noAlarms(t, other)
		if !victim.Alive() {
			t.Fatalf("the full member has exited\n%s", victim.LogTail(20))
		}
		v.Resize(v.Used() + large)
		awaitSame(t, victim, other)
	}
	// The repeated writes have left sound files.
	victim.Kill()
	harness.Check(t, victim.Restart())
	awaitSame(t, victim, other)
}

// TestOneFullDiskStopsNoWrites fills the small disk of a leader. It hands over, pauses its log, relays its clients'
// calls, survives a restart, and resumes when it has space.
func TestOneFullDiskStopsNoWrites(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		const diskBytes = 32 * mib
		c, v := withSmallDisk(t, diskBytes)
		victim, other := c.Members[0], c.Members[1]
		harness.Check(t, c.Lead(victim))
		client := kv(t, other.Server)
		for n := range diskBytes / largeBytes {
			if _, err := putLarge(t, client, n, n); err != nil {
				t.Fatalf("write %d: %v\n%s", n, err, victim.LogTail(20))
			}
		}
		awaitPause := func() {
			harness.Check(t, harness.Until(harness.Patience, func() error {
				if !victim.HasPausedLog() {
					return fmt.Errorf("the log is not paused\n%s", victim.LogTail(20))
				}
				return nil
			}))
		}
		awaitPause()
		noAlarms(t, other)
		if _, err := putLarge(t, kv(t, victim.Server), 0, 0); err != nil {
			t.Errorf("a put to the full member: %v", err)
		}
		leader := harness.Need(c.Leader())(t)
		if leader == victim {
			t.Error("the full member leads")
		}
		if _, err := maintenance(t, leader.Server).MoveLeader(t.Context(), &pb.MoveLeaderRequest{TargetID: victim.ID}); err == nil {
			t.Error("leadership moves to the full member")
		}
		if _, err := pb.NewClusterClient(other.Conn).MemberRemove(t.Context(), &pb.MemberRemoveRequest{ID: c.Members[2].ID}); err == nil {
			t.Fatal("a voter is removed although the quorum needs its space")
		}
		harness.Check(t, victim.Terminate(endTimeout))
		v.Resize(v.Used() + mib)
		harness.Check(t, victim.Relaunch())
		awaitPause()
		for path, wanted := range map[string]string{"/livez": "ok", "/readyz": "full_disk"} {
			if body := victim.Page(path); !strings.Contains(body, wanted) {
				t.Errorf("%s after a start on the full disk: %q", path, body)
			}
		}
		put(t, other, "after", harness.Patience)
		v.Resize(512 * mib)
		awaitSame(t, victim, other)
		put(t, victim, "after", harness.Patience)
	})
}

func noAlarms(t *testing.T, m *harness.Member) {
	t.Helper()
	if raised := disarm(t, m.Server); len(raised) != 0 {
		t.Errorf("alarms: %v", raised)
	}
}

func awaitSame(t *testing.T, m, other *harness.Member) {
	t.Helper()
	if err := harness.Until(harness.Patience, func() error { return same(m, other) }); err != nil {
		t.Errorf("%v\n%s", err, m.LogTail(20))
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
	// A read of this key is not relayed.
	newest, err := pb.NewKVClient(one.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("health")})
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
