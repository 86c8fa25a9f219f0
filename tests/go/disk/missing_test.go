package disk

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// awaitMissing waits until a member says that it lacks files, or that it is ready again.
func awaitMissing(t *testing.T, srv *h.Server, isMissing bool) {
	t.Helper()
	h.Check(t, h.Until(h.Patience, func() error {
		page := srv.Page("/readyz")
		if isMissing && !strings.Contains(page, "missing_files") || !isMissing && page != "ok\n" {
			return fmt.Errorf("/readyz: %s\n%s", page, srv.LogTail(20))
		}
		return nil
	}))
}

// savedRevision saves a snapshot with etcdctl, and returns its revision.
func savedRevision(t *testing.T, srv *h.Server, flags ...string) int64 {
	t.Helper()
	path := filepath.Join(t.TempDir(), "snapshot")
	flags = append(flags, "--endpoints="+srv.Addr, "--dial-timeout=1m", "--command-timeout=1m", "snapshot", "save", path)
	if out, err := exec.Command(h.EtcdctlBin(), flags...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s\n%s", err, out, srv.LogTail(20))
	}
	var status struct{ Revision int64 }
	out := h.Need(exec.Command(h.EtcdutlBin(), "snapshot", "status", "-w=json", path).Output())(t)
	h.Check(t, json.Unmarshal(out, &status))
	return status.Revision
}

// TestMissingFilesPauseASoleVoter moves each kind of file away and back. It then deletes the directory.
func TestMissingFilesPauseASoleVoter(t *testing.T) {
	for _, engine := range engines {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			srv := start(t, t.TempDir(), []string{"--storage-engine=" + engine})
			client, aside := kv(t, srv), filepath.Join(srv.Dir, "aside")
			h.Need(maintenance(t, srv).Defragment(t.Context(), &pb.DefragmentRequest{}))(t)
			var revision int64
			for n, pattern := range []string{"", "member/wal/*.raftlog", "member/snap/db/engine-*/d[ab]*"} {
				paths := h.Need(filepath.Glob(filepath.Join(srv.DataDir(), pattern)))(t)
				newest := paths[len(paths)-1]
				h.Check(t, os.Rename(newest, aside))
				awaitMissing(t, srv, true)
				h.Check(t, os.Rename(aside, newest))
				awaitMissing(t, srv, false)
				revision = h.Need(putLarge(t, client, n, n))(t).Header.Revision
			}
			h.Check(t, os.Rename(srv.DataDir(), aside))
			awaitMissing(t, srv, true)
			h.Check(t, os.RemoveAll(aside))
			says(t, failure(putLarge(t, client, 0, 0)), refusal)
			says(t, srv.Page("/livez"), "ok\n")
			says(t, srv.Metrics(), "rusd_disk_full 0")
			if saved := savedRevision(t, srv); saved != revision {
				t.Errorf("the snapshot has revision %d of %d", saved, revision)
			}
			h.Check(t, srv.Terminate(endTimeout))
			endedOf(t, srv, "may not find its data", srv.DataDir())
		})
	}
}

// TestABusyMemberLeavesAReplacedDirectoryAlone has the log begin a segment after the directory was replaced.
func TestABusyMemberLeavesAReplacedDirectoryAlone(t *testing.T) {
	srv := start(t, t.TempDir(), []string{"--raft-log-segment-bytes=1048576"})
	client, other := kv(t, srv), filepath.Join(srv.Dir, "other")
	for _, dir := range []string{"member/wal", "member/snap/db"} {
		h.Check(t, os.MkdirAll(filepath.Join(other, dir), 0o700))
	}
	var revision int64
	// Ten values leave the first segment nearly full.
	for n := range 10 {
		revision = h.Need(putLarge(t, client, n, n))(t).Header.Revision
	}
	h.Check(t, os.Rename(srv.DataDir(), srv.DataDir()+".old"))
	h.Check(t, os.Rename(other, srv.DataDir()))
	before := content(t, srv.DataDir())
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	for n := range 40 {
		if put, err := client.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: value(fmt.Sprint(n))}); err == nil {
			revision = put.Header.Revision
		}
	}
	awaitMissing(t, srv, true)
	says(t, failure(maintenance(t, srv).Defragment(t.Context(), &pb.DefragmentRequest{})), "moved or replaced")
	if saved := savedRevision(t, srv); saved < revision {
		t.Errorf("the snapshot has revision %d of %d", saved, revision)
	}
	h.Check(t, srv.Terminate(endTimeout))
	endedOf(t, srv, "may not find its data")
	if after := content(t, srv.DataDir()); !reflect.DeepEqual(before, after) {
		t.Errorf("%d files and directories became %d", len(before), len(after))
	}
}

