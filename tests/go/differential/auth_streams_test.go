package differential

// Tokens and open streams end with their user's access. etcd keeps both, so these tests run rusd alone.

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"rusd/tests/harness"
)

// signOut stands for a sign-out of ann's token among the steps of root.
const signOut = "sign out"

// withdrawals take the keys from a to c from the holder of ann's token.
var withdrawals = map[string]string{
	"permission revoked": `RoleRevokePermission role:"r" key:"a" range_end:"c"`,
	"write only":         `RoleGrantPermission name:"r" perm{permType:WRITE key:"a" range_end:"c"}`,
	"role revoked":       `UserRevokeRole name:"ann" role:"r"`,
	"role deleted":       `RoleDelete role:"r"`,
	"user deleted":       `UserDelete name:"ann"`,
	"new password":       `UserChangePassword name:"ann" password:"another"`,
	"signed out":         signOut,
}

// otherChanges leave ann's keys from a to c alone.
var otherChanges = []string{
	`RoleAdd name:"s"`, `RoleGrantPermission name:"s" perm{key:"x"}`, `UserGrantRole user:"ann" role:"s"`,
	`UserAdd name:"bob" password:"x"`, `UserGrantRole user:"bob" role:"r"`, `UserChangePassword name:"bob" password:"y"`,
	`UserRevokeRole name:"ann" role:"s"`, `UserDelete name:"bob"`,
}

func signedTokens(t *testing.T, options string) string {
	return "--auth-token=jwt,sign-method=HS256,priv-key=" + harness.File(t, []byte(strings.Repeat("k", 32))) + options
}

func (u user) context() context.Context {
	ctx, cancel := context.WithTimeout(withMetadata(u.Context(), u.metadata()), 2*harness.Patience)
	u.Cleanup(cancel)
	return ctx
}

// signOut returns whether the token has ended.
func (u user) signOut() bool {
	u.Helper()
	// It has the same field as rusdpb.SessionEndResponse.
	var response authpb.UserAddOptions
	harness.Check(u.T, u.side.Conn.Invoke(u.context(), "/rusdpb.Session/End", &pb.StatusRequest{}, &response))
	return response.NoPassword
}

func (u user) loses(root user, step string) {
	u.Helper()
	if step != signOut {
		root.must(step)
	} else if !u.signOut() {
		u.Fatal("the token has not ended")
	}
}

// watch watches the keys from a to c.
func (u user) watch(conn *grpc.ClientConn) pb.Watch_WatchClient {
	u.Helper()
	stream := harness.Need(pb.NewWatchClient(conn).Watch(u.context()))(u.T)
	create := &pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("c")}
	harness.Check(u.T, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	if created := harness.Need(stream.Recv())(u.T); created.Canceled {
		u.Fatal(created.CancelReason)
	}
	return stream
}

func (u user) observe(conn *grpc.ClientConn) electionpb.Election_ObserveClient {
	u.Helper()
	stream := harness.Need(electionpb.NewElectionClient(conn).Observe(u.context(), &electionpb.LeaderRequest{Name: []byte("b")}))(u.T)
	harness.Need(stream.Recv())(u.T)
	return stream
}

// wait makes a call that waits at the key b/LEASE, and returns what waits for the answer.
func (u user) wait(root user, rpc string, lease int) func() string {
	u.Helper()
	root.must(fmt.Sprint("grant ", lease, " 3600"))
	answer, key := make(chan string, 1), fmt.Sprint("b/", lease)
	go func() { answer <- u.ask(fmt.Sprint(rpc, ` name:"b" lease:`, lease)) }()
	root.await(`Range key:"`+key+`"`, key)
	return func() string { return <-answer }
}

func endsNext[T any](t *testing.T, stream interface{ Recv() (T, error) }) {
	t.Helper()
	if got, err := stream.Recv(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "access was withdrawn") {
		t.Errorf("the stream goes on with %v, %v", got, err)
	}
}

func getsNext[T any](t *testing.T, stream interface{ Recv() (T, error) }, value string) {
	t.Helper()
	if got, err := stream.Recv(); !strings.Contains(fmt.Sprint(got), value) {
		t.Errorf("got %v, %v, want %s", got, err, value)
	}
}

func bothTransports(u user) []*grpc.ClientConn {
	gateway := harness.Must(harness.DialGateway(u.side.Server.ClientURL, nil))
	u.Cleanup(func() { gateway.Close() })
	return []*grpc.ClientConn{u.side.Conn, gateway}
}

