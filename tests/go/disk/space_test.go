package disk

import (
	"crypto/sha3"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const largeBytes = 100_000

// largeValue does not compress, and differs for each n.
func largeValue(n int) []byte { return sha3.SumSHAKE128(fmt.Append(nil, n), largeBytes) }

func putLarge(t *testing.T, client pb.KVClient, key, n int) (*pb.PutResponse, error) {
	value := largeValue(n)
	for began := time.Now(); ; {
		put, err := client.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "k%05d", key), Value: value})
		// A write waits a few seconds for the engine to catch up. On a busy machine it is then refused, and not proposed.
		if err == nil || !strings.Contains(err.Error(), "too many requests") || time.Since(began) > h.Patience {
			return put, err
		}
	}
}

// fillUntilAlarm writes new keys until one is refused, and returns how many were not.
func fillUntilAlarm(t *testing.T, srv *h.Server, diskBytes int) int {
	t.Helper()
	client := kv(t, srv)
	for n := range diskBytes / largeBytes {
		if _, err := putLarge(t, client, n, n); err != nil {
			if !strings.Contains(err.Error(), "database space exceeded") {
				t.Fatalf("write %d: %v\n%s", n, err, srv.LogTail(20))
			}
			return n
		}
	}
	t.Fatal("more was written than the disk holds")
	return 0
}

// deleteAndDisarm follows the remedy for NOSPACE, and returns the alarms that were raised.
func deleteAndDisarm(t *testing.T, srv *h.Server) []*pb.AlarmMember {
	t.Helper()
	client := kv(t, srv)
	all := &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	revision := h.Need(client.DeleteRange(t.Context(), all))(t).Header.Revision
	h.Need(client.Compact(t.Context(), &pb.CompactionRequest{Revision: revision, Physical: true}))(t)
	return disarm(t, srv)
}

// disarm clears all alarms, and returns them.
func disarm(t *testing.T, srv *h.Server) []*pb.AlarmMember {
	t.Helper()
	alarms := maintenance(t, srv)
	raised := h.Need(alarms.Alarm(t.Context(), &pb.AlarmRequest{}))(t).Alarms
	for _, alarm := range raised {
		request := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.MemberID, Alarm: alarm.Alarm}
		h.Need(alarms.Alarm(t.Context(), request))(t)
	}
	return raised
}

// TestCheckpointGivesWay overwrites data of 43% of the disk, with default
// flags. Neither a checkpoint nor its log fits beside that.
func TestCheckpointGivesWay(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		const diskBytes = 64 * mib
		const keys = diskBytes * 43 / 100 / largeBytes
		dir := t.TempDir()
		namespace.Mount(t, filepath.Join(dir, "data"), diskBytes)
		srv := start(t, dir, nil)
		client := kv(t, srv)
		for n := range 4 * keys {
			put, err := putLarge(t, client, n%keys, n)
			if err != nil {
				t.Fatalf("write %d: %v\n%s", n, err, srv.LogTail(20))
			}
			if n%20 == 19 {
				h.Need(client.Compact(t.Context(), &pb.CompactionRequest{Revision: put.Header.Revision, Physical: true}))(t)
			}
		}
		if log := srv.LogTail(1 << 20); !strings.Contains(log, "giving up the checkpoint") {
			t.Errorf("no warning:\n%s", log)
		}
		metrics := srv.Metrics()
		for _, series := range []string{"rusd_checkpoint_missing 1", `rusd_disk_used_bytes{part="checkpoint"} 0`} {
			if !strings.Contains(metrics, series) {
				t.Errorf("the metrics lack %s", series)
			}
		}
	})
}

// TestDataDoesNotFit writes until the data fills the disk. The member raises
// NOSPACE and stays up, also after a restart, and the usual remedy works.
func TestDataDoesNotFit(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		for _, engine := range engines {
			t.Run(engine, func(t *testing.T) { dataDoesNotFit(t, engine) })
		}
	})
}

func dataDoesNotFit(t *testing.T, engine string) {
	// The reserve of this disk is 32 MiB. Another file leaves 48 MiB for the data and the log.
	const diskBytes, freeBytes = 256 * mib, 80 * mib
	dir := t.TempDir()
	v := namespace.Mount(t, filepath.Join(dir, "data"), diskBytes)
	h.Check(t, os.WriteFile(filepath.Join(v.Dir, "other"), make([]byte, diskBytes-freeBytes), 0o600))
	srv := start(t, dir, []string{"--storage-engine=" + engine})
	written := fillUntilAlarm(t, srv, diskBytes)
	// sled also keeps room for a copy of its data.
	if written*largeBytes < 10*mib && (engine != "sled" || written*largeBytes < 5*mib) {
		t.Fatalf("NOSPACE after only %d writes\n%s", written, srv.LogTail(20))
	}
	h.Check(t, srv.Terminate(endTimeout))
	h.Check(t, srv.Respawn())
	client := kv(t, srv)
	count := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true}
	if found := h.Need(client.Range(t.Context(), count))(t).Count; found != int64(written) {
		t.Errorf("%d of %d keys", found, written)
	}
	if raised := deleteAndDisarm(t, srv); len(raised) != 1 {
		t.Errorf("alarms: %v", raised)
	}
	if engine == "sled" {
		h.Need(maintenance(t, srv).Defragment(t.Context(), &pb.DefragmentRequest{}))(t)
	}
	for n := range written / 2 {
		if _, err := putLarge(t, client, n, n); err != nil {
			t.Fatalf("write %d after the remedy: %v\n%s", n, err, srv.LogTail(20))
		}
	}
}

