package neighbours

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	h "rusd/tests/harness"
)

// patch skips the test unless `scripts/tools.sh etcd-patches` has built this version.
func patch(t *testing.T, version string, flags ...string) h.Options {
	if _, err := os.Stat(older(version).Bin); err != nil && version != "3.6.5" {
		t.Skipf("`scripts/tools.sh etcd-patches` builds etcd %s", version)
	}
	return h.Options{Bin: older(version).Bin, Flags: flags}
}

// session is a connection with the token of a user.
type session struct {
	*grpc.ClientConn
	token string
}

func (c session) Invoke(ctx context.Context, method string, in, out any, options ...grpc.CallOption) error {
	return c.ClientConn.Invoke(metadata.AppendToOutgoingContext(ctx, "token", c.token), method, in, out, options...)
}

func (s *street) logIn(m *h.Member, user string) session {
	login := &pb.AuthenticateRequest{Name: user, Password: "secret"}
	return session{m.Conn, call(s, pb.NewAuthClient(m.Conn).Authenticate, login).Token}
}

func nestedTxn(operation *pb.RequestOp) *pb.TxnRequest {
	return then(&pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: then(operation)}})
}

// addUsers adds root, and ann, who may write the key "own" and nothing else.
func (s *street) addUsers() {
	auth := pb.NewAuthClient(s.leader.Conn)
	own := &authpb.Permission{PermType: authpb.Permission_WRITE, Key: []byte("own")}
	for _, name := range []string{"root", "ann"} {
		call(s, auth.UserAdd, &pb.AuthUserAddRequest{Name: name, Password: "secret"})
		call(s, auth.RoleAdd, &pb.AuthRoleAddRequest{Name: name})
		call(s, auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: name, Role: name})
	}
	call(s, auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "ann", Perm: own})
}

// sendSensitive sends a member the requests that patches apply differently,
// and names those that it accepts. Auth is enabled only in between.
func (s *street) sendSensitive(m *h.Member) string {
	s.Helper()
	own, foreign := []byte("own"), []byte("foreign")
	lease := call(s, pb.NewLeaseClient(m.Conn).LeaseGrant, &pb.LeaseGrantRequest{TTL: 3600}).ID
	call(s, pb.NewKVClient(m.Conn).Put, &pb.PutRequest{Key: []byte("leased"), Lease: lease})
	call(s, pb.NewAuthClient(m.Conn).AuthEnable, &pb.AuthEnableRequest{})
	root, ann := s.logIn(m, "root"), s.logIn(m, "ann")
	var accepted []string
	note := func(name string, err error) {
		if err == nil {
			accepted = append(accepted, name)
		} else if text := err.Error(); !strings.Contains(text, "permission denied") && !strings.Contains(text, "space exceeded") {
			s.Fatalf("%s: %v", name, err)
		}
	}
	txn := func(name string, request *pb.TxnRequest) {
		_, err := try(s, pb.NewKVClient(ann).Txn, request)
		note(name, err)
	}
	txn("nested", nestedTxn(putOp(&pb.PutRequest{Key: foreign})))
	txn("prev_kv", then(putOp(&pb.PutRequest{Key: own, PrevKv: true})))
	txn("lease", then(putOp(&pb.PutRequest{Key: own, Lease: lease})))
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: m.ID, Alarm: pb.AlarmType_NOSPACE}
	call(s, pb.NewMaintenanceClient(root).Alarm, alarm)
	txn("nospace", nestedTxn(putOp(&pb.PutRequest{Key: own})))
	_, err := try(s, pb.NewLeaseClient(ann).LeaseRevoke, &pb.LeaseRevokeRequest{ID: lease})
	note("alarm", err)
	alarm.Action = pb.AlarmRequest_DEACTIVATE
	call(s, pb.NewMaintenanceClient(root).Alarm, alarm)
	call(s, pb.NewAuthClient(root).AuthDisable, &pb.AuthDisableRequest{})
	return strings.Join(accepted, " ")
}

