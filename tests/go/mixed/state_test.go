package mixed

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	h "rusd/tests/harness"
)

const password = "secret"

// isTransient says whether an error is one that a change of leader brings, and
// that clients answer by asking again.
func isTransient(err error) bool {
	code := status.Code(err)
	// etcd passes these two on without a code.
	text := fmt.Sprint(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded ||
		strings.Contains(text, "raft proposal dropped") || strings.Contains(text, "context deadline exceeded")
}

// insist makes a call that may be repeated, and has to succeed.
func insist[Q, R any](t testing.TB, method func(context.Context, *Q, ...grpc.CallOption) (R, error), request *Q) (reply R) {
	t.Helper()
	var err error
	h.Check(t, h.Until(h.Patience, func() error {
		if reply, err = method(within(t, 3*time.Second), request); isTransient(err) {
			return err
		}
		return nil
	}))
	// That would be the work of an earlier attempt.
	if !strings.Contains(fmt.Sprint(err), "already exists") {
		h.Check(t, err)
	}
	return reply
}

func statusOf(t testing.TB, m *h.Member) *pb.StatusResponse {
	return insist(t, pb.NewMaintenanceClient(m.Conn).Status, &pb.StatusRequest{})
}

// addUser adds one with a role of the same name.
func addUser(t testing.TB, at *h.Member, name string) {
	auth := pb.NewAuthClient(at.Conn)
	insist(t, auth.UserAdd, &pb.AuthUserAddRequest{Name: name, Password: password})
	insist(t, auth.RoleAdd, &pb.AuthRoleAddRequest{Name: name})
	permission := &authpb.Permission{Key: []byte(name + "/"), RangeEnd: []byte(name + "0")}
	insist(t, auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: permission})
	insist(t, auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: name, Role: name})
}

// sameState compares voters that nobody writes to, and returns what they have.
// Each leads while it is asked, as only a leader speaks of its own leases.
func sameState(t testing.TB, members []*h.Member) (state string) {
	t.Helper()
	newest := insist(t, pb.NewKVClient(members[0].Conn).Range, &pb.RangeRequest{Key: key(0)}).Header.Revision
	for i, m := range members {
		h.Check(t, among(members).Lead(m))
		own := strings.Join(slices.Concat(keysOf(t, m, newest), leasesOf(t, m), authOf(t, m)), "\n")
		if i > 0 && own != state {
			t.Fatalf("%s has\n%s\n%s has\n%s", members[0].Name, state, m.Name, own)
		}
		state = own
		if alarms := insist(t, pb.NewMaintenanceClient(m.Conn).Alarm, &pb.AlarmRequest{}).Alarms; len(alarms) > 0 {
			t.Fatalf("%s has the alarms %v", m.Name, alarms)
		}
	}
	return state
}

// among is a part of a cluster, for which it does not matter what the rest say.
func among(members []*h.Member) *h.Cluster { return &h.Cluster{Members: members} }

func keysOf(t testing.TB, m *h.Member, newest int64) (lines []string) {
	kv, maintenance := pb.NewKVClient(m.Conn), pb.NewMaintenanceClient(m.Conn)
	// A linearizable read waits until the member has all that is committed.
	insist(t, kv.Range, &pb.RangeRequest{Key: key(0)})
	oldest := max(0, insist(t, maintenance.HashKV, &pb.HashKVRequest{}).CompactRevision) + 1
	for quarter := range int64(5) {
		revision := oldest + (newest-oldest)*quarter/4
		all := insist(t, kv.Range, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision})
		all.Header = nil
		hash := insist(t, maintenance.HashKV, &pb.HashKVRequest{Revision: revision}).Hash
		lines = append(lines, fmt.Sprintf("at %d: hash %d, %d keys %.8x", revision, hash, all.Count, sha256.Sum256(h.Must(proto.Marshal(all)))))
	}
	return lines
}

// leasesOf leaves out those that may expire between two looks.
func leasesOf(t testing.TB, m *h.Member) (lines []string) {
	client := pb.NewLeaseClient(m.Conn)
	leases := insist(t, client.LeaseLeases, &pb.LeaseLeasesRequest{}).Leases
	slices.SortFunc(leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	for _, lease := range leases {
		life := insist(t, client.LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: lease.ID, Keys: true})
		if life.GrantedTTL > briefTTL {
			slices.SortFunc(life.Keys, slices.Compare)
			lines = append(lines, fmt.Sprintf("lease %d of %d s: %s", lease.ID, life.GrantedTTL, life.Keys))
		}
	}
	return lines
}

func authOf(t testing.TB, m *h.Member) []string {
	auth := pb.NewAuthClient(m.Conn)
	state := insist(t, auth.AuthStatus, &pb.AuthStatusRequest{})
	lines := []string{fmt.Sprintf("auth %v at %d", state.Enabled, state.AuthRevision)}
	for _, name := range insist(t, auth.UserList, &pb.AuthUserListRequest{}).Users {
		lines = append(lines, fmt.Sprint("user ", name, insist(t, auth.UserGet, &pb.AuthUserGetRequest{Name: name}).Roles))
		if state.Enabled {
			insist(t, auth.Authenticate, &pb.AuthenticateRequest{Name: name, Password: password})
		}
	}
	for _, name := range insist(t, auth.RoleList, &pb.AuthRoleListRequest{}).Roles {
		// Since 3.6, the role root shows a fixed permission instead of the stored ones.
		if name != "root" {
			lines = append(lines, fmt.Sprint("role ", name, insist(t, auth.RoleGet, &pb.AuthRoleGetRequest{Role: name}).Perm))
		}
	}
	return lines
}