// TestAMemberWithoutFilesCountsForNoQuorum tries each change that would need that member, and then removes it.
func TestAMemberWithoutFilesCountsForNoQuorum(t *testing.T) {
	kind := h.Options{Bin: h.SubjectBin()}
	c := h.Need(h.StartCluster([]h.Options{kind, kind, kind}, "--election-timeout=3000"))(t)
	t.Cleanup(c.Close)
	first, unfit, third := c.Members[0], c.Members[1], c.Members[2]
	h.Check(t, c.Lead(first))
	cluster := pb.NewClusterClient(first.Conn)
	// The URL is taken, so an addition that passes the check of the quorum still changes nothing.
	awaitRefusal := func(text string) {
		t.Helper()
		h.Check(t, h.Until(h.Patience, func() error {
			_, err := cluster.MemberAdd(t.Context(), &pb.MemberAddRequest{PeerURLs: []string{third.PeerURL}})
			if err == nil || !strings.Contains(err.Error(), text) {
				return fmt.Errorf("the addition gets %v, and not %q", err, text)
			}
			return nil
		}))
	}
	awaitRefusal("Peer URLs already exists")
	h.Check(t, os.Rename(unfit.DataDir(), unfit.DataDir()+".old"))
	awaitMissing(t, unfit.Server, true)
	awaitRefusal("unhealthy cluster")
	says(t, failure(cluster.MemberRemove(t.Context(), &pb.MemberRemoveRequest{ID: third.ID})), "unhealthy cluster")
	h.Check(t, first.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
		return failure(cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: unfit.ID}))
	}))
	put(t, first, "after", h.Patience)
}

// TestAClusterWithoutFilesSavesEveryWrite moves the leader's directory first, so that it misses later writes.
func TestAClusterWithoutFilesSavesEveryWrite(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	h.Check(t, os.WriteFile(key, value("key")[:32], 0o600))
	kind := h.Options{Bin: h.SubjectBin()}
	flags := []string{"--bcrypt-cost=4", "--election-timeout=3000", "--auth-token=jwt,sign-method=HS256,priv-key=" + key}
	c := trio{t: t, ctx: t.Context(), Cluster: h.Need(h.StartCluster([]h.Options{kind, kind, kind}, flags...))(t)}
	t.Cleanup(c.Close)
	first := c.Members[0]
	h.Check(t, h.Until(h.Patience, func() error { return c.Lead(first) }))
	c.leader, c.full = first, first
	c.enableAuth()
	root := c.logIn(first.Conn, "root")
	var revision int64
	for _, m := range c.Members {
		h.Check(t, os.Rename(m.DataDir(), m.DataDir()+".old"))
		awaitMissing(t, m.Server, true)
		if m == first {
			// A write may fail during the handover.
			h.Check(t, h.Until(h.Patience, func() error {
				put, err := pb.NewKVClient(first.Conn).Put(root, &pb.PutRequest{Key: []byte("k")})
				revision = put.GetHeader().GetRevision()
				return err
			}))
		}
	}
	// A member refuses logins until it has heard that the leader has paused too.
	h.Check(t, h.Until(h.Patience, func() error {
		return failure(pb.NewAuthClient(first.Conn).Authenticate(c.ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"}))
	}))
	if saved := savedRevision(t, first.Server, "--user=root:root"); saved < revision {
		t.Errorf("the snapshot has revision %d of %d", saved, revision)
	}
	says(t, strings.Join(strings.Fields(c.run(h.RusdctlBin(), "doctor")), " "), "before any restart")
}
