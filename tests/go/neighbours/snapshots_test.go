package neighbours

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	h "rusd/tests/harness"
)

func (s *street) run(program string, args ...string) {
	s.Helper()
	if output, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		s.Fatalf("%s: %v\n%s", program, err, output)
	}
}

func (s *street) save() (path string) {
	path = filepath.Join(s.TempDir(), "snapshot")
	s.run(h.EtcdctlBin(), "--endpoints="+s.leader.Addr, "--dial-timeout=1m", "snapshot", "save", path)
	return path
}

// restore starts the leader anew from a backup. Its log then begins behind its
// state, so that whoever joins is sent a snapshot.
func (s *street) restore(tool string, flags ...string) {
	m, path := s.leader, s.save()
	m.Kill()
	h.Check(s, os.RemoveAll(m.DataDir()))
	s.run(tool, append(flags, "snapshot", "restore", path, "--name=m1", "--data-dir="+m.DataDir(),
		"--initial-cluster=m1="+m.PeerURL, "--initial-advertise-peer-urls="+m.PeerURL)...)
	h.Check(s, m.Restart())
}

func number(field protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), value)
}

func nested(field protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), slices.Concat(parts...))
}

// PP-24, PP-25, PP-32: somebody speaks in the name of the leader.
func TestSnapshotsThatAreOldCutOrForeignChangeNothing_O09(t *testing.T) {
	s := found(t, etcd())
	m := s.join(rusd())
	s.put("key", strings.Repeat("old", 10_000))
	image := h.Need(os.ReadFile(s.save()))(t)
	now := h.Need(s.leader.Status())(t)
	s.put("key", "new")
	s.agrees(m)

	front := func(term, index uint64) []byte {
		conf := nested(1, number(1, s.leader.ID), number(2, m.ID))
		message := slices.Concat(number(1, 7), number(2, m.ID), number(3, s.leader.ID), number(4, term),
			nested(9, nested(2, conf, number(2, index), number(3, term))))
		return append(binary.BigEndian.AppendUint64(nil, uint64(len(message))), message...)
	}
	body := func(parts ...[]byte) io.Reader { return bytes.NewReader(slices.Concat(parts...)) }
	post := func(body io.Reader, header ...string) string {
		request := h.Need(http.NewRequest("POST", m.PeerURL+"/raft/snapshot", body))(t)
		header = append([]string{
			"X-Server-From", fmt.Sprintf("%x", s.leader.ID), "X-Etcd-Cluster-ID", fmt.Sprintf("%x", now.Header.ClusterId),
			"X-Server-Version", "3.7.1", "X-Min-Cluster-Version", "3.0.0",
		}, header...)
		for pair := range slices.Chunk(header, 2) {
			request.Header.Set(pair[0], pair[1])
		}
		return ask(request)
	}
	ahead := front(now.RaftTerm, 1000)
	s.mustSay(post(body(ahead), "X-Etcd-Cluster-ID", "abc"), "412", "cluster ID mismatch")
	s.mustSay(post(body(ahead), "X-Server-Version", "3.5.20"), "412", "rusd mixes only with etcd")
	s.mustSay(post(body(ahead), "X-Server-From", "abc"), "404", "sender not found")
	s.mustSay(post(body([]byte("twelve bytes"))), "500", "does not begin with a Raft snapshot message")
	s.mustSay(post(body(front(now.RaftTerm-1, 1000))), "500", "and this is term")
	s.mustSay(post(body(front(now.RaftTerm, now.RaftIndex), image)), "204")
	s.logs(m, "ignored a snapshot")
	s.mustSay(post(body(ahead, image)), "500", "its Raft message has")
	s.mustSay(post(body(ahead, bytes.Repeat([]byte("garbage"), 10_000))), "500", "is unusable")
	for cut := 0; cut < len(image)-4096; cut += 4096 {
		s.mustSay(post(body(ahead, image[:cut])), "500", "is unusable")
	}
	post(io.MultiReader(body(ahead, image), iotest.ErrReader(io.ErrClosedPipe)))
	s.logs(m, "the snapshot is truncated")

	if engines := h.Need(filepath.Glob(filepath.Join(m.DataDir(), "member", "snap", "db", "*", "*.store")))(t); len(engines) != 1 {
		t.Errorf("engines are left: %v", engines)
	}
	s.agrees(m)
	m.Kill()
	h.Check(t, m.Restart())
	s.agrees(m)

	h.Check(t, s.Promote(m, s.leader))
	follower := s.join(etcd())
	s.put("key", "newest")
	s.agrees(m)
	s.mustSay(post(body(ahead), "X-Server-From", fmt.Sprintf("%x", follower.ID)), "409", "another leader")
}

