package ctl

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	h "rusd/tests/harness"
)

// putter logs in from a loopback address. Each of its puts overdraws a limit of one byte a second for hours.
func putter(t *testing.T, at *h.Member, user, address string) func() error {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	dial := func(ctx context.Context, to string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", to) }
	conn := h.Need(grpc.NewClient(at.Addr, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	t.Cleanup(func() { conn.Close() })
	login := h.Need(pb.NewAuthClient(conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: user, Password: "secret"}))(t)
	ctx := metadata.AppendToOutgoingContext(t.Context(), "token", login.Token)
	return func() error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("/k"), Value: make([]byte, 100_000)})
		return err
	}
}

func TestALimitOfAUserAtAnAddressSparesTheOtherClients(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd())
	m, auth := g.Members[0], pb.NewAuthClient(g.Members[0].Conn)
	for _, name := range []string{"root", "app"} {
		h.Need(auth.UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: name, Password: "secret"}))(t)
		h.Need(auth.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: name, Role: "root"}))(t)
	}
	h.Need(auth.AuthEnable(t.Context(), &pb.AuthEnableRequest{}))(t)
	asRoot := func(exit int, line string, parts ...string) string {
		t.Helper()
		return g.expect(m, exit, line+" --user=root:secret", parts...)
	}
	noisy, sibling, neighbor := putter(t, m, "app", "127.0.0.2"), putter(t, m, "app", "127.0.0.3"), putter(t, m, "root", "127.0.0.2")
	h.Check(t, noisy())
	const pair = " --for-user=app --for-address=127.0.0.2"
	if printed := asRoot(0, "limit set --bytes-per-second=1"+pair); strings.Contains(printed, "Warning") {
		t.Fatal(printed)
	}
	asRoot(0, "limit set --bytes-per-second=1 --for-user=app --for-address=192.0.2.1", `no connection of "app" is from 192.0.2.1`)
	asRoot(0, "limit set --bytes-per-second=1 --for-address=127.0.0.2", "limits nobody")
	h.Check(t, noisy())
	g.exhausted(noisy(), `for user "app" at address 127.0.0.2:`)
	for range 2 {
		h.Check(t, sibling())
		h.Check(t, neighbor())
	}
	asRoot(0, "limit list", "address 127.0.0.2 - 1 B enforce 0", "user+address app at 127.0.0.2 - 1 B enforce 1")

	file := filepath.Join(t.TempDir(), "access.toml")
	asRoot(0, "export --access --output="+file)
	h.Check(t, lacks(string(h.Need(os.ReadFile(file))(t)), "[[limits]]\nuser = \"app\"\naddress = \"127.0.0.2\"\n"))
	asRoot(0, "diff --prune "+file)
	asRoot(0, "limit delete"+pair, "Deleted the limit of user app at address 127.0.0.2")
	h.Check(t, noisy())
	asRoot(1, "diff "+file, `+ limit of user "app" at address "127.0.0.2"`)
	asRoot(0, "apply --yes "+file, "Made 1 change.")

	// The limit of the whole user holds too, and the rejected requests do not count against it.
	h.Check(t, noisy())
	asRoot(0, "limit set --bytes-per-second=1 --for-user=app")
	g.exhausted(noisy(), "at address 127.0.0.2:")
	h.Check(t, sibling())
	g.exhausted(noisy(), `for user "app":`)
	// Only a client without such a limit gets the suggestion, which would replace it.
	asRoot(0, "limit delete"+pair)
	asRoot(0, "clients close --for-address=127.0.0.2", "limit set"+pair+" ")
}

// The last release stores such a limit without enforcing it. So it prevents a new one, and keeps an existing one.
func TestALimitOfAUserAtAnAddressBesideTheLastRelease(t *testing.T) {
	release := os.Getenv("RUSD_TEST_LAST_RELEASE")
	if release == "" {
		t.Skip("RUSD_TEST_LAST_RELEASE is not set")
	}
	g := startGoverned(t, ofRusd(), h.Options{Bin: release})
	m := g.Members
	const set = "limit set --for-user=app --for-address=192.0.2.1 --requests-per-second=1"
	runs := func(bin string) {
		h.Check(t, m[1].Terminate(h.Patience))
		m[1].Configure(h.Options{Bin: bin, Flags: []string{"--name=m2", h.InitialCluster(m...)}})
		h.Check(t, m[1].Restart())
	}
	g.await(m[0], set, `("m2") last ran rusd 2.0.0`)
	g.expect(m[1], 2, set, "the endpoint runs rusd 2.0.0")
	runs(h.SubjectBin())
	g.await(m[0], set, "user+address")
	runs(release)
	g.await(m[1], "limit list", "rusd:address=192.0.2.1,user=app")
	g.expect(m[0], 0, "limit delete --for-user=app --for-address=192.0.2.1")
	if listed := g.ctl(m[1], "limit list -w json"); listed != "[]" {
		t.Fatal(listed)
	}
}
