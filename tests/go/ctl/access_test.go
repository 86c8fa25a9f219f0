package ctl

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
)

// Three permissions begin at one key. A member changes the access of only the first in place.
const accessFile = `whole-cluster = true
[roles.app]
permissions = [
  { access = "%[1]s", key = "/a" },
  { access = "%[1]s", prefix = "/a" },
  { access = "%[1]s", key = "/a", range-end = "/a5" },
]
[users.app]
roles = ["app"]
password-file = "password"
[users.robot]
no-password = true
`

func TestApplyMakesUsersAndRolesEqualToAFile(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]string{"rusd": h.SubjectBin(), "etcd": h.EtcdBin()} {
		t.Run(name, func(t *testing.T) {
			c := startTenants(t, h.Options{Bin: server, Flags: []string{"--bcrypt-cost=4"}})
			c.EnableAuth(t)
			asRoot := func(line string, status int, parts ...string) string {
				t.Helper()
				return c.run("--user=root:secret "+line, status, parts...)
			}
			c.save("a.toml", fmt.Sprintf(accessFile, "readwrite"))
			before := asRoot("export --access", 0, "[users.reader]")
			c.run("diff a.toml --user=reader:secret", 2, "the root role")
			asRoot("diff a.toml", 1, "+ user app: role app", "Passwords were not compared")
			asRoot("apply a.toml --yes", 2, "a.toml, line 8: cannot take the password of app")
			c.save("password", "first\r\n")
			asRoot("apply a.toml </dev/null", 1, "Make 7 changes?", "Nothing was changed")
			asRoot("apply a.toml --dry-run", 0, "+ role app")
			same(t, "the state after no change", asRoot("export --access", 0), before)

			asRoot("apply a.toml <<<y", 0, "Made 7 changes")
			asRoot("apply a.toml", 0, "Nothing to change")
			c.run("put /a/1 v --user=app:first", 0)

			c.save("a.toml", fmt.Sprintf(accessFile, "read"))
			asRoot("apply a.toml --yes", 0, `- role app: write on prefix = "/a"`, "Made 3 changes")
			for _, key := range []string{"/a", "/a/1", "/a9"} {
				c.run("put "+key+" v --user=app:first", 2, "permission denied")
			}
			c.save("password", "second")
			asRoot("diff a.toml", 0)
			c.run("get /a --prefix --user=app:first", 0, "/a/1")
			asRoot("apply a.toml --yes --set-password app", 0, "~ user app: password")
			c.run("get /a --user=app:second", 0)

			c.save("b.toml", "[users.robot]\npassword-file = 'password'")
			asRoot("apply b.toml --yes --set-password robot", 2, "created without a password")
			asRoot("apply b.toml --yes --prune", 2, "whole-cluster = true")
			c.save("b.toml", "[users.root]")
			asRoot("apply b.toml --yes", 2, "line 1: the user root has the root role")

			asRoot("diff a.toml --prune", 1, "- user reader - role reader")
			asRoot("apply a.toml --yes --prune", 0, "the user root is not in the file, and stays")
			c.run("get /k/ --user=reader:secret", 2, "authentication failed")
			asRoot("export --access -o b.toml", 0)
			asRoot("diff b.toml --prune -w json", 0, `"equal": true`)
			c.save("admin.toml", "[users.admin]\nroles = ['root']\nno-password = true")
			asRoot("apply admin.toml --yes", 0, "Passwords were not compared")
			asRoot("diff b.toml --prune", 1, "! user admin has the root role")

			c.save("b.toml", "[[quotas]]\nprefix = '/a'\nmax-history-bytes = '1MB'\n"+
				"[[limits]]\nuser = 'app'\nrequests-per-second = 9\nenforce = false\n"+
				"[[limits]]\naddress = '192.0.2.1'\nbytes-per-second = '1KiB'")
			if name == "etcd" || h.SelfCheck() {
				asRoot("apply b.toml --yes", 2, "the endpoint runs etcd")
				return
			}
			asRoot("apply b.toml --yes", 0, "Made 3 changes", `address "192.0.2.1" limits nobody`)
			asRoot("quota list -w json", 0, `"max_keys": null`, `"max_history_bytes": 1000000`)
			asRoot("limit list", 0, "user app 9 - count", "address 192.0.2.1 - 1.0 KiB enforce")
			asRoot("apply a.toml --yes --prune", 0, `- quota of prefix "/a"`, "Made 3 changes")
		})
	}
}

func TestApplyReportsWhatInterferesAndASecondRunFinishes(t *testing.T) {
	c := startTenants(t, ofRusd("--bcrypt-cost=4"))
	c.save("password", "first")
	c.save("a.toml", fmt.Sprintf(accessFile, "read"))
	through := func(hook func(method string, number int) error) string {
		return "apply a.toml --yes --endpoints=" + h.Tap(t, c.server, hook)
	}
	c.run(through(func(method string, _ int) error {
		if method == "UserGrantRole" {
			return status.Error(codes.Unavailable, "injected")
		}
		return nil
	}), 2, "failed at `+ user app: role app`: injected", "run the command again")

	// Another client changes the role before the final comparison.
	c.run(through(func(method string, number int) (err error) {
		if method == "UserList" && number == 2 {
			_, err = c.Client.RoleGrantPermission(c.Ctx, "app", "/z", "", clientv3.PermissionType(clientv3.PermRead))
		}
		return err
	}), 1, `- role app: read on key = "/z" The differences above remain`)
	c.run("apply a.toml --yes", 0, "Made 1 change")

	// A user that the plan would delete gets the root role while the question is open.
	h.Need(c.Client.UserAdd(c.Ctx, "late", "secret"))(t)
	j := c.background("apply a.toml --prune")
	j.until("- user late")
	h.Need(c.Client.UserGrantRole(c.Ctx, "late", "root"))(t)
	fmt.Fprintln(j.in, "y")
	j.ends(2, "the cluster changed during the question")
	same(t, "the users", strings.Join(h.Need(c.Client.UserList(c.Ctx))(t).Users, " "), "app late robot")
}