func TestStreamsEndWithTheirAccess_W08_A04_A05(t *testing.T) {
	t.Parallel()
	for kind, flag := range map[string]string{"simple": "--auth-token=simple", "jwt": signedTokens(t, "")} {
		for title, step := range withdrawals {
			if kind == "jwt" && step == signOut {
				continue
			}
			t.Run(kind+"/"+title, func(t *testing.T) {
				nobody := rusdWithAuth(t, flag)
				root, ann := nobody.logIn("root"), nobody.logIn("ann")
				root.must("grant 1 3600", `Campaign name:"b" lease:1`)
				lock, campaign := ann.wait(root, "Lock", 2), ann.wait(root, "Campaign", 3)
				var watches []pb.Watch_WatchClient
				var observers []electionpb.Election_ObserveClient
				for _, conn := range bothTransports(ann) {
					observers = append(observers, ann.observe(conn))
					watches = append(watches, ann.watch(conn))
				}
				kept := root.observe(root.side.Conn)
				ann.loses(root, step)
				// No write of a client is needed for that.
				for _, answer := range []string{lock(), campaign()} {
					if !strings.Contains(answer, "permission denied") && !strings.Contains(answer, "invalid auth token") {
						t.Errorf("a waiter gets %s", answer)
					}
				}
				root = nobody.logIn("root")
				root.must("put b/1 later lease:1")
				for i := range watches {
					endsNext(t, watches[i])
					endsNext(t, observers[i])
				}
				getsNext(t, kept, "later")
				// The waiters have left the queue.
				root.await(`Range key:"b/" range_end:"b0" count_only:true`, "count:1")
			})
		}
	}
}

func TestAWaiterThatMayOnlyReadLeavesTheQueue_X01(t *testing.T) {
	nobody := rusdWithAuth(t)
	root, ann := nobody.logIn("root"), nobody.logIn("ann")
	root.must("grant 1 3600", `Lock name:"b" lease:1`)
	revoked, next := ann.wait(root, "Lock", 2), root.wait(root, "Lock", 3)
	root.must(`RoleGrantPermission name:"r" perm{permType:READ key:"a" range_end:"c"}`, `Unlock key:"b/1"`)
	if revoked, next := revoked(), next(); !strings.Contains(revoked, "permission denied") || !strings.Contains(next, "b/3") {
		t.Errorf("the first waiter gets %s, and the second %s", revoked, next)
	}
}

func TestStreamsFromBeforeAuthEndUnlessACertificateNamesTheirUser_W08_A06(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("not a promise of etcd")
	}
	t.Parallel()
	authority := harness.NewAuthority(t, "authority")
	options := harness.Options{Bin: harness.SubjectBin(), TLS: authority.Issue(t, ""), Flags: []string{"--bcrypt-cost=4", "--client-cert-auth"}}
	srv := harness.Need(harness.Start(options))(t)
	t.Cleanup(srv.Close)
	named := func(name string) user {
		conn := harness.Must(harness.DialTLS(srv.Addr, authority.Issue(t, name).Client()))
		t.Cleanup(func() { conn.Close() })
		return user{T: t, side: &harness.Side{Label: name, Conn: conn}}
	}
	root, ann, stranger := named("root"), named("ann"), named("stranger")
	root.must("grant 1 3600", `Campaign name:"b" lease:1`)
	waiter, observer := stranger.wait(root, "Lock", 2), stranger.observe(stranger.side.Conn)
	ended := stranger.watch(stranger.side.Conn)
	root.enableAuth(exact)
	endsNext(t, ended)
	endsNext(t, observer)
	if answer := waiter(); !strings.Contains(answer, "permission denied") {
		t.Errorf("the waiter gets %s", answer)
	}
	root.await(`Range key:"b/" range_end:"b0" count_only:true`, "count:1")
	root.must("AuthDisable")
	kept := ann.watch(ann.side.Conn)
	root.must("AuthEnable", withdrawals["new password"], "put a later")
	getsNext(t, kept, "later")
	root.must(withdrawals["user deleted"], "put a secret")
	endsNext(t, kept)
}

func TestAnExpiryAndOtherChangesEndNoStream_W08_X04(t *testing.T) {
	t.Parallel()
	for kind, flag := range map[string]string{"simple": "--auth-token-ttl=3", "jwt": signedTokens(t, ",ttl=4s")} {
		t.Run(kind, func(t *testing.T) {
			nobody := rusdWithAuth(t, flag)
			// A token may expire between any two steps.
			root := func() user { return nobody.logIn("root") }
			root().must("grant 1 3600", `Campaign name:"b" lease:1`)
			waiter := nobody.logIn("ann").wait(root(), "Campaign", 2)
			observer := nobody.logIn("ann").observe(nobody.side.Conn)
			ann := nobody.logIn("ann")
			watch := ann.watch(ann.side.Conn)
			// Each use of a simple token renews it.
			for uses := 0; !failed(ann.ask("Status")); uses++ {
				if uses == 10 {
					t.Fatal("a token does not expire")
				}
				time.Sleep(3200 * time.Millisecond)
			}
			for _, step := range append(otherChanges, "revoke 1") {
				root().must(step)
			}
			getsNext(t, watch, "b/1")
			getsNext(t, observer, "b/2")
			if answer := waiter(); failed(answer) {
				t.Errorf("the waiter gets %s", answer)
			}
		})
	}
}

