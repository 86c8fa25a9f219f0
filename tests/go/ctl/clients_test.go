package ctl

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
)

// expect runs rusdctl at a member, and checks its exit status and parts of its output.
func (g governed) expect(at *h.Member, exit int, line string, parts ...string) string {
	g.t.Helper()
	args := append(strings.Fields(line), "--endpoints="+at.ClientURL)
	printed := h.Need(output(exit, h.RusdctlBin(), args...))(g.t)
	for _, part := range parts {
		h.Check(g.t, lacks(strings.Join(strings.Fields(printed), " "), part))
	}
	return printed
}

// watchAs opens a stream with so many watches.
func watchAs(ctx context.Context, t *testing.T, conn *grpc.ClientConn, watches int) pb.Watch_WatchClient {
	stream := h.Need(pb.NewWatchClient(conn).Watch(ctx))(t)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("/k/1")}}
	for range watches {
		h.Check(t, stream.Send(&pb.WatchRequest{RequestUnion: create}))
		if response := h.Need(stream.Recv())(t); response.Canceled {
			t.Fatal(response)
		}
	}
	return stream
}

func TestRootSeesAndClosesTheConnectionsOfOneClient(t *testing.T) {
	t.Parallel()
	ca, dir := h.NewAuthority(t, "ca"), t.TempDir()
	root, shared := ca.Issue(t, "root"), ca.Issue(t, "shared\x1b[2J")
	member := func(audit string) h.Options {
		return h.Options{Bin: h.SubjectBin(), TLS: root, Flags: []string{"--audit-log=" + filepath.Join(dir, audit)}}
	}
	g := startGoverned(t, member("m1"), member("m2"), member("m3"))
	m := g.Members
	with := func(c *h.Certificate) string {
		return fmt.Sprintf(" --cacert=%s --cert=%s --key=%s", ca.CertFile, c.CertFile, c.KeyFile)
	}
	auth := pb.NewAuthClient(m[0].Conn)
	for _, name := range []string{"root", "app", "other"} {
		h.Need(auth.UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: name, Password: "secret"}))(t)
		h.Need(auth.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: name, Role: "root"}))(t)
	}
	h.Need(auth.UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: "shared\x1b[2J", Password: "secret"}))(t)
	h.Need(auth.AuthEnable(t.Context(), &pb.AuthEnableRequest{}))(t)
	logIn := func(at *h.Member, name string) (*grpc.ClientConn, context.Context) {
		h.Check(t, at.CatchUp(m[0]))
		conn := h.Need(h.DialTLS(at.Addr, shared.Client()))(t)
		t.Cleanup(func() { conn.Close() })
		login := h.Need(pb.NewAuthClient(conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: name, Password: "secret"}))(t)
		return conn, metadata.AppendToOutgoingContext(t.Context(), "token", login.Token)
	}
	conn, ctx := logIn(m[1], "app")
	watcher := watchAs(ctx, t, conn, 3)
	cancel := &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 0}}
	h.Check(t, watcher.Send(&pb.WatchRequest{RequestUnion: cancel}))
	h.Need(watcher.Recv())(t)
	conn, ctx = logIn(m[2], "app")
	h.Need(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 0xab, TTL: 3600}))(t)
	renewer := h.Need(pb.NewLeaseClient(conn).LeaseKeepAlive(ctx))(t)
	for _, id := range []int64{0xab, 0xab, 0xdead} {
		h.Check(t, renewer.Send(&pb.LeaseKeepAliveRequest{ID: id}))
		h.Need(renewer.Recv())(t)
	}
	conn, ctx = logIn(m[1], "other")
	bystander := watchAs(ctx, t, conn, 1)
	logIn(m[0], "other")

	var list struct {
		Connections []struct {
			Member, Kind  string
			Users, Leases []string
			Watches       int
		}
	}
	h.Check(t, json.Unmarshal([]byte(g.expect(m[0], 0, "clients --for-user=app --sort=watches -w=json"+with(root))), &list))
	if got := fmt.Sprint(list.Connections); got != "[{m2 user [app] [] 2} {m3 user [app] [00000000000000ab] 0}]" {
		t.Fatal(got)
	}
	g.expect(m[0], 0, "clients"+with(root), "user other", `user shared\u001b[2J`)
	for _, line := range []string{"clients", "clients close --for-user=app"} {
		g.expect(m[0], 2, line+with(shared), "permission denied", "root role")
	}

	g.expect(m[0], 0, "clients close --for-user=app"+with(root), "m1 0 m2 1 m3 1", "rusdctl limit set --for-user=app ")
	_, watchErr := watcher.Recv()
	_, renewErr := renewer.Recv()
	if status.Code(watchErr) != codes.Unavailable || status.Code(renewErr) != codes.Unavailable {
		t.Fatalf("want Unavailable, got %v and %v", watchErr, renewErr)
	}
	h.Need(pb.NewKVClient(m[0].Conn).Put(t.Context(), &pb.PutRequest{Key: []byte("/k/1")}))(t)
	h.Need(bystander.Recv())(t)
	h.Check(t, h.Until(h.Patience, func() error {
		lines := strings.Split(string(h.Need(os.ReadFile(filepath.Join(dir, "m2")))(t)), "\n")
		lines = slices.DeleteFunc(lines, func(it string) bool {
			return !strings.Contains(it, "Usage/Disconnect") || !strings.Contains(it, `"user":"root"`)
		})
		return lacks(lines, `user: \"app\"`)
	}))

	const rate = " --requests-per-second=1000"
	if printed := g.expect(m[0], 0, "limit set --for-user=app"+rate+with(root)); strings.Contains(printed, "Warning") {
		t.Fatal(printed)
	}
	// The advice would replace that limit.
	conn, ctx = logIn(m[1], "app")
	watchAs(ctx, t, conn, 1)
	if printed := g.expect(m[0], 0, "clients close --for-user=app"+with(root), "m2 1", "rusdctl limit list"); strings.Contains(printed, "limit set") {
		t.Fatal(printed)
	}
	// A connection that has made no call has only the name of its certificate, which no limit counts.
	idle := h.Need(h.DialTLS(m[1].Addr, ca.Issue(t, "idle").Client()))(t)
	defer idle.Close()
	idle.Connect()
	g.await(m[0], "clients"+with(root), "certificate idle")
	g.expect(m[0], 0, "limit set --for-user=idle"+rate+with(root), `no user has the name "idle"`)
	g.expect(m[0], 0, "limit set --for-address=127.0.0.1"+rate+with(root), "limits nobody while authentication is on")
	if printed := g.expect(m[0], 0, "clients close --for-user=idle"+with(root), "m2 1"); strings.Contains(printed, "--for-") {
		t.Fatal(printed)
	}
}

