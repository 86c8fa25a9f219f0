package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"rusd/tests/harness"
)

// scattered names things in an order that is not that of their creation.
func scattered(n int) int64 { return int64(uint64(n+1) * 0x9e3779b97f4a7c15 >> 1) }
func nameOf(n int) string   { return fmt.Sprintf("k/%016x", scattered(n)) }

// rpc is a step that makes one call.
func rpc[M proto.Message](method string, request func(n int) M) growthStep {
	return func(g *grower, n int) { g.call(method, request(n)) }
}

func always(method string, request proto.Message) growthStep {
	return func(g *grower, _ int) { g.call(method, request) }
}

func inOrder(steps ...growthStep) growthStep {
	return func(g *grower, n int) {
		for _, step := range steps {
			step(g, n)
		}
	}
}

// viaGateway posts a body. Its %d is replaced by eight digits, which are also valid base64.
func viaGateway(path, body string) growthStep {
	return func(g *grower, n int) { g.post(path, strings.ReplaceAll(body, "%d", fmt.Sprint(10_000_000+n))) }
}

func growthSets() []growthSet {
	return slices.Concat(accountSets(), keySets(), queueSets(), watchSets(), clusterSets())
}

func accountSets() []growthSet {
	role := func(n int) string { return "shared" }
	root := func(int) string { return "root" }
	addUser := func(name func(int) string) growthStep {
		return rpc("Auth/UserAdd", func(n int) proto.Message {
			return &pb.AuthUserAddRequest{Name: name(n), Options: &authpb.UserAddOptions{NoPassword: name(n) == nameOf(n)}}
		})
	}
	addRole := func(name func(int) string) growthStep {
		return rpc("Auth/RoleAdd", func(n int) proto.Message { return &pb.AuthRoleAddRequest{Name: name(n)} })
	}
	grant := func(user, role func(int) string) growthStep {
		return rpc("Auth/UserGrantRole", func(n int) proto.Message { return &pb.AuthUserGrantRoleRequest{User: user(n), Role: role(n)} })
	}
	permit := func(role func(int) string) growthStep {
		return rpc("Auth/RoleGrantPermission", func(n int) proto.Message {
			return &pb.AuthRoleGrantPermissionRequest{Name: role(n), Perm: &authpb.Permission{Key: []byte(nameOf(n))}}
		})
	}
	forbid := rpc("Auth/RoleRevokePermission", func(n int) proto.Message {
		return &pb.AuthRoleRevokePermissionRequest{Role: role(n), Key: []byte(nameOf(n))}
	})
	logIn := func(g *grower, user string) context.Context {
		var login pb.AuthenticateResponse
		g.ask("Auth/Authenticate", &pb.AuthenticateRequest{Name: user}, &login)
		return metadata.NewOutgoingContext(g.ctx, metadata.Pairs("token", login.Token))
	}
	app := func(int) string { return "app" }
	begin := func(g *grower) {
		inOrder(addUser(root), grant(root, root), addRole(role), addUser(app), grant(app, role), always("Auth/AuthEnable", &pb.AuthEnableRequest{}))(g, 0)
		g.ctx = logIn(g, "root")
	}
	var asApp context.Context
	readCalls := []growthCall{{"login", 20, func(g *grower, _ int) { asApp = logIn(g, "app") }}, {"get", 200, func(g *grower, n int) {
		harness.Must(pb.NewKVClient(g.conn).Range(asApp, &pb.RangeRequest{Key: []byte(nameOf(n % g.size))}))
	}}}
	deleteRole := rpc("Auth/RoleDelete", func(n int) proto.Message { return &pb.AuthRoleDeleteRequest{Role: nameOf(n)} })
	return []growthSet{
		{name: "users of one role", usual: 2000, begin: begin, add: inOrder(addUser(nameOf), grant(nameOf, role)), calls: []growthCall{
			{"user add", 100, addUser(nameOf)},
			{"user grant-role", 100, grant(nameOf, role)},
			{"user get", 100, rpc("Auth/UserGet", func(n int) proto.Message { return &pb.AuthUserGetRequest{Name: nameOf(n)} })},
			{"user passwd", 20, always("Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: nameOf(0), Password: "new"})},
			readCalls[0],
			{"user revoke-role", 100, rpc("Auth/UserRevokeRole", func(n int) proto.Message { return &pb.AuthUserRevokeRoleRequest{Name: nameOf(n), Role: role(n)} })},
			{"user delete", 100, rpc("Auth/UserDelete", func(n int) proto.Message { return &pb.AuthUserDeleteRequest{Name: nameOf(n)} })},
			{"role grant-permission and revoke-permission", 100, inOrder(permit(role), forbid)},
			{"role add and delete", 100, inOrder(addRole(nameOf), deleteRole)},
			{"user list *", 10, always("Auth/UserList", &pb.AuthUserListRequest{})},
		}},
		{name: "roles of one user", usual: 100, begin: begin, add: inOrder(addRole(nameOf), permit(nameOf), grant(app, nameOf)), calls: append(readCalls,
			growthCall{"role add and delete", 100, inOrder(addRole(nameOf), deleteRole)},
			growthCall{"role list *", 10, always("Auth/RoleList", &pb.AuthRoleListRequest{})})},
		{name: "permissions of one role", usual: 200, begin: begin, add: permit(role), calls: append(readCalls,
			growthCall{"user add and grant-role", 100, inOrder(addUser(nameOf), grant(nameOf, role))},
			growthCall{"role grant-permission and revoke-permission *", 50, inOrder(permit(role), forbid)})},
	}
}

func growthPut(n int) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(nameOf(n)), Value: []byte("value")}
}

