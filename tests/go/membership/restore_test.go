package membership

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	h "rusd/tests/harness"
)

// A restore waits until the archive has been unchanged for 125 intervals.
const backupInterval = 50 * time.Millisecond

func backupFlags(archive string, more ...string) []string {
	return append(more, "--backup-url=file://"+archive, "--backup-interval="+backupInterval.String())
}

// archived waits until the archive has all that a member has now, and returns that.
func (w *world) archived(m *h.Member, archive string) *pb.RangeResponse {
	w.t.Helper()
	keys := w.read(m)
	w.await(func() error {
		var listed struct {
			Windows []struct{ To struct{ Revision int64 } }
		}
		output, _ := w.command(h.RusdutlBin(), "backup", "list", "file://"+archive, "-w", "json").Output()
		json.Unmarshal(output, &listed)
		if n := len(listed.Windows); n == 0 || listed.Windows[n-1].To.Revision < keys.Header.Revision {
			return fmt.Errorf("revision %d is not in %s", keys.Header.Revision, output)
		}
		return nil
	})
	return keys
}

// hasKeys returns the member's revision.
func (w *world) hasKeys(m *h.Member, want *pb.RangeResponse) int64 {
	w.t.Helper()
	got := w.read(m)
	if !slices.EqualFunc(got.Kvs, want.Kvs, func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
		w.t.Fatalf("%s has %v, not %v", m.Name, got, want)
	}
	return got.Header.Revision
}

// restored requires that all members serve these keys at the same bumped revision.
func (w *world) restored(want *pb.RangeResponse, members ...*h.Member) {
	w.t.Helper()
	w.settle(members...)
	first := w.hasKeys(members[0], want)
	for _, m := range members {
		if revision := w.hasKeys(m, want); revision != first || revision <= want.Header.Revision {
			w.t.Fatalf("revision %d was restored as %d, and on %s as %d", want.Header.Revision, first, m.Name, revision)
		}
	}
}

// The second restore proves that the backup has continued after the first.
func TestAllDisksAreWipedTwiceWithABackup(t *testing.T) {
	archive := t.TempDir()
	w, m := threeMembers(t, backupFlags(archive, "--restore-if-empty")...)
	w.checkHistory(m...)
	for range 2 {
		w.put(m[0])
		history, keys := w.history(m...), w.archived(m[0], archive)
		w.wipe(m...)
		w.start(m...)
		w.restored(keys, m...)
		if w.history(m...) == history {
			t.Errorf("the restore has kept the history %s", history)
		}
	}
	// One empty member joins, and does not restore.
	keys := w.read(m[1])
	w.replaceDisk(m[0], m...)
	if revision := w.hasKeys(m[0], keys); revision != keys.Header.Revision {
		t.Errorf("a replacement has moved the revision from %d to %d", keys.Header.Revision, revision)
	}
}

func TestAnArchivePreventsAnEmptyBootstrap(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "archive")
	h.Check(t, os.Mkdir(archive, 0o700))
	w, m := threeMembers(t, backupFlags(archive)...)
	w.checkHistory(m...)
	keys := w.archived(m[0], archive)
	w.wipe(m...)
	w.start(m...)
	for _, member := range m {
		w.waits(member, "--restore-if-empty", "--backup-url")
	}
	w.keepWaiting(m...)
	w.stop(m...)

	// A file in its place makes the archive unreadable, for root too.
	h.Check(t, os.Rename(archive, archive+".away"))
	h.Check(t, os.WriteFile(archive, nil, 0o600))
	w.Flags = append(w.Flags, "--restore-if-empty")
	w.start(m...)
	w.waits(m[0], archive)
	w.keepWaiting(m...)
	h.Check(t, unix.Renameat2(unix.AT_FDCWD, archive+".away", unix.AT_FDCWD, archive, unix.RENAME_EXCHANGE))
	w.restored(keys, m...)
}

func TestAnArchiveThatIsStillWrittenIsNotRestored(t *testing.T) {
	archive := t.TempDir()
	w, m := newWorld(t, 4, backupFlags(archive, "--restore-if-empty")...)
	writer, empty := m[3], m[:3]
	// The writer is the former first member, which its peer URL no longer reaches.
	former := []string{"--name=" + empty[0].Name, "--initial-advertise-peer-urls=" + empty[0].PeerURL, h.InitialCluster(empty[0])}
	w.startProgram(writer, h.SubjectBin(), append(former, w.Flags...)...)
	w.advance()
	w.archived(writer, archive)
	w.listed = empty
	w.Flags = append(w.Flags, "--backup-interval="+(2*backupInterval).String())
	w.start(empty...)
	w.waits(empty[0], "may still be written")
	time.Sleep(125 * 2 * backupInterval)
	w.keepWaiting(empty...)
	w.checkHistory(writer)
	keys := w.archived(writer, archive)
	kill(writer)
	w.restored(keys, empty...)
}
