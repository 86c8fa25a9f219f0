package differential

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"rusd/tests/harness"
)

// matrixCalls has every RPC, in the language of the cases. Keys are in [a, c),
// but for z on lease 2. Of a call marked ~ only success or the error is
// compared: its reply describes the server.
var matrixCalls = strings.Split(`Range key:"a"
Range key:"a" range_end:"c" serializable:true
Range key:"a" range_end:"\000"
Range key:"b" range_end:"a"
Range
RangeStream key:"a" range_end:"c"
Watch key:"a"
Watch key:"a" range_end:"c"
Watch key:"a" range_end:"\000"
Watch range_end:"c"
Watch key:"b" range_end:"a"
Watch key:"z" start_revision:-1
Put key:"a"
Put key:"b" prev_kv:true
Put key:"a" lease:1
Put key:"a" lease:2
Put key:"a" lease:9
Put
Txn
Txn compare{key:"a" range_end:"c"}
Txn compare{key:"a"} success{request_put{key:"a"}}
Txn success{request_put{key:"a"}} failure{request_range{key:"b"}}
Txn failure{request_txn{failure{request_delete_range{key:"a" range_end:"c" prev_kv:true}}}}
Txn failure{request_txn{success{request_put{key:"a" lease:2}}}}
LeaseGrant ID:3 TTL:9000
LeaseKeepAlive 1
LeaseKeepAlive 2
LeaseKeepAlive 9
LeaseTimeToLive ID:2
LeaseTimeToLive ID:1 keys:true
LeaseTimeToLive ID:2 keys:true
LeaseLeases
Lock name:"a" lease:3
Unlock key:"a/3"
Lock name:"b" lease:3
Unlock key:"b/3"
Leader name:"be"
Observe name:"be"
Proclaim leader{name:"be" key:"be/1" rev:2 lease:1} value:"x"
Resign leader{name:"be" key:"be/1" rev:2 lease:1}
Campaign name:"ae" lease:3
LeaseRevoke ID:1
LeaseRevoke ID:2
LeaseRevoke ID:9
DeleteRange key:"a" prev_kv:true
DeleteRange key:"a" range_end:"c"
HashKV
Compact revision:2
Alarm
Alarm action:DEACTIVATE alarm:NOSPACE memberID:1
~Status
~Hash
~Snapshot
Defragment
MoveLeader targetID:1
Downgrade action:9
Check
~List
MemberList
MemberRemove ID:1
MemberUpdate ID:1 peerURLs:"http://127.0.0.1:1"
MemberPromote ID:1
~MemberAdd peerURLs:"http://127.0.0.1:1" isLearner:true
AuthStatus
Authenticate name:"ann" password:"ann-secret"
UserGet name:"ann"
UserGet name:"root"
UserGet
UserList
RoleGet role:"r"
RoleGet role:"none"
RoleList
UserAdd name:"u" password:"x"
UserChangePassword name:"ann" password:"x"
RoleAdd name:"s"
RoleGrantPermission name:"s" perm{key:"k"}
UserGrantRole user:"u" role:"s"
UserRevokeRole name:"u" role:"s"
RoleRevokePermission role:"s" key:"k"
RoleDelete role:"s"
UserDelete name:"u"
AuthEnable
AuthDisable`, "\n")

const exact = `permType:READWRITE key:"a" range_end:"c"`

// matrixCaller is ann with a permission, unless it names another user.
type matrixCaller struct {
	title, permission, user string
	// meanwhile is what root does after the login.
	meanwhile string
	// spoil changes the token.
	spoil   func(string) string
	expires bool
	// reads says whether the first call succeeds: the row is what it claims.
	reads bool
}

var matrixCallers = []matrixCaller{
	{title: "no token", permission: exact, spoil: func(string) string { return "" }},
	{title: "wrong token", permission: exact, spoil: func(token string) string { return "x" + token }},
	{title: "expired", permission: exact, expires: true},
	{title: "no permission", permission: `key:"elsewhere"`},
	{title: "partial range", permission: `permType:READWRITE key:"a" range_end:"b"`, reads: true},
	{title: "read only", permission: `permType:READ key:"a" range_end:"\000"`, reads: true},
	{title: "write only", permission: `permType:WRITE key:"\000" range_end:"\000"`},
	{title: "exact", permission: exact, reads: true},
	{title: "root", permission: exact, user: "root", reads: true},
	{title: "revoked meanwhile", permission: exact, meanwhile: `UserRevokeRole name:"ann" role:"r"`},
	{title: "user deleted meanwhile", permission: exact, meanwhile: `UserDelete name:"ann"`},
	{title: "auth disabled meanwhile", permission: exact, meanwhile: `AuthDisable`, reads: true},
}