// TestFollowerWithoutSpace writes to a leader whose follower has a small disk.
// The follower gives up the log that it retains. The quorum needs it, so writes are refused, without an alarm. They
// resume after a compaction.
func TestFollowerWithoutSpace(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		const diskBytes = 96 * mib
		dir := filepath.Join(t.TempDir(), "data")
		namespace.Mount(t, dir, diskBytes)
		kind := h.Options{Bin: h.SubjectBin()}
		small := kind
		small.Flags = []string{"--data-dir=" + dir}
		c := h.Need(h.StartCluster([]h.Options{kind, small}))(t)
		t.Cleanup(c.Close)
		leader, follower := c.Members[0], c.Members[1]
		h.Check(t, c.Lead(leader))
		written := fillUntilAlarm(t, leader.Server, diskBytes)
		// The retained log alone is as large as the data.
		if written*largeBytes < diskBytes*6/10 {
			t.Errorf("NOSPACE after only %d writes\n%s", written, follower.LogTail(20))
		}
		if raised := deleteAndDisarm(t, follower.Server); len(raised) != 0 {
			t.Errorf("alarms: %v", raised)
		}
		put(t, follower, "after", h.Patience)
		put(t, leader, "after", h.Patience)
	})
}

// TestClusterFillsItsOwnDisks writes without a quota until no quorum has room. Deletes and a compaction restore service.
func TestClusterFillsItsOwnDisks(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		type disk struct{ size, free int }
		for _, engine := range h.Size([]string{"store"}, engines) {
			for _, it := range h.Size([]disk{{256, 40}}, []disk{{256, 40}, {256, 255}, {2048, 120}}) {
				t.Run(fmt.Sprintf("%s-%d-of-%d-MiB", engine, it.free, it.size), func(t *testing.T) {
					clusterFillsItsOwnDisks(t, engine, it.size*mib, it.free*mib)
				})
			}
		}
	})
}

func clusterFillsItsOwnDisks(t *testing.T, engine string, diskBytes, freeBytes int) {
	var kinds []h.Options
	var volumes []*namespace.Volume
	for range 3 {
		v := namespace.Mount(t, filepath.Join(t.TempDir(), "data"), uint64(diskBytes))
		h.Check(t, exec.Command("fallocate", "-l", fmt.Sprint(diskBytes-freeBytes), filepath.Join(v.Dir, "other")).Run())
		volumes = append(volumes, v)
		kinds = append(kinds, h.Options{Bin: h.SubjectBin(), Flags: []string{"--data-dir=" + v.Dir}})
	}
	c := h.Need(h.StartCluster(kinds, "--storage-engine="+engine, "--quota-backend-bytes=-1"))(t)
	t.Cleanup(c.Close)
	t.Cleanup(func() {
		for _, m := range c.Members {
			if t.Failed() {
				t.Log(m.Name, regexp.MustCompile(`(?m)^rusd_disk_.*`).FindAllString(m.Metrics(), -1))
			}
		}
	})
	first, written := c.Members[0], 0
	client := kv(t, first.Server)
	// A call can fail while members pause and hand over. Each of these can be repeated.
	h.Check(t, h.UntilDone(h.Patience, func() (int64, error) {
		for {
			if _, err := putLarge(t, client, written, written); err == nil {
				written++
			} else if strings.Contains(err.Error(), "database space exceeded") {
				return 0, nil
			} else {
				return int64(written), err
			}
		}
	}))
	t.Logf("%d MB fit", written*largeBytes/1e6)
	h.Check(t, h.Until(h.Patience, func() error {
		deleted, err := client.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
		if err == nil {
			_, err = client.Compact(t.Context(), &pb.CompactionRequest{Revision: deleted.Header.Revision, Physical: true})
		}
		if err != nil && strings.Contains(err.Error(), "has been compacted") {
			return nil
		}
		return err
	}))
	for _, m := range c.Members {
		if engine == "sled" {
			defragmentUnlessPaused(t, m)
		}
	}
	for n := range written / 2 {
		put(t, c.Members[n%3], fmt.Sprint("after", n), h.Patience)
	}
	// A paused member has not received the deletes. It catches up once its volume is enlarged.
	for _, v := range volumes {
		v.Resize(uint64(diskBytes + 512*mib))
	}
	for _, m := range c.Members {
		h.Check(t, h.Until(h.Patience, func() error {
			if !strings.Contains(m.Metrics(), fmt.Sprintf("\netcd_debugging_mvcc_keys_total %d\n", written/2)) {
				return fmt.Errorf("%s has not caught up\n%s", m.Name, m.LogTail(20))
			}
			return nil
		}))
	}
}

// defragmentUnlessPaused accepts a refusal only from a paused member, which still holds the deleted keys.
func defragmentUnlessPaused(t *testing.T, m *h.Member) {
	t.Helper()
	var isPaused bool
	// The compaction's reply came from one member. The others may still be at work.
	h.Check(t, h.Until(h.Patience, func() error {
		isPaused = strings.Contains(m.Metrics(), "rusd_disk_log_paused 1")
		if !isPaused && !strings.Contains(m.LogTail(1<<20), "finished scheduled compaction") {
			return fmt.Errorf("%s has not compacted\n%s", m.Name, m.LogTail(20))
		}
		return nil
	}))
	_, err := maintenance(t, m.Server).Defragment(t.Context(), &pb.DefragmentRequest{})
	if err != nil && !(isPaused && strings.Contains(err.Error(), "no space left")) {
		t.Fatalf("%s: %v\n%s", m.Name, err, m.LogTail(20))
	}
}
