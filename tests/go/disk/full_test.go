// Package disk runs the server on disks that are full or cannot be written,
// which it mounts itself.
package disk

import (
	"context"
	"crypto/sha3"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

var engines = []string{"sled", "redb", "store"}

const mib = 1 << 20

// endTimeout is how long a server whose disk is full may take to end.
const endTimeout = 20 * time.Second

// TestFullDisk takes away all free space of the log, of the engine, or of both,
// as another program would. The log and `store` wait, and resume with space.
// redb and sled may end the process, which says why in one line. Everything
// that the member acknowledged is there afterwards.
func TestFullDisk(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		for i, engine := range engines {
			for j, full := range []string{"everything", "log", "engine"} {
				// A short run has each engine once, and each disk once.
				if testing.Short() && i != j {
					continue
				}
				t.Run(engine+"/"+full, func(t *testing.T) { fullDisk(t, engine, full) })
			}
		}
	})
}

func fullDisk(t *testing.T, engine, full string) {
	dir := t.TempDir()
	flags := []string{"--storage-engine=" + engine, "--engine-persist-interval=500ms", "--engine-persist-bytes=1048576"}
	data, wal := filepath.Join(dir, "data"), filepath.Join(dir, "wal")
	small := data
	if full != "everything" {
		flags = append(flags, "--wal-dir="+wal)
	}
	if full == "log" {
		small = wal
	}
	// sled and the log can take 9 MiB for the first writes, which must not raise NOSPACE.
	v := namespace.Mount(t, small, 32*mib)
	srv := start(t, dir, flags)
	acknowledged := write(t, srv)
	exhaust(t, v, srv, srv)
	switch {
	case engine == "store" || full == "log":
		v.Resize(128 * mib)
		resumes(t, srv)
		expect(t, srv, acknowledged)
		fallthrough
	case waitsForSpace(srv):
		srv.Kill()
		// redb or sled may have ended the process while the log waited.
		harness.Check(t, os.Truncate(srv.LogPath(), 0))
	default:
		endedOf(t, srv, small, "no space", "free space")
	}

	// A start without any space may get as far as to serve reads, or says as
	// clearly why not.
	v.Resize(max(v.Used(), mib))
	if err := srv.Relaunch(); err != nil {
		t.Fatal(err)
	}
	if srv.WaitReady(endTimeout) == nil {
		srv.Kill()
	} else {
		endedOf(t, srv, small, "no space", "free ")
	}

	v.Resize(128 * mib)
	if err := srv.Respawn(); err != nil {
		t.Fatal(err)
	}
	expect(t, srv, acknowledged)
	// The member may have raised NOSPACE before it ended.
	disarm(t, srv)
	if _, err := kv(t, srv).Put(context.Background(), &pb.PutRequest{Key: []byte("after"), Value: []byte("v")}); err != nil {
		t.Fatal("no write with space again: ", err)
	}
}

// TestDefragmentWithoutSpace asks for a second copy of the data where there is
// no room for one: it is given up, and the server goes on.
func TestDefragmentWithoutSpace(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		for _, engine := range engines {
			// The other engines are slow to fill in a debug build.
			if testing.Short() && engine != "store" {
				continue
			}
			t.Run(engine, func(t *testing.T) { defragmentWithoutSpace(t, engine) })
		}
	})
}

