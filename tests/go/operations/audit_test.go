package operations

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/tests/namespace"

	h "rusd/tests/harness"
)

var varying = regexp.MustCompile(`"ts":"[-0-9T:.]+Z",|"remote":"127\.0\.0\.1:\d+",|/etcdserverpb\.|,"duration_us":\d+`)

// records stops the member and returns its audit log, without what differs from run to run.
func (m *member) records(path string) string {
	m.t.Helper()
	h.Check(m.t, m.Terminate(patience))
	for line := range strings.Lines(read(path)) {
		if !json.Valid([]byte(line)) || len(varying.FindAllString(line, -1)) != 4 {
			m.t.Fatalf("not a record: %s", line)
		}
	}
	return varying.ReplaceAllString(read(path), "")
}

func TestAuditRecordsWhatTouchesAPrefix(t *testing.T) {
	t.Parallel()
	path, ctx := filepath.Join(t.TempDir(), "audit.log"), t.Context()
	m := start(t, `rusd.audit-prefixes = ["s/"]`, "--audit-log="+path)
	h.Check(t, m.put("s/\n\xff", "secret"))
	h.Check(t, m.put("other", ""))
	h.Need(m.client.Get(ctx, "a", clientv3.WithRange("s/")))(t)
	h.Need(m.client.Get(ctx, "a", clientv3.WithFromKey()))(t)
	nested := clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("s/n", "secret")}, nil)
	h.Need(m.client.Txn(ctx).If(clientv3.Compare(clientv3.Value("s/c"), "=", "secret")).Then(clientv3.OpGet("other")).Else(nested).Commit())(t)
	m.client.Revoke(ctx, 7)
	m.reload(`rusd.audit-prefixes = ["o"]`)
	h.Check(t, m.put("s/later", ""))
	h.Need(m.client.Delete(ctx, "other"))(t)
	contains(t, m.records(path), `
{"call":"KV/Put","keys":[{"op":"put","key":"s/\\n\\xff"}],"outcome":"Ok","revision":2}
{"call":"KV/Range","keys":[{"op":"get","key":"a","range_end":"\\x00"}],"outcome":"Ok","revision":3}
{"call":"KV/Txn","keys":[{"op":"compare","key":"s/c"},{"op":"put","branch":"failure","key":"s/n"}],"outcome":"Ok","revision":4,"succeeded":false}
{"call":"Lease/LeaseRevoke","request":"id:0000000000000007","outcome":"NotFound","error":"etcdserver: requested lease not found"}
{"call":"KV/DeleteRange","keys":[{"op":"delete","key":"other"}],"outcome":"Ok","revision":6}
`)
}

func TestAuditNamesUsersAndNoSecret(t *testing.T) {
	t.Parallel()
	path, ctx := filepath.Join(t.TempDir(), "audit.log"), t.Context()
	m := start(t, "", "--audit-log="+path, "--audit-users=alice", "--bcrypt-cost=4")
	for _, name := range []string{"root", "alice"} {
		h.Need(m.client.UserAdd(ctx, name, "secret"))(t)
		h.Need(m.client.RoleAdd(ctx, name))(t)
		h.Need(m.client.UserGrantRole(ctx, name, name))(t)
	}
	h.Need(m.client.RoleGrantPermission(ctx, "alice", "a", "", clientv3.PermissionType(clientv3.PermReadWrite)))(t)
	h.Need(m.client.AuthEnable(ctx))(t)
	m.client.Authenticate(ctx, "alice", "another secret")
	h.Need(m.as("root", "secret").Put(ctx, "unrecorded", ""))(t)
	alice := m.as("alice", "secret")
	h.Need(alice.Put(ctx, "a", "secret"))(t)
	<-alice.Watch(ctx, "b")
	token := h.Need(m.client.Authenticate(ctx, "alice", "secret"))(t).Token
	request := h.Need(http.NewRequest("POST", m.ClientURL+"/v3/kv/range", strings.NewReader(`{"key":"YQ=="}`)))(t)
	request.Header.Set("Authorization", token)
	h.Need(http.DefaultClient.Do(request))(t).Body.Close()

	records := m.records(path)
	contains(t, records,
		`{"call":"Auth/RoleGrantPermission","request":"name:\"alice\" permType:READWRITE key:\"a\"","outcome":"Ok"}`,
		`{"call":"Auth/Authenticate","request":"name:\"alice\"","outcome":"InvalidArgument"`,
		`{"user":"alice","call":"KV/Put","keys":[{"op":"put","key":"a"}],"outcome":"Ok","revision":3}`,
		`{"user":"alice","call":"Watch/Watch","keys":[{"op":"watch","key":"b"}],"outcome":"PermissionDenied"`,
		`{"user":"alice","call":"KV/Range","keys":[{"op":"get","key":"a"}],"outcome":"Ok","revision":3}`)
	for _, absent := range []string{"secret", token, "unrecorded"} {
		if strings.Contains(records, absent) {
			t.Errorf("%q in %s", absent, records)
		}
	}
}