// TestPermissionMatrix makes every call as every kind of caller, with both
// kinds of token, over both transports.
func TestPermissionMatrix_A07_A09_A14_A15_KVR13_KVP06_KVT12_KVC04_W08_L03_L08(t *testing.T) {
	t.Parallel()
	jwt := "jwt,sign-method=HS256,priv-key=" + harness.File(t, []byte(strings.Repeat("k", 32)))
	for _, transport := range []string{"grpc", "gateway"} {
		for _, kind := range []string{"simple", jwt} {
			for _, caller := range matrixCallers {
				t.Run(transport+"/"+strings.Split(kind, ",")[0]+"/"+caller.title, func(t *testing.T) {
					t.Parallel()
					flags := []string{"--auth-token=" + kind}
					if caller.expires {
						flags = []string{"--auth-token=" + kind + ",ttl=1s", "--auth-token-ttl=1"}
					}
					caller.compare(t, authPair(t, nil, flags...), transport == "gateway")
				})
			}
		}
	}
}

func (c matrixCaller) compare(t *testing.T, pair *harness.Pair, gateway bool) {
	etcd, rusd := c.prepare(t, pair.Etcd), c.prepare(t, pair.Subject)
	// etcd's JWT outlasts its user and its password. rusd then answers as etcd does to a wrong token.
	after := func(change string) {
		endsToken := change == `UserDelete name:"ann"` || strings.HasPrefix(change, `UserChangePassword name:"ann"`)
		if endsToken && c.user == "" && strings.Count(etcd.token, ".") == 2 && !harness.SelfCheck() {
			etcd.token = "x" + etcd.token
		}
	}
	after(c.meanwhile)
	// Each look at a simple token renews it.
	for looks := 0; c.expires && !(failed(etcd.ask("Status")) && failed(rusd.ask("Status"))); looks++ {
		if looks == 10 {
			t.Fatal("a token does not expire")
		}
		time.Sleep(2100 * time.Millisecond)
	}
	if gateway {
		harness.Check(t, pair.Etcd.UseGateway())
		harness.Check(t, pair.Subject.UseGateway())
	}
	for i, call := range matrixCalls {
		if path, _, _ := findMethod(rpcOf(call)); gateway && rpcOf(call) != "Watch" && harness.Routes(path) == nil {
			continue
		}
		want, got := etcd.ask(call), rusd.ask(call)
		if want != got || i == 0 && failed(want) == c.reads {
			t.Errorf("%s\n  etcd: %s\n  rusd: %s", call, want, got)
		}
		if !failed(want) {
			after(call)
		}
	}
}

func (c matrixCaller) prepare(t *testing.T, side *harness.Side) user {
	nobody := user{T: t, side: side}
	nobody.must("grant 1 3000", "grant 2 6000", "put be/1 v lease:1", "put z v lease:2", "put a v")
	nobody.enableAuth(c.permission)
	name := "ann"
	if c.user != "" {
		name = c.user
	}
	u := nobody.logIn(name)
	if c.meanwhile != "" {
		nobody.logIn("root").must(c.meanwhile)
	}
	if c.spoil != nil {
		u.token = c.spoil(u.token)
	}
	return u
}

func rpcOf(call string) string { return strings.TrimPrefix(strings.Fields(call)[0], "~") }

func TestPermissionMatrixHasEveryCall(t *testing.T) {
	for _, service := range append([]protoreflect.FullName{"etcdserverpb.Watch"}, services...) {
		d := harness.Must(protoregistry.GlobalFiles.FindDescriptorByName(service))
		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			name := fmt.Sprint(methods.Get(i).Name())
			if !slices.ContainsFunc(matrixCalls, func(call string) bool { return rpcOf(call) == name }) {
				t.Errorf("%s.%s is missing", service, name)
			}
		}
	}
}