func (s *street) accepts(m *h.Member, want string) {
	s.Helper()
	if got := s.sendSensitive(m); got != want {
		s.Fatalf("%s accepts %q, want %q", m.Name, got, want)
	}
}

// shows waits until the peer port's /version, with its apply modes, has all parts.
func (s *street) shows(m *h.Member, parts ...string) {
	s.Helper()
	h.Check(s, h.Until(h.Patience, func() error {
		response, err := (&http.Client{Timeout: h.Patience}).Get(m.PeerURL + "/version")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		var text strings.Builder
		if err := response.Write(&text); err != nil {
			return err
		}
		if slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text.String(), part) }) {
			return fmt.Errorf("not all of %q in:\n%s", parts, text.String())
		}
		return nil
	}))
}

func reports(version string) string { return fmt.Sprintf(`"etcdserver":%q`, version) }

// sameKeys compares the HashKV of a leader and a learner, which serves it only once it is promoted.
func (s *street) sameKeys(a, b *h.Member) {
	s.Helper()
	h.Check(s, s.Promote(b, a))
	h.Check(s, a.CatchUp(b))
	h.Check(s, b.CatchUp(a))
	hash := func(m *h.Member) string {
		response := call(s, pb.NewMaintenanceClient(m.Conn).HashKV, &pb.HashKVRequest{})
		return fmt.Sprint(response.Header.Revision, response.Hash)
	}
	if hash(a) != hash(b) {
		s.Fatalf("%s has %s, %s has %s", a.Name, hash(a), b.Name, hash(b))
	}
}

const acceptedBy365 = "nested prev_kv lease nospace"

// PP-59.
func TestALearnerAppliesAsThePatchOfItsCluster(t *testing.T) {
	t.Parallel()
	for version, c := range map[string]struct {
		accepted string
		unflags  bool
	}{
		"3.5.21": {acceptedBy365 + " alarm", true},
		"3.5":    {},
		"3.6.5":  {acceptedBy365, true},
		"3.6":    {},
		"3.7.0":  {accepted: "nospace"},
	} {
		t.Run(version, func(t *testing.T) {
			s := found(t, patch(t, version))
			s.addUsers()
			s.accepts(s.leader, c.accepted)
			m := s.join(rusd())
			s.agrees(m)
			s.shows(m, reports(h.Need(s.leader.Status())(t).Version))
			s.accepts(s.leader, c.accepted)
			update := &pb.MemberUpdateRequest{ID: m.ID, PeerURLs: []string{m.PeerURL}}
			listed := call(s, pb.NewClusterClient(s.leader.Conn).MemberUpdate, update).Members
			if slices.ContainsFunc(listed, (*pb.Member).GetIsLearner) == c.unflags {
				t.Fatalf("etcd lists %v", listed)
			}
			s.agrees(m)

			// The storage is rebuilt from the log.
			m.Kill()
			s.damage(m, "*/*.store")
			s.damage(m, "checkpoint*")
			h.Check(t, m.Restart())
			s.logs(m, `"replaying_from":1,`)
			s.agrees(m)
			h.Check(t, m.Terminate(h.Patience))
			h.Check(t, m.Restart())
			s.accepts(s.leader, c.accepted)
			s.agrees(m)
			if status := h.Need(m.Status())(t); !status.IsLearner || len(status.Errors) > 0 {
				t.Errorf("want a learner without alarms: %v", status)
			}
		})
	}
}

func (s *street) damage(m *h.Member, pattern string) {
	for _, path := range h.Need(filepath.Glob(filepath.Join(m.DataDir(), "member", "snap", "db", pattern)))(s) {
		h.Check(s, os.Truncate(path, 100))
	}
}