func TestAuditIsRotatedWithoutLoss(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	m := start(t, "", "--audit-log="+dir+"/audit.log", `--audit-rotation-config-json={"maxsize":1,"compress":true}`)
	const calls = 300
	for range calls {
		h.Check(t, m.put(strings.Repeat("\xff", 1000), ""))
	}
	all := m.records(dir + "/audit.log")
	old := h.Need(filepath.Glob(dir + "/audit-*"))(t)
	for _, path := range old {
		all += string(h.Need(io.ReadAll(h.Need(gzip.NewReader(strings.NewReader(read(path))))(t)))(t))
	}
	if found := strings.Count(all, "KV/Put"); len(old) != 1 || found != calls {
		t.Fatalf("%d records, old files %v", found, old)
	}
}

func TestAuditOnAFullDisk(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		dir := t.TempDir()
		h.Check(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"))
		t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
		m := start(t, "", "--audit-log="+dir+"/audit.log")
		// The ballast is larger than the disk, because the audit log may still be empty.
		contains(t, os.WriteFile(dir+"/ballast", make([]byte, 2<<20), 0o600), "no space")
		const served = 100
		for i := range served {
			h.Check(t, m.put(fmt.Sprintf("%01000d", i), ""))
		}
		await(t, "rusd_audit_failing 1", m.metrics)

		m.reload(`rusd.audit-on-failure = "refuse"`)
		contains(t, m.put("refused", ""), "the audit log cannot be written")
		h.Need(m.client.Status(t.Context(), m.Addr))(t)

		h.Check(t, os.Remove(dir+"/ballast"))
		await(t, "rusd_audit_failing 0", m.metrics)
		stored := h.Need(m.client.Get(t.Context(), "", clientv3.WithPrefix()))(t).Count
		if recorded := strings.Count(m.records(dir+"/audit.log"), "KV/Put"); stored != served || recorded != served {
			t.Fatalf("%d keys and %d records of %d puts", stored, recorded, served)
		}
	})
}

func TestADeniedWriteIsLoggedWithoutItsValue(t *testing.T) {
	t.Parallel()
	m, ctx := start(t, "", "--bcrypt-cost=4"), t.Context()
	for _, name := range []string{"root", "alice"} {
		h.Need(m.client.UserAdd(ctx, name, "secret"))(t)
	}
	h.Need(m.client.UserGrantRole(ctx, "root", "root"))(t)
	h.Need(m.client.AuthEnable(ctx))(t)
	alice, began := m.as("alice", "secret"), time.Now()
	contains(t, m.put("of a stranger", ""), "user name is empty")
	_, err := alice.Txn(ctx).Then(clientv3.OpGet("read")).Commit()
	contains(t, err, "permission denied")

	// Each key is the number of its put, so the second line shows how many were omitted before it.
	pattern := regexp.MustCompile(`"msg":"denied a write[^"]*","user":"alice","remote":"127[^"]*","call":"Put",` +
		`"request":"key:\\"(\d+)\\" value_size:6"(?:,"omitted":(\d+))?}`)
	var lines [][]string
	sent := 0
	h.Check(t, h.Until(patience, func() error {
		sent++
		_, err := alice.Put(ctx, strconv.Itoa(sent), "secret")
		contains(t, err, "permission denied")
		if lines = pattern.FindAllStringSubmatch(read(m.LogPath()), -1); len(lines) < 2 {
			return fmt.Errorf("fewer than two lines in %s", read(m.LogPath()))
		}
		return nil
	}))
	omitted, _ := strconv.Atoi(lines[1][2])
	if lines[0][1] != "1" || lines[0][2] != "" || lines[1][1] != strconv.Itoa(omitted+2) {
		t.Errorf("the lines do not count the denials: %q", lines)
	}
	h.Check(t, m.Terminate(patience))
	log := read(m.LogPath())
	if strings.Contains(log, "secret") || strings.Count(log, "denied a write") > 1+int(time.Since(began).Seconds()) {
		t.Errorf("a value, or more than one line a second: %s", log)
	}
}