// etcd keeps a record of no key from then on, and hashes it.
func TestABumpedRevisionHashesAlike_O16(t *testing.T) {
	s := found(t, etcd())
	s.put("key", "before")
	s.restore(h.EtcdutlBin(), "--bump-revision=1000", "--mark-compacted=true")
	m := s.join(rusd())
	s.agrees(m)
	s.put("key", "after")
	call(s, pb.NewKVClient(s.leader.Conn).Compact, &pb.CompactionRequest{Revision: 1003, Physical: true})
	s.agrees(m)
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: true}
	if found := call(s, pb.NewKVClient(m.Conn).Range, all); found.Count != 1 || len(found.Kvs) != 1 {
		t.Errorf("clients see %v", found)
	}
	// And back, in an image of rusd's making.
	h.Check(t, s.Promote(m, s.leader))
	h.Check(t, s.Lead(m))
	h.Check(t, s.Remove(s.leader, m))
	s.leader = m
	s.logs(s.join(etcd()), "applied snapshot")
	s.agrees(m)
}

// PP-29, PP-61: what an image lacks shows only at later changes.
func TestEtcdGoesOnFromAnImageOfRusd_O09(t *testing.T) {
	t.Parallel()
	for version, kind := range map[string]h.Options{"3.5.36": older("3.5"), "3.6.14": older("3.6"), "3.7.1": etcd()} {
		t.Run(version, func(t *testing.T) {
			s := found(t, rusd("--report-version="+version, "--strict-reconfig-check=false"))
			s.put("key", strings.Repeat("value", 250_000))
			s.restore(h.RusdutlBin())
			m := s.join(kind)
			s.logs(m, "applied snapshot")
			call(s, pb.NewAuthClient(s.leader.Conn).RoleAdd, &pb.AuthRoleAddRequest{Name: "the first"})
			h.Check(t, s.Promote(m, s.leader))
			cluster, other := pb.NewClusterClient(s.leader.Conn), s.addLearner("http://127.0.0.1:1")
			call(s, cluster.MemberUpdate, &pb.MemberUpdateRequest{ID: other, PeerURLs: []string{"http://127.0.0.1:2"}})
			s.agrees(s.leader)
			call(s, cluster.MemberRemove, &pb.MemberRemoveRequest{ID: other})
			m.Kill()
			h.Check(t, m.Restart())
			s.agrees(s.leader)
		})
	}
}

// PP-69.
func TestLostStorageIsFetchedFromEtcd_O09(t *testing.T) {
	s := found(t, etcd())
	s.put("key", "value")
	s.restore(h.EtcdutlBin())
	m := s.join(rusd(asRoot...))
	s.enableAuth()
	s.agrees(m)
	m.Kill()
	for _, pattern := range []string{"*/*.store", "checkpoint*"} {
		for _, path := range h.Need(filepath.Glob(filepath.Join(m.DataDir(), "member", "snap", "db", pattern)))(t) {
			h.Check(t, os.RemoveAll(path))
		}
	}
	h.Check(t, os.Truncate(m.LogPath(), 0))
	h.Check(t, m.Relaunch())
	s.logs(m, "fetching a snapshot from another member")
	s.logs(m, "ready to serve")
	s.agrees(m)
}

// An image of etcd does not say who is a rusd, which counts while that is away.
func TestWhoJoinsByAnImageLearnsOfTheRusdBeforeIt(t *testing.T) {
	s := found(t, etcd("--max-learners=2"))
	s.restore(h.EtcdutlBin())
	first, second := s.join(rusd("--max-learners=2")), s.join(rusd("--max-learners=2"))
	s.agrees(first)
	s.logs(second, fmt.Sprintf(`"stream-reader-type":"stream Message","remote-peer-id":"%x"}`, first.ID))
	s.logs(second, fmt.Sprintf(`reports that it runs rusd","member":"%x"`, first.ID))
	first.Kill()
	s.logs(second, "the connection failed")
	s.agrees(second)
}