// PP-59: by a snapshot of etcd, and then by one of rusd.
func TestSnapshotsCarryTheApplyMode(t *testing.T) {
	t.Parallel()
	for version, accepted := range map[string]string{"3.5.21": acceptedBy365 + " alarm", "3.6.5": acceptedBy365} {
		t.Run(version, func(t *testing.T) {
			s := found(t, patch(t, version, "--strict-reconfig-check=false"))
			s.Flags = append(s.Flags, "--strict-reconfig-check=false")
			s.addUsers()
			s.restore(h.EtcdutlBin() + "-" + version[:3])
			old, first := s.leader, s.join(rusd())
			s.logs(first, "applied snapshot")
			s.accepts(old, accepted)
			s.agrees(first)

			h.Check(t, s.Promote(first, old))
			h.Check(t, s.Lead(first))
			s.leader = first
			second := s.join(rusd())
			s.logs(second, "applied snapshot")
			s.accepts(old, accepted)
			s.agrees(second)
			// A request to rusd meets the newest rules.
			s.accepts(first, "")
			update := &pb.MemberUpdateRequest{ID: second.ID, PeerURLs: []string{second.PeerURL}}
			_, err := try(s, pb.NewClusterClient(first.Conn).MemberUpdate, update)
			s.mustSay(fmt.Sprint(err), "cannot update a learner")
			h.Check(t, s.Remove(second, first))

			// etcd takes rusd's snapshot, and publishes itself through a rusd leader.
			back := s.join(patch(t, version))
			s.logs(back, "applied snapshot")
			s.logs(back, "published local member")
			back.Kill()
			h.Check(t, back.Restart())
			s.accepts(old, accepted)
			s.agrees(first)
		})
	}
}

// PP-59.
func TestTheVersionAndTheModeStayUntilTheyAreRaised(t *testing.T) {
	config := filepath.Join(t.TempDir(), "rusd.toml")
	configure := func(text string) { h.Check(t, os.WriteFile(config, []byte(text), 0o600)) }
	configure("")
	s := found(t, patch(t, "3.6.5", "--strict-reconfig-check=false"))
	s.addUsers()
	s.accepts(s.leader, acceptedBy365)
	m := s.join(rusd("--config="+config, "--strict-reconfig-check=false"))
	h.Check(t, s.Promote(m, s.leader))
	h.Check(t, s.Retire(s.leader, m))
	s.leader = m
	restart := func() {
		h.Check(t, m.Terminate(h.Patience))
		h.Check(t, m.Restart())
	}
	restart()
	s.put("key", "value")
	s.shows(m, reports("3.6.5"), `"etcdcluster":"3.6.0"`, "nospace 1 agreed")

	configure(`rusd.report-version = "3.7.1"`)
	restart()
	s.shows(m, `"etcdcluster":"3.7.0"`, "nospace newest")
	configure("")
	restart()
	s.shows(m, reports("3.7.1"), "nospace newest")
	// It replays the entries from before the raise in their mode.
	s.sameKeys(m, s.join(rusd()))
}

// PP-59.
func TestTheModeFollowsAnUpgradeOfEtcd(t *testing.T) {
	server := filepath.Join(t.TempDir(), "etcd")
	h.Check(t, os.Symlink(patch(t, "3.6.5").Bin, server))
	s := found(t, h.Options{Bin: server, Flags: []string{"--max-learners=3"}})
	s.Flags = append(s.Flags, "--max-learners=3")
	s.addUsers()
	m, newer := s.join(rusd()), s.join(older("3.6"))
	s.logs(m, "run patches that apply some requests differently")
	refused := s.launch(rusd())
	s.ends(refused, "3.6.5 at", "Run the same patch")

	h.Check(t, s.leader.Terminate(h.Patience))
	h.Check(t, os.Remove(server))
	h.Check(t, os.Symlink(older("3.6").Bin, server))
	h.Check(t, s.leader.Restart())
	s.shows(m, "nospace newest")
	s.accepts(s.leader, "")
	h.Check(t, newer.CatchUp(s.leader))
	s.agrees(m)
}
