package backup

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	h "rusd/tests/harness"
)

// move ends a member, and starts one of another kind from its snapshot.
func (m member) move(t *testing.T, to kind) member {
	t.Helper()
	want, file := m.State(t), m.save(t)
	m.Kill()
	status := []string{"snapshot", "status", file, "-w", "json"}
	equal(t, "status", run(t, rusd.tool, status...), run(t, etcd.tool, status...))
	if to != rusd && to != etcd {
		run(t, rusd.tool, "snapshot", "export", file, file+".older", "--target-version", to.minor)
		file += ".older"
	}
	next := to.start(t, to.restore(t, file))
	equal(t, "state in "+to.server, next.State(t), want)
	return next
}

func TestFromEtcdToRusdAndBack_M05(t *testing.T) {
	eachEtcd(t, func(t *testing.T, k kind) {
		m := k.start(t, "").move(t, rusd).move(t, k)
		m.Put(t, 1, 1)
		m = m.move(t, rusd).move(t, k)
		m.Put(t, *manyKeys, 200)
		m.liveAndCompact(t)
		m = m.secure(t)
		// The last step shows that bbolt can go on with a tree that it has not made.
		for _, to := range []kind{rusd, k, rusd} {
			m = m.move(t, to)
			m.liveAndCompact(t)
			reader := connect(t, m.Server, "reader")
			h.Need(reader.Client.Get(m.Ctx, "/k/1"))(t)
			_, err := reader.Client.Put(m.Ctx, "/k/1", "")
			equal(t, "a reader's put", err, rpctypes.ErrPermissionDenied)
		}
	})
}

func TestAlarmsAndACompactionAtADeletionSurvive_M05(t *testing.T) {
	m := rusd.start(t, "").secure(t)
	m.Put(t, 3, 1)
	deleted := h.Need(m.Client.Delete(m.Ctx, "/k/00000001"))(t).Header.Revision
	h.Need(m.Client.Compact(m.Ctx, deleted))(t)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 7, Alarm: pb.AlarmType_NOSPACE}
	h.Need(pb.NewMaintenanceClient(m.Client.ActiveConnection()).Alarm(m.Ctx, alarm))(t)
	authRevision := h.Need(m.Client.AuthStatus(m.Ctx))(t).AuthRevision
	m = m.move(t, etcd).move(t, rusd)
	equal(t, "auth revision", h.Need(m.Client.AuthStatus(m.Ctx))(t).AuthRevision, authRevision)
	_, err := connect(t, m.Server, "reader").Client.SnapshotWithVersion(m.Ctx)
	equal(t, "a snapshot for somebody who is not root", rpctypes.Error(err), rpctypes.ErrPermissionDenied)
}

// stream begins a snapshot, of which little is sent before it is read.
func (m member) stream(t *testing.T) pb.Maintenance_SnapshotClient {
	conn := h.Need(grpc.NewClient(m.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(1<<16)))(t)
	t.Cleanup(func() { conn.Close() })
	return h.Need(pb.NewMaintenanceClient(conn).Snapshot(m.Ctx, &pb.SnapshotRequest{}))(t)
}

func TestASnapshotIsOfItsBeginningWhateverHappensMeanwhile_M05(t *testing.T) {
	m := rusd.start(t, "")
	m.Put(t, 100, 100_000)
	want, stream := m.State(t), m.stream(t)
	part := h.Need(stream.Recv())(t)
	equal(t, "version", part.Version, "3.7.0")
	deleted := h.Need(m.Client.Delete(m.Ctx, "", clientv3.WithPrefix()))(t).Header.Revision
	h.Need(m.Client.Compact(m.Ctx, deleted))(t)
	h.Need(m.Client.Defragment(m.Ctx, m.Addr))(t)
	m.WriteHistory(t)

	image, total := part.Blob, len(part.Blob)+int(part.RemainingBytes)
	for part.RemainingBytes > 0 {
		part = h.Need(stream.Recv())(t)
		image = append(image, part.Blob...)
		equal(t, "bytes", len(image)+int(part.RemainingBytes), total)
		equal(t, "a message fits a client's small buffer", proto.Size(part) <= 32<<10, true)
	}
	sum := sha256.Sum256(image)
	equal(t, "checksum", string(h.Need(stream.Recv())(t).Blob), string(sum[:]))
	_, err := stream.Recv()
	equal(t, "end", err, io.EOF)
	file := filepath.Join(t.TempDir(), "db")
	h.Check(t, os.WriteFile(file, append(image, sum[:]...), 0o600))
	equal(t, "state", etcd.start(t, etcd.restore(t, file)).State(t), want)
}

func TestAClusterIsRestoredAndGrows_O16(t *testing.T) {
	source := etcd.start(t, "")
	source.liveAndCompact(t)
	want, file := source.State(t), source.save(t)
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			c := &h.Cluster{Flags: []string{"--strict-reconfig-check=false"}}
			defer c.Close()
			var founders []string
			for range size {
				m := h.Need(c.Reserve(h.Options{Bin: rusd.server}))(t)
				founders = append(founders, m.Name+"="+m.PeerURL)
			}
			// The third is forgotten, and must not pass for one that has the data.
			for n, m := range c.Members[:min(size, 2)] {
				run(t, rusd.tool, "snapshot", "restore", file, keepHistory, "--data-dir", m.DataDir(), "--name", m.Name,
					"--initial-cluster", strings.Join(founders, ","), "--initial-advertise-peer-urls", m.PeerURL,
					"--storage-engine", map[int][]string{1: {"redb"}, 3: {"store", "sled"}}[size][n])
			}
			h.Check(t, c.Found(founders))
			first, late := connect(t, c.Members[0].Server, ""), h.Need(c.Reserve(h.Options{Bin: rusd.server}))(t)
			added := h.Need(first.Client.MemberAdd(first.Ctx, []string{late.PeerURL}))(t)
			equal(t, "members", len(added.Members), size+1)
			h.Check(t, c.Join(late, c.Members[0]))
			for _, m := range c.Members {
				equal(t, "state of "+m.Name, connect(t, m.Server, "").State(t), want)
			}
		})
	}
}

