package ctl

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

func TestBackupHistoryNamesWhoChangedAKey(t *testing.T) {
	url := "file://" + t.TempDir()
	c := startTenants(t, ofRusd("--backup-url="+url, "--bcrypt-cost=4"))
	c.run("backup now", 0)
	c.set("/k/open=1")
	c.EnableAuth(t)
	c.Contents = h.Connect(t, c.server, "root")
	h.Must(c.Client.RoleGrantPermission(c.Ctx, "reader", "/k/", "/k0", clientv3.PermissionType(clientv3.PermReadWrite)))
	other := h.Connect(t, c.server, "reader").Client
	h.Must(other.Put(c.Ctx, "/k/é", "a\tb"))
	h.Must(other.Delete(c.Ctx, "/k/", clientv3.WithPrefix()))
	lease := h.Must(c.Client.Grant(c.Ctx, 3600)).ID
	h.Must(c.Client.Put(c.Ctx, "/k/revoked", "", clientv3.WithLease(lease)))
	h.Must(c.Client.Revoke(c.Ctx, lease))
	put := h.Must(c.Client.Put(c.Ctx, "/k/short", "", clientv3.WithLease(h.Must(c.Client.Grant(c.Ctx, 3)).ID)))
	<-c.Client.Watch(c.Ctx, "/k/short", clientv3.WithRev(put.Header.Revision+1))
	c.run("backup now --user=root:secret", 0)

	history := `"$0" backup history ` + url
	tool := func(line string, status int, note string) string {
		return c.start(h.RusdutlBin(), line).ends(status, note)
	}
	same(t, "the history", tool(history+" /k/ --prefix | cut -f1,2,4-", 0, ""), `1	2	PUT	/k/open	1	unknown
1	3	PUT	/k/\xc3\xa9	a\tb	reader
1	4	DELETE	/k/open		reader
1	4	DELETE	/k/\xc3\xa9		reader
1	5	PUT	/k/revoked		root
1	6	DELETE	/k/revoked		root
1	7	PUT	/k/short		root
1	8	DELETE	/k/short		expired
`)
	lines := strings.Split(tool(history+" /k/short --since -1h -w json", 0, ""), "\n")
	for n, parts := range [][]string{{`"user":"root"`, `"expired":false`}, {`"user":null`, `"expired":true`}} {
		for _, part := range parts {
			h.Check(t, lacks(lines[n], part))
		}
	}
	shown := tool(fmt.Sprintf(`P=$0 SHELL=/bin/sh exec script -qec '$P backup history %s /k/é' /dev/null`, url), 0, "")
	for _, part := range []string{"TIMELINE REVISION TIME USER TYPE KEY VALUE 1 3", "reader DELETE /k/é"} {
		h.Check(t, lacks(strings.Join(strings.Fields(shown), " "), part))
	}
	same(t, "a later time", tool(history+" /k/ --prefix --since=2999-01-01T00:00:00Z", 0, "no such change"), "")
	tool(history+" /k/", 0, "--prefix includes")
	tool(history+" /k/ --since=yesterday", 1, `--since: "yesterday" is not a time`)
}