func TestASnapshotEndsWithItsAccess_M05(t *testing.T) {
	nobody := rusdWithAuth(t)
	root := nobody.logIn("root")
	root.must(`UserGrantRole user:"ann" role:"root"`)
	// More than the buffers on the way hold.
	for n := range 12 {
		root.must(fmt.Sprint("put k", n, " {v*1000000}"))
	}
	conn := harness.Must(grpc.NewClient(root.side.Server.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithInitialWindowSize(1<<16)))
	defer conn.Close()
	outcome := func(steps ...string) error {
		stream := harness.Need(pb.NewMaintenanceClient(conn).Snapshot(nobody.logIn("ann").context(), &pb.SnapshotRequest{}))(t)
		harness.Need(stream.Recv())(t)
		root.must(steps...)
		for {
			if _, err := stream.Recv(); err != nil {
				return err
			}
		}
	}
	if err := outcome(otherChanges...); err != io.EOF {
		t.Errorf("after changes to other users: %v", err)
	}
	if err := outcome(`UserRevokeRole name:"ann" role:"root"`); !strings.Contains(err.Error(), "access was withdrawn") {
		t.Errorf("without the root role: %v", err)
	}
}

// readVersions reads each version of one key through the last, and returns how far it has come.
func readVersions(watch clientv3.WatchChan, last int64) (version int64, err error) {
	for version < last && err == nil {
		response, isOpen := <-watch
		if err = response.Err(); !isOpen {
			err = io.EOF
		}
		for _, event := range response.Events {
			if version++; event.Kv.Version != version {
				return version, fmt.Errorf("an event of version %d", event.Kv.Version)
			}
		}
	}
	return version, err
}

// The client has two watches on one stream, and loses the permission of one while both get events.
func TestTheClientResumesThePermittedWatches_W08(t *testing.T) {
	t.Parallel()
	for kind, flag := range map[string]string{"simple": "--auth-token=simple", "jwt": signedTokens(t, "")} {
		for _, route := range []string{"member", "proxy"} {
			t.Run(kind+"/"+route, func(t *testing.T) {
				nobody := rusdWithAuth(t, flag)
				nobody.logIn("root").must(`RoleGrantPermission name:"r" perm{key:"x"}`)
				member := nobody.side.Server.Addr
				target := member
				if route == "proxy" {
					proxy := harness.Need(harness.StartProxy(harness.SubjectBin(), "grpc-proxy", "--endpoints="+member))(t)
					t.Cleanup(proxy.Close)
					target = proxy.Addr
				}
				connect := func(addr, name string) *clientv3.Client {
					c := harness.Need(clientv3.New(clientv3.Config{Endpoints: []string{addr}, Username: name, Password: name + "-secret", Logger: zap.NewNop()}))(t)
					t.Cleanup(func() { c.Close() })
					return c
				}
				ctx, root, ann := nobody.context(), connect(member, "root"), connect(target, "ann")
				from := clientv3.WithRev(2)
				// Through the proxy, ann shares root's watch.
				ofRoot := connect(target, "root").Watch(ctx, "x", from)
				kept, lost := ann.Watch(ctx, "a", from), ann.Watch(ctx, "x", from)
				const writes, permitted = 40, 20
				// The client drops the error of a watch that nobody reads.
				var readers sync.WaitGroup
				for _, watch := range []clientv3.WatchChan{ofRoot, kept} {
					readers.Go(func() {
						if version, err := readVersions(watch, writes); err != nil {
							t.Errorf("a permitted watch ends at version %d with %v", version, err)
						}
					})
				}
				readers.Go(func() {
					if version, err := readVersions(lost, writes); version > permitted || !strings.Contains(fmt.Sprint(err), "permission denied") {
						t.Errorf("the revoked watch ends at version %d with %v", version, err)
					}
				})
				defer readers.Wait()
				for n := range writes {
					if n == permitted {
						harness.Need(root.RoleRevokePermission(ctx, "r", "x", ""))(t)
					}
					harness.Need(root.Txn(ctx).Then(clientv3.OpPut("a", ""), clientv3.OpPut("x", "")).Commit())(t)
				}
			})
		}
	}
}