func TestIdsAndABumpedRevisionAreThoseOfEtcd_O16(t *testing.T) {
	source := rusd.start(t, "")
	old := source.WriteHistory(t)
	file, want := source.save(t), source.Keys(t, 0)
	var seen []string
	for _, k := range []kind{etcd, rusd} {
		flags := []string{"--bump-revision=1000000", "--mark-compacted", "--initial-cluster-token=anew"}
		if k == rusd {
			flags = append(flags, "--exact-revision")
		}
		m := k.start(t, k.restore(t, file, flags...))
		header := h.Need(m.Client.Get(m.Ctx, "k"))(t).Header
		watched := <-m.Client.Watch(m.Ctx, "k", clientv3.WithRev(old))
		seen = append(seen, fmt.Sprint(header.ClusterId, header.MemberId, header.Revision, watched.CompactRevision))
		for _, to := range []kind{etcd, rusd} {
			again := to.start(t, to.restore(t, m.save(t)))
			equal(t, "keys", again.Keys(t, 0), want)
			equal(t, "revision", h.Need(again.Client.Put(m.Ctx, "k", ""))(t).Header.Revision, header.Revision+1)
		}
	}
	equal(t, "ids and revisions", seen[1], seen[0])
}

// crashed leaves a data directory whose backend lacks most of what its log has.
func crashed(t *testing.T, k kind, more ...func(member)) (dir, state string) {
	m := k.start(t, "")
	m.liveAndCompact(t)
	m = m.secure(t)
	h.Check(t, m.Terminate(h.Patience))
	backend := filepath.Join(m.DataDir(), "member/snap/db")
	old := h.Need(os.ReadFile(backend))(t)
	m = k.start(t, m.Dir)
	m.liveAndCompact(t)
	h.Need(m.Client.RoleAdd(m.Ctx, "late"))(t)
	h.Need(m.Client.Put(m.Ctx, "last", "the last words"))(t)
	for _, step := range more {
		step(m)
	}
	state = m.State(t)
	refused(t, "in use", "hashkv", m.DataDir(), "--timeout=1ms")
	m.Kill()
	h.Check(t, os.WriteFile(backend, old, 0o600))
	return m.DataDir(), state
}

func TestADataDirectoryOfEtcdIsImportedWithItsLog(t *testing.T) {
	eachEtcd(t, func(t *testing.T, k kind) {
		dir, want := crashed(t, k)
		backend := dir + "/member/snap/db"
		refused(t, "later writes", "snapshot", "restore", backend, "--skip-hash-check", "--data-dir", t.TempDir())
		rusd.restore(t, backend, "--skip-hash-check", "--allow-missing-writes")
		equal(t, "state", rusd.start(t, rusd.restore(t, dir)).State(t), want)
		file := filepath.Join(t.TempDir(), "db")
		run(t, rusd.tool, "snapshot", "export", dir, file)
		equal(t, "exported state", k.start(t, k.restore(t, file)).State(t), want)
	})
}

func TestTheBackendOfAStoppedEtcdIsRestoredInPlace(t *testing.T) {
	eachEtcd(t, func(t *testing.T, k kind) {
		m := k.start(t, "")
		m.WriteHistory(t)
		// The last requests change nothing.
		h.Need(m.Client.Delete(m.Ctx, "absent"))(t)
		h.Need(m.Client.Txn(m.Ctx).If(clientv3.Compare(clientv3.Version("absent"), "=", 1)).Then(clientv3.OpPut("absent", "")).Commit())(t)
		want := m.State(t)
		h.Check(t, m.Terminate(h.Patience))
		equal(t, "state", rusd.start(t, rusd.restore(t, m.DataDir()+"/member/snap/db", "--skip-hash-check")).State(t), want)
	})
}

func TestALogOfSeveralFilesInAnotherPlaceIsImported(t *testing.T) {
	wal := filepath.Join(t.TempDir(), "wal")
	m := etcd.start(t, "", "--wal-dir="+wal)
	// Writes that fail fill the log, and not the backend.
	for range 65 {
		_, err := m.Client.Put(m.Ctx, "k", strings.Repeat("v", 1<<20), clientv3.WithLease(1))
		equal(t, "put", err, rpctypes.ErrLeaseNotFound)
	}
	m.WriteHistory(t)
	want := m.State(t)
	m.Kill()
	files := h.Need(filepath.Glob(wal + "/*.wal"))(t)
	equal(t, "files", len(files), 2)
	refused(t, "--source-wal-dir", "hashkv", m.DataDir())
	equal(t, "state", rusd.start(t, rusd.restore(t, m.DataDir(), "--source-wal-dir", wal)).State(t), want)
	h.Check(t, os.Truncate(files[0], 1<<20))
	refused(t, "is damaged in", "hashkv", m.DataDir(), "--source-wal-dir", wal)
}
