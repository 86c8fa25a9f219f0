package ctl

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

func TestTheMoveRunbookMovesAnApplication(t *testing.T) {
	source, target := startTenants(t, h.Options{Bin: h.EtcdBin(), Flags: []string{"--bcrypt-cost=4"}}), otherTenants(t, ofRusd())
	target.set("/other/key=1")
	source.set("/k/changed=1", "/k/deleted=1", "/k/equal=1", "/k/later-leased=leased")
	source.setLeased("/k/session")
	source.EnableAuth(t)
	source.Contents = h.Connect(t, source.server, "root")
	h.Must(source.Client.RoleGrantPermission(source.Ctx, "reader", "/k/", "/k0", clientv3.PermissionType(clientv3.PermReadWrite)))
	tenant := source
	tenant.Contents = h.Connect(t, source.server, "reader")

	move := h.NewMove(t, source.server, target.server, "FROM=/k/", "TO=/shop/", "TENANT=reader", "ROLE=reader")
	move.Follow("Copy while the tenant runs", "4 to create, 0 to change, 0 to delete", "equals the export")
	tenant.set("/k/changed=2", "/k/deleted", "/k/new=2")
	tenant.setLeased("/k/later-leased")
	move.Follow("Stop the writers", "Role reader is revoked from user reader")
	_, err := tenant.Client.Put(tenant.Ctx, "/k/late", "")
	h.Check(t, lacks(err, "permission denied"))
	move.Follow("Copy the last changes", "1 to create, 1 to change, 1 to delete, 1 equal, 2 skipped", "equals the export")
	move.Follow("Copy the keys that have a lease", "1 created, 1 overwritten, 3 equal")
	move.Follow("Compare the clusters", "already equals the export")
	target.has("/other/key=1", "/shop/changed=2", "/shop/equal=1", "/shop/later-leased=leased", "/shop/new=2", "/shop/session=leased")
	for _, key := range []string{"/shop/later-leased", "/shop/session"} {
		if _, ttl := target.lease(key); ttl < 3000 || ttl > 3600 {
			t.Errorf("%s has a lease for %d s", key, ttl)
		}
	}
	source.set("/k/forgotten=1")
	source.setLeased("/k/forgotten-session")
	move.Follow("Compare the clusters", "create /shop/forgotten", "/shop/forgotten-session")
	move.Follow("Clean up")
	source.has()
}