func keySets() []growthSet {
	ranged := func(name string, request *pb.RangeRequest) growthCall {
		request.Key, request.RangeEnd, request.Limit = []byte("k/"), []byte("k0"), 1
		return growthCall{"range, " + name, 100, func(g *grower, n int) {
			// A write comes before each read, so that nothing is simply cached.
			g.call("KV/Put", growthPut(n%g.size))
			g.call("KV/Range", request)
		}}
	}
	const descend = pb.RangeRequest_DESCEND
	return []growthSet{{name: "keys", usual: 10_000, add: rpc("KV/Put", growthPut), calls: []growthCall{
		ranged("last key", &pb.RangeRequest{SortOrder: descend}),
		ranged("last key at an old revision", &pb.RangeRequest{SortOrder: descend, Revision: 10_000}),
		ranged("first created", &pb.RangeRequest{SortOrder: pb.RangeRequest_ASCEND, SortTarget: pb.RangeRequest_CREATE}),
		ranged("last modified", &pb.RangeRequest{SortOrder: descend, SortTarget: pb.RangeRequest_MOD}),
		ranged("highest version", &pb.RangeRequest{SortOrder: descend, SortTarget: pb.RangeRequest_VERSION}),
		ranged("modified since", &pb.RangeRequest{MinModRevision: 1 << 40}),
		ranged("count", &pb.RangeRequest{CountOnly: true}),
		{"range, highest value *", 3, ranged("", &pb.RangeRequest{SortOrder: descend, SortTarget: pb.RangeRequest_VALUE}).run},
		{"gateway, last key", 100, viaGateway("kv/range", `{"key":"ay8=","range_end":"azA=","limit":1,"sort_order":2}`)},
		{"status", 100, always("Maintenance/Status", &pb.StatusRequest{})},
		{"rusdctl usage *", 5, func(g *grower, _ int) { g.tool(harness.RusdctlBin(), "usage", "--endpoints="+g.member.Addr) }},
		{"etcdctl snapshot save *", 1, func(g *grower, _ int) {
			g.tool(harness.EtcdctlBin(), "snapshot", "save", "saved", "--endpoints="+g.member.Addr)
		}},
		offline("snapshot status", "saved"),
		offline("snapshot restore", "saved", "--data-dir=restored"),
		offline("hashkv", "restored"),
		offline("usage", "restored"),
		offline("check", "--data-dir=restored"),
		offline("defrag", "--data-dir=restored"),
	}}}
}