func TestTheClientsOfAMemberThatGivesNoListAreUnknown(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, h.Options{Bin: h.EtcdBin()}, ofRusd(), ofRusd())
	m := g.Members
	h.Check(t, m[2].Terminate(h.Patience))
	for _, line := range []string{"clients", "clients close --for-address=192.0.2.1"} {
		g.expect(m[0], 1, line, "m1 unknown: it runs etcd", "m3 unknown: ")
	}
	g.expect(m[1], 1, "clients -w=json", `"name": "m1", "connections": null`)
}

func TestALimitByAddressHoldsForClientsWithoutAName(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd())
	m := g.Members[0]
	g.expect(m, 0, "limit set --for-address=192.0.2.1 --bytes-per-second=1", "no connection is from 192.0.2.1")
	g.expect(m, 0, "limit set --for-user=192.0.2.1 --bytes-per-second=1", "authentication is off", "--for-address=192.0.2.1")
	large := "/" + strings.Repeat("k", 100_000)
	h.Check(t, g.put(m, large))
	h.Check(t, g.put(m, large))
	if printed := g.expect(m, 0, "limit set --for-address=127.0.0.1 --bytes-per-second=1"); strings.Contains(printed, "Warning") {
		t.Fatal(printed)
	}
	h.Check(t, g.put(m, large))
	g.exhausted(g.put(m, "/a"), "for address 127.0.0.1:")
	g.expect(m, 0, "limit list", "address 127.0.0.1 - 1 B enforce 1")
	g.expect(m, 0, "limit delete --for-address=::ffff:127.0.0.1", "Deleted the limit of address 127.0.0.1")
	h.Check(t, g.put(m, "/a"))
	g.expect(m, 0, "clients close --for-address=127.0.0.1", "limit set --for-address=127.0.0.1 ")
}