// The proxy's watch on the member has the first token, and the second watcher shares it.
func TestASignOutEndsAWatchThroughTheProxy_A04(t *testing.T) {
	nobody := rusdWithAuth(t)
	proxy := harness.Need(harness.StartProxy(harness.SubjectBin(), "grpc-proxy", "--endpoints="+nobody.side.Server.Addr))(t)
	t.Cleanup(proxy.Close)
	conn := harness.Need(harness.Dial(proxy.Addr))(t)
	defer conn.Close()
	root, first, second := nobody.logIn("root"), nobody.logIn("ann"), nobody.logIn("ann")
	kept, lost := first.watch(conn), second.watch(conn)
	root.must("put a before")
	getsNext(t, kept, "before")
	getsNext(t, lost, "before")
	second.loses(root, signOut)
	root.must("put a later")
	getsNext(t, kept, "later")
	if got, err := lost.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("the signed-out watcher gets %v, %v", got, err)
	}
}

func TestASignOutSparesAWatchThroughTheProxyWhoseTokenHasExpired_A04(t *testing.T) {
	nobody := rusdWithAuth(t, "--auth-token-ttl=3")
	proxy := harness.Need(harness.StartProxy(harness.SubjectBin(), "grpc-proxy", "--endpoints="+nobody.side.Server.Addr))(t)
	t.Cleanup(proxy.Close)
	conn := harness.Need(harness.Dial(proxy.Addr))(t)
	defer conn.Close()
	first, second := nobody.logIn("ann").watch(conn), nobody.logIn("ann").watch(conn)
	time.Sleep(4 * time.Second)
	root, third := nobody.logIn("root"), nobody.logIn("ann")
	lost := third.watch(conn)
	third.loses(root, signOut)
	nobody.logIn("root").must("put a later")
	getsNext(t, first, "later")
	getsNext(t, second, "later")
	if got, err := lost.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("the signed-out watcher gets %v, %v", got, err)
	}
}

func TestASignedTokenEndsWithItsPasswordOrItsUser_A05(t *testing.T) {
	nobody := rusdWithAuth(t, signedTokens(t, ""))
	root := nobody.logIn("root")
	root.must(`UserGrantRole user:"ann" role:"root"`)
	// The same password gets a new salt.
	for _, steps := range [][]string{
		{`UserChangePassword name:"ann" password:"ann-secret"`},
		{`UserDelete name:"ann"`, `UserAdd name:"ann" password:"ann-secret"`, `UserGrantRole user:"ann" role:"root"`},
		{`UserDelete name:"ann"`},
	} {
		ann := nobody.logIn("ann")
		if ann.signOut() {
			t.Error("a signed token claims to have ended")
		}
		ann.must(`RoleAdd name:"s"`, `UserChangePassword name:"root" password:"root-secret"`, `RoleDelete role:"s"`)
		nobody.logIn("root").must(steps...)
		for _, call := range []string{"Snapshot", `UserAdd name:"u"`, "MemberList", "Status", "grant 1 60", "get a"} {
			ann.expect(call, "invalid auth token")
		}
	}
}

// TestASignOutEndsOneTokenOnAllMembers_A04 has a leader of another program. etcd does not know the entry, and keeps
// the token.
func TestASignOutEndsOneTokenOnAllMembers_A04(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("etcd has no sign-out")
	}
	t.Parallel()
	rusd := harness.Options{Bin: harness.SubjectBin()}
	for title, bin := range map[string]string{"etcd": harness.EtcdBin(), "the last release": os.Getenv("RUSD_TEST_LAST_RELEASE")} {
		t.Run(title, func(t *testing.T) {
			if bin == "" {
				t.Skip("RUSD_TEST_LAST_RELEASE is not set")
			}
			t.Parallel()
			c := authCluster(t, harness.Options{Bin: bin}, rusd, rusd)
			leader, first, second := sideOf(c.Members[0]), sideOf(c.Members[1]), sideOf(c.Members[2])
			nobody := user{T: t, side: first}
			nobody.enableAuth(exact)
			ann, again := nobody.logIn("ann"), nobody.logIn("ann")
			ended, kept := ann.watch(second.Conn), again.watch(second.Conn)
			before := again.ask("AuthStatus")
			ann.loses(nobody, signOut)
			ann.expect("get a", "invalid auth token")
			// The leader has applied the entry after this.
			again.at(leader).must("put a later")
			endsNext(t, ended)
			getsNext(t, kept, "later")
			ann.at(second).expect("get a", "invalid auth token")
			for _, side := range []*harness.Side{leader, first, second} {
				again.at(side).expect("get a", "later")
				nobody.logIn("root").at(side).expect("AuthStatus", before[strings.Index(before, "authRevision"):])
			}
		})
	}
}