var growthGrant = rpc("Lease/LeaseGrant", func(n int) proto.Message { return &pb.LeaseGrantRequest{ID: scattered(n), TTL: 3600} })
var growthRevoke = rpc("Lease/LeaseRevoke", func(n int) proto.Message { return &pb.LeaseRevokeRequest{ID: scattered(n)} })

func queueSets() []growthSet {
	attach := func(lease func(int) int64) growthStep {
		return rpc("KV/Put", func(n int) proto.Message { return &pb.PutRequest{Key: []byte(nameOf(n)), Lease: lease(n)} })
	}
	first := func(int) int64 { return scattered(0) }
	ttl := func(keys bool) growthStep {
		return always("Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: scattered(0), Keys: keys})
	}
	// join leaves its call waiting, and returns when the key is in the queue.
	join := func(method string, request func(lease int64) proto.Message) growthStep {
		return inOrder(growthGrant, func(g *grower, n int) {
			ctx, cancel := context.WithCancel(g.ctx)
			g.open.Store(n, cancel)
			go g.conn.Invoke(ctx, method, request(scattered(n)), &emptypb.Empty{})
			g.awaitWaiter(n, 1)
		})
	}
	lock := join("/v3lockpb.Lock/Lock", func(lease int64) proto.Message { return &v3lockpb.LockRequest{Name: []byte("q"), Lease: lease} })
	campaign := join("/v3electionpb.Election/Campaign", func(lease int64) proto.Message {
		return &v3electionpb.CampaignRequest{Name: []byte("q"), Lease: lease}
	})
	leave := func(g *grower, n int) {
		cancel, _ := g.open.Load(n)
		cancel.(context.CancelFunc)()
		g.awaitWaiter(n, 0)
		growthRevoke(g, n)
	}
	election := &v3electionpb.LeaderRequest{Name: []byte("q")}
	return []growthSet{
		{name: "leases", usual: 2000, add: inOrder(growthGrant, attach(scattered)), calls: []growthCall{
			{"lease grant", 100, growthGrant},
			{"lease timetolive --keys", 100, ttl(true)},
			{"gateway, lease keep-alive", 100, viaGateway("lease/keepalive", fmt.Sprintf(`{"ID":"%d"}`, scattered(0)))},
			{"lease revoke", 100, growthRevoke},
			{"lease list *", 10, always("Lease/LeaseLeases", &pb.LeaseLeasesRequest{})},
		}},
		{name: "keys of one lease", usual: 2000, begin: func(g *grower) { growthGrant(g, 0) }, add: attach(first), calls: []growthCall{
			{"put with the lease", 100, func(g *grower, n int) { attach(first)(g, n%g.size) }},
			{"lease timetolive", 100, ttl(false)},
			{"lease timetolive --keys *", 10, ttl(true)},
		}},
		{name: "waiters", usual: 500, add: lock, calls: []growthCall{
			{"lock, join", 100, lock},
			{"lock, leave before the turn", 100, leave},
			{"election, join and leave", 100, inOrder(campaign, leave)},
			{"election leader", 100, always("v3electionpb.Election/Leader", election)},
			{"election observe", 100, func(g *grower, _ int) {
				ctx, cancel := context.WithCancel(g.ctx)
				defer cancel()
				harness.Must(harness.Must(v3electionpb.NewElectionClient(g.conn).Observe(ctx, election)).Recv())
			}},
			{"unlock, and join again", 100, func(g *grower, n int) {
				var leader v3electionpb.LeaderResponse
				g.ask("v3electionpb.Election/Leader", election, &leader)
				g.call("v3lockpb.Lock/Unlock", &v3lockpb.UnlockRequest{Key: leader.Kv.Key})
				lock(g, n+1e6)
			}},
		}},
	}
}

// awaitWaiter waits until the queue has so many keys of a lease.
func (g *grower) awaitWaiter(n int, count int64) {
	request, found := &pb.RangeRequest{Key: fmt.Appendf(nil, "q/%x", scattered(n))}, &pb.RangeResponse{Count: -1}
	for pause := time.Millisecond; found.Count != count; pause *= 2 {
		time.Sleep(pause)
		g.ask("KV/Range", request, found)
	}
}

func watchSets() (sets []growthSet) {
	var stream pb.Watch_WatchClient
	var turn sync.Mutex
	exchange := func(request func(n int) *pb.WatchRequest) growthStep {
		return func(_ *grower, n int) {
			turn.Lock()
			defer turn.Unlock()
			harness.Must(0, stream.Send(request(n)))
			harness.Must(stream.Recv())
		}
	}
	create := exchange(func(n int) *pb.WatchRequest {
		request := &pb.WatchCreateRequest{Key: []byte(nameOf(n)), WatchId: int64(n + 1)}
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}
	})
	cancel := exchange(func(n int) *pb.WatchRequest {
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: int64(n + 1)}}}
	})
	progress := exchange(func(int) *pb.WatchRequest {
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	})
	event := inOrder(rpc("KV/Put", growthPut), func(*grower, int) { harness.Must(stream.Recv()) })
	for _, name := range []string{"watches", "watches at the proxy"} {
		sets = append(sets, growthSet{name: name, usual: 1000, viaProxy: name != "watches", add: create,
			begin: func(g *grower) { stream = harness.Must(pb.NewWatchClient(g.conn).Watch(g.ctx)) },
			calls: []growthCall{{"progress", 100, progress}, {"watch create", 100, create},
				{"event and progress", 100, inOrder(event, progress)}, {"watch cancel", 100, cancel}}})
	}
	return sets
}