func defragmentWithoutSpace(t *testing.T, engine string) {
	// Half of the copy.
	const room = 8 * mib
	dir := t.TempDir()
	v := namespace.Mount(t, filepath.Join(dir, "data"), 256*mib)
	srv := start(t, dir, []string{"--storage-engine=" + engine, "--engine-persist-interval=100ms"})
	acknowledged := map[string]int64{}
	put := func(n int) {
		t.Helper()
		key := fmt.Sprintf("k%04d", n)
		resp, err := kv(t, srv).Put(context.Background(), &pb.PutRequest{Key: []byte(key), Value: value(key)})
		if err != nil {
			t.Fatal(err)
		}
		acknowledged[key] = resp.Header.Revision
	}
	for n := range 2000 {
		put(n)
	}
	// Everything is written when a restart has persisted it.
	if err := srv.Terminate(endTimeout); err != nil {
		t.Fatal(err)
	}
	if err := srv.Respawn(); err != nil {
		t.Fatal(err)
	}
	v.Resize(v.Used() + room)
	_, err := maintenance(t, srv).Defragment(context.Background(), &pb.DefragmentRequest{})
	if err == nil || !strings.Contains(strings.ToLower(err.Error()), "no space") {
		t.Fatal("defragmentation without space: ", err)
	}
	refusal := err.Error()
	var needed, spare uint64
	_, amounts, _ := strings.Cut(refusal, "needs about ")
	if _, err := fmt.Sscanf(amounts, "%d more bytes and must leave %d", &needed, &spare); err != nil || strings.Contains(refusal, "start again") {
		t.Fatal("the refusal does not name the need, or advises a restart: ", refusal)
	}
	if copies, _ := filepath.Glob(filepath.Join(dir, "data", "member", "snap", "db", "engine-*")); len(copies) != 1 {
		t.Errorf("the unfinished copy is still there: %v", copies)
	}
	put(2000)
	expect(t, srv, acknowledged)

	// The space that the refusal has named is enough. The put above may take a little of it.
	v.Resize(v.Used() + needed + spare + mib)
	if _, err := maintenance(t, srv).Defragment(context.Background(), &pb.DefragmentRequest{}); err != nil {
		t.Fatal("defragmentation with space: ", err)
	}
	v.Resize(512 * mib)
	put(2001)
	srv.Kill()
	if err := srv.Respawn(); err != nil {
		t.Fatal(err)
	}
	expect(t, srv, acknowledged)
}

// start starts the server with its data in dir/data, and ends it with the test.
func start(t *testing.T, dir string, flags []string) *harness.Server {
	t.Helper()
	srv, err := harness.Start(harness.Options{Bin: harness.SubjectBin(), Dir: dir, Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(srv.Close)
	return srv
}

func kv(t *testing.T, srv *harness.Server) pb.KVClient {
	t.Helper()
	conn, err := harness.Dial(srv.Addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return pb.NewKVClient(conn)
}

func maintenance(t *testing.T, srv *harness.Server) pb.MaintenanceClient {
	t.Helper()
	conn, err := harness.Dial(srv.Addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return pb.NewMaintenanceClient(conn)
}

// value is a value of some kilobytes that belongs to its key. It does not
// compress, so that it takes its space in every engine.
func value(key string) []byte { return sha3.SumSHAKE128([]byte(key), 8192) }

// exhaust keeps the victim's volume full, and adds roles and deletes keys through
// one member until the victim has ended, waits for space as a sole member, or has paused its log.
// Neither is refused for lack of space.
func exhaust(t *testing.T, v *namespace.Volume, through, victim *harness.Server) {
	t.Helper()
	conn := harness.Need(harness.Dial(through.Addr))(t)
	defer conn.Close()
	// Small writes can go on for ever in the log's recycled segments, so the bursts grow.
	for began, burst := time.Now(), 1; victim.Alive() && !victim.HasPausedLog() && !(through == victim && waitsForSpace(victim)); burst = min(burst+1, 16) {
		if time.Since(began) > 2*time.Minute {
			t.Fatalf("the disk does not fill up\n%s", victim.LogTail(20))
		}
		v.Fill()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		var wg sync.WaitGroup
		for n := range burst {
			noise := sha3.SumSHAKE128(fmt.Append(nil, time.Now(), n), 256<<10)
			// The role grows the engine, and the key the log. Both fail when the victim ends.
			wg.Go(func() {
				_, _ = pb.NewAuthClient(conn).RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: fmt.Sprintf("%x", noise[:8<<10])})
				_, _ = pb.NewKVClient(conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: noise})
			})
		}
		wg.Wait()
		cancel()
	}
}

func waitsForSpace(srv *harness.Server) bool {
	return strings.Contains(srv.LogTail(1<<20), "a write waits for disk space")
}

// resumes requires the same process to commit an entry again. The entry changes no key.
func resumes(t *testing.T, srv *harness.Server) {
	t.Helper()
	client := kv(t, srv)
	harness.Check(t, harness.Until(harness.Patience, func() error {
		if _, err := client.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("absent")}); err != nil {
			return fmt.Errorf("%w\n%s", err, srv.LogTail(20))
		}
		return nil
	}))
}

