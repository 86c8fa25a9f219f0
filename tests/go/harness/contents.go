package harness

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// Contents writes and describes the data of a running server, for tests that move that data.
type Contents struct {
	Client *clientv3.Client
	Ctx    context.Context
	addr   string
}

// Connect logs in as the user if the server has users.
func Connect(t *testing.T, s *Server, user string) Contents {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	config := clientv3.Config{Endpoints: []string{s.Addr}, Username: user, Password: "secret", Context: ctx, Logger: zap.NewNop()}
	c := Need(clientv3.New(config))(t)
	t.Cleanup(func() { cancel(); c.Close() })
	return Contents{c, ctx, s.Addr}
}

// Put writes keys under /k/.
func (c Contents) Put(t *testing.T, keys, valueBytes int) {
	t.Helper()
	var puts []clientv3.Op
	for n := range keys {
		puts = append(puts, clientv3.OpPut(fmt.Sprintf("/k/%08d", n), strings.Repeat("v", valueBytes+n%50)))
		if len(puts) == 128 || len(puts)*valueBytes > 500_000 || n == keys-1 {
			Need(c.Client.Txn(c.Ctx).Then(puts...).Commit())(t)
			puts = nil
		}
	}
}

// WriteHistory writes a lease, deletions and a value of many pages. It returns a revision in the middle.
func (c Contents) WriteHistory(t *testing.T) int64 {
	t.Helper()
	lease := Need(c.Client.Grant(c.Ctx, 7200))(t).ID
	Need(c.Client.Put(c.Ctx, fmt.Sprint("/leased/", lease), "x", clientv3.WithLease(lease)))(t)
	c.Put(t, 300, 10)
	Need(c.Client.Delete(c.Ctx, "/k/000001", clientv3.WithPrefix()))(t)
	middle := Need(c.Client.Put(c.Ctx, "/large\x00\xff", strings.Repeat("l", 300_000)))(t).Header.Revision
	c.Put(t, 20, 0)
	Need(c.Client.Delete(c.Ctx, "/k/00000007"))(t)
	return middle
}

// EnableAuth adds root, and the user "reader" who may read /k/.
func (c Contents) EnableAuth(t *testing.T) {
	t.Helper()
	for _, name := range []string{"root", "reader"} {
		Need(c.Client.UserAdd(c.Ctx, name, "secret"))(t)
		Need(c.Client.RoleAdd(c.Ctx, name))(t)
		Need(c.Client.UserGrantRole(c.Ctx, name, name))(t)
	}
	Need(c.Client.RoleGrantPermission(c.Ctx, "reader", "/k/", "/k0", clientv3.PermissionType(clientv3.PermRead)))(t)
	Need(c.Client.AuthEnable(c.Ctx))(t)
}

// Keys is a checksum of all keys at a revision, with their values and metadata.
func (c Contents) Keys(t *testing.T, revision int64) string {
	t.Helper()
	all := Need(c.Client.Get(c.Ctx, "", clientv3.WithPrefix(), clientv3.WithRev(revision)))(t)
	sum := sha256.New()
	for _, kv := range all.Kvs {
		sum.Write(Need(proto.Marshal(kv))(t))
	}
	return fmt.Sprintf("%d keys %.8x", all.Count, sum.Sum(nil))
}

// State describes the keys, leases, users, roles and alarms in sorted lines.
func (c Contents) State(t *testing.T) string {
	t.Helper()
	var lines []string
	say := func(values ...any) { lines = append(lines, fmt.Sprintln(values...)) }
	hash := Need(c.Client.HashKV(c.Ctx, c.addr, 0))(t)
	say("hash", hash.Hash, "revision", hash.Header.Revision, "compacted", hash.CompactRevision)
	say("now", c.Keys(t, 0), "oldest", c.Keys(t, max(hash.CompactRevision, 1)))
	for _, lease := range Need(c.Client.Leases(c.Ctx))(t).Leases {
		life := Need(c.Client.TimeToLive(c.Ctx, lease.ID, clientv3.WithAttachedKeys()))(t)
		say("lease", lease.ID, life.GrantedTTL, fmt.Sprintf("%q", life.Keys))
	}
	for _, user := range Need(c.Client.UserList(c.Ctx))(t).Users {
		say("user", user, Need(c.Client.UserGet(c.Ctx, user))(t).Roles)
	}
	roles := Need(c.Client.RoleList(c.Ctx))(t).Roles
	say("roles", roles)
	for _, role := range roles {
		// Since 3.6 root is shown with a permission that is not stored.
		if role != "root" {
			say("permissions", role, Need(c.Client.RoleGet(c.Ctx, role))(t).Perm)
		}
	}
	say("alarms", Need(c.Client.AlarmList(c.Ctx))(t).Alarms)
	slices.Sort(lines)
	return strings.Join(lines, "")
}