func clusterSets() []growthSet {
	alarm := func(action pb.AlarmRequest_AlarmAction) growthStep {
		return rpc("Maintenance/Alarm", func(n int) proto.Message {
			return &pb.AlarmRequest{Action: action, MemberID: uint64(n + 1), Alarm: pb.AlarmType_NOSPACE}
		})
	}
	get := growthCall{"get", 100, always("KV/Range", &pb.RangeRequest{Key: []byte("k")})}
	addAndRemove := func(g *grower, n int) {
		var added pb.MemberAddResponse
		g.ask("Cluster/MemberAdd", &pb.MemberAddRequest{PeerURLs: []string{fmt.Sprintf("unix://absent:%d", n+1)}, IsLearner: true}, &added)
		g.call("Cluster/MemberRemove", &pb.MemberRemoveRequest{ID: added.Member.ID})
	}
	var oneChange sync.Mutex
	quota := viaGateway("rusd/policy/quota/set", `{"quota":{"prefix":"%d","max_keys":10}}`)
	limit := viaGateway("rusd/policy/limit/set", `{"limit":{"prefix":"%d","requests_per_second":1000}}`)
	return []growthSet{
		{name: "alarms", usual: 90, add: alarm(pb.AlarmRequest_ACTIVATE), calls: []growthCall{get,
			{"alarm raise and disarm", 50, inOrder(alarm(pb.AlarmRequest_ACTIVATE), alarm(pb.AlarmRequest_DEACTIVATE))},
			{"alarm list *", 50, alarm(pb.AlarmRequest_GET)},
		}},
		{name: "removed members", usual: 30, add: func(g *grower, n int) {
			oneChange.Lock()
			defer oneChange.Unlock()
			addAndRemove(g, n)
		}, calls: []growthCall{{"member add and remove", 5, addAndRemove}, {"member list", 100, always("Cluster/MemberList", &pb.MemberListRequest{})}}},
		{name: "quotas and limits", usual: 90, add: inOrder(quota, limit), calls: []growthCall{get,
			{"gateway, put under a quota", 50, func(g *grower, n int) { viaGateway("kv/put", `{"key":"%d"}`)(g, n%g.size) }},
			{"quota set and delete", 50, inOrder(quota, viaGateway("rusd/policy/quota/delete", `{"prefix":"%d"}`))},
			{"quota list *", 10, viaGateway("rusd/policy/quota/list", "{}")},
		}},
	}
}