// write writes a few megabytes, and returns what was acknowledged: keys and
// their revisions.
func write(t *testing.T, srv *harness.Server) map[string]int64 {
	t.Helper()
	const writers, enough = 16, 20
	client := kv(t, srv)
	acknowledged := map[string]int64{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := range enough {
				key := fmt.Sprintf("w%d-%d", w, i)
				ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
				resp, err := client.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value(key)})
				cancel()
				if err != nil {
					t.Errorf("writing %s: %v", key, err)
					return
				}
				mu.Lock()
				acknowledged[key] = resp.Header.Revision
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	if len(acknowledged) != writers*enough {
		t.Fatalf("not everything was written: %d\n%s", len(acknowledged), srv.LogTail(20))
	}
	return acknowledged
}

// endedOf waits for the server to end: with exit code 1, and with one line that
// says it all.
func endedOf(t *testing.T, srv *harness.Server, parts ...string) {
	t.Helper()
	code, err := srv.AwaitEnd(endTimeout)
	if err != nil {
		t.Fatal(err)
	}
	if code != 1 {
		t.Errorf("exit code %d", code)
	}
	log := srv.LogTail(1 << 20)
	var fatal []string
	for line := range strings.SplitSeq(log, "\n") {
		if strings.Contains(line, `"level":"fatal"`) {
			fatal = append(fatal, line)
		}
	}
	if len(fatal) != 1 || strings.Contains(log, "backtrace") || strings.Contains(log, "panicked") {
		t.Fatalf("not one clear line, but:\n%s", srv.LogTail(20))
	}
	t.Log(fatal[0])
	for _, part := range parts {
		if !strings.Contains(strings.ToLower(fatal[0]), strings.ToLower(part)) {
			t.Errorf("the line does not say %q: %s", part, fatal[0])
		}
	}
	// What comes next is judged by its own lines.
	if err := os.Truncate(srv.LogPath(), 0); err != nil {
		t.Fatal(err)
	}
}

// expect looks for what was acknowledged, in a history without gaps.
func expect(t *testing.T, srv *harness.Server, acknowledged map[string]int64) {
	t.Helper()
	all, err := kv(t, srv).Range(context.Background(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if err != nil {
		t.Fatal(err)
	}
	found, revisions := map[string]int64{}, []int64{}
	for _, kv := range all.Kvs {
		found[string(kv.Key)] = kv.ModRevision
		revisions = append(revisions, kv.ModRevision)
		if string(kv.Key) != "after" && string(kv.Value) != string(value(string(kv.Key))) {
			t.Errorf("%s has another key's value", kv.Key)
		}
	}
	lost := 0
	for key, revision := range acknowledged {
		if found[key] != revision {
			lost++
		}
	}
	// Every write made a key of its own, so there is one for each revision.
	slices.Sort(revisions)
	for i, revision := range revisions {
		if revision != int64(i)+2 {
			t.Fatalf("revision %d after %d keys", revision, i)
		}
	}
	if lost > 0 || all.Header.Revision != int64(len(revisions))+1 {
		t.Errorf("%d of %d acknowledged writes are lost; %d keys at revision %d", lost, len(acknowledged), len(revisions), all.Header.Revision)
	}
}
