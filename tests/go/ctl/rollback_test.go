package ctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/encoding/protowire"

	h "rusd/tests/harness"
)

// tenants is a server, and a working directory for rusdctl.
type tenants struct {
	h.Contents
	t      *testing.T
	server *h.Server
	dir    string
}

func startTenants(t *testing.T, kind h.Options) tenants {
	needRusdctl(t)
	return otherTenants(t, kind)
}

// otherTenants starts a further cluster in a test that has called startTenants.
func otherTenants(t *testing.T, kind h.Options) tenants {
	s := h.Need(h.Start(kind))(t)
	t.Cleanup(s.Close)
	return tenants{h.Connect(t, s, ""), t, s, t.TempDir()}
}

// set takes KEY=VALUE to put, and KEY to delete. It returns the flag that selects the resulting state.
func (c tenants) set(changes ...string) (target string) {
	for chunk := range slices.Chunk(changes, 100) {
		var ops []clientv3.Op
		for _, change := range chunk {
			if key, value, puts := strings.Cut(change, "="); puts {
				ops = append(ops, clientv3.OpPut(key, value))
			} else {
				ops = append(ops, clientv3.OpDelete(key))
			}
		}
		target = fmt.Sprint(" --to-revision=", h.Must(c.Client.Txn(c.Ctx).Then(ops...).Commit()).Header.Revision)
	}
	return target
}

func (c tenants) setLeased(key string) {
	h.Must(c.Client.Put(c.Ctx, key, "leased", clientv3.WithLease(h.Must(c.Client.Grant(c.Ctx, 3600)).ID)))
}

func (c tenants) revision() int64 { return h.Must(c.Client.Get(c.Ctx, "any")).Header.Revision }

func (c tenants) compact() {
	c.set("compacted=")
	h.Must(c.Client.Compact(c.Ctx, c.revision()))
}

// state lists the keys under a slash, as KEY=VALUE.
func (c tenants) state() (pairs []string) {
	for _, kv := range h.Need(c.Client.Get(c.Ctx, "/", clientv3.WithPrefix()))(c.t).Kvs {
		pairs = append(pairs, string(kv.Key)+"="+string(kv.Value))
	}
	return pairs
}

func (c tenants) has(want ...string) {
	c.t.Helper()
	if got := c.state(); !slices.Equal(got, want) {
		c.t.Fatalf("the keys are %.80q, not %.80q", got, want)
	}
}

// run gives the arguments of rusdctl to a shell, and checks the exit status and parts of the output.
func (c tenants) run(line string, status int, parts ...string) string {
	c.t.Helper()
	cmd := c.shell(h.RusdctlBin(), `exec "$0" `+line)
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != status {
		c.t.Fatalf("%s: %v, not %d\n%s", line, cmd.ProcessState, status, out)
	}
	for _, part := range parts {
		h.Check(c.t, lacks(strings.Join(strings.Fields(string(out)), " "), part))
	}
	return string(out)
}

func printedCommand(out, flag string) string {
	return regexp.MustCompile("rollback "+flag+" .*").FindString(out) + " --yes"
}

func numberedKeys(count int, value string) (pairs []string) {
	for n := range count {
		pairs = append(pairs, fmt.Sprintf("/a/%03d=%s", n, value))
	}
	return pairs
}

func storedPod(uid, node, generateName string) string {
	field := func(number protowire.Number, text string) string {
		return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), text))
	}
	metadata := field(2, generateName) + field(3, "shop") + field(5, uid)
	return "k8s\x00" + field(1, field(1, "v1")+field(2, "Pod")) + field(2, field(1, metadata)+field(2, field(10, node)))
}

func TestRollbackFromHistory(t *testing.T) {
	for name, kind := range map[string]h.Options{"rusd": ofRusd(), "etcd": {Bin: h.EtcdBin()}} {
		t.Run(name, func(t *testing.T) {
			c := startTenants(t, kind)
			c.setLeased("/a/leased-then")
			target := c.set("/a/changed=1", "/a/empty=", "/a/equal=1", "/a/leased-now=1", "/a/\xfe=1", "/a0=1")
			c.set("/a/=2", "/a/changed=2", "/a/empty", "/a/equal=1", "/a/leased-then=2", "/a/\xfe", "/a/\xff=", "/a0=2")
			c.setLeased("/a/leased-now")
			before, revision := c.state(), c.revision()

			c.run("rollback /a/ --dry-run"+target, 0, "2 to create, 1 to change, 2 to delete, 1 equal, 2 skipped")
			c.run("rollback /a/ <<<n"+target, 1, "Make 5 changes?", "Nothing was written")
			c.run("rollback /a --yes --allow-empty"+target, 2, "--allow-no-slash")
			c.run("rollback /a/ --yes --allow-no-slash --to-revision=1", 2, "--allow-empty")
			c.run("rollback /a/ --yes --to-revision=99", 2, "in the future")
			c.run("rollback /a/ --yes --to-time=-1m", 2, "--from")
			c.run("rollback /a/ --yes --save=missing/plan"+target, 2, "No key was written")
			if files := h.Must(os.ReadDir(c.dir)); len(files) > 0 || c.revision() != revision {
				t.Fatalf("a refusal has written keys, or left %v", files)
			}

			out := c.run(`rollback /a/ --save="it's saved" <<<y`+target, 0, "5 of 5 changes")
			after := []string{"/a/changed=1", "/a/empty=", "/a/equal=1", "/a/leased-now=leased", "/a/leased-then=2", "/a/\xfe=1", "/a0=2"}
			c.has(after...)
			c.run("rollback /a/"+target, 0, "already equals")
			c.run(printedCommand(out, "--finish"), 0, "5 of 5 changes")
			if mode := h.Must(os.Stat(c.dir + "/it's saved")).Mode(); mode != 0o600 || c.revision() != revision+5 {
				t.Fatalf("the file has mode %v, and 5 changes took %d revisions", mode, c.revision()-revision)
			}
			c.run(`rollback /a/ --yes --save="it's saved" --allow-empty --to-revision=1`, 2, "never overwritten")
			c.run("rollback '' --yes --allow-no-slash --allow-empty --to-revision=1 --save=all", 0)
			c.has("/a/leased-now=leased")

			c.compact()
			c.run("rollback /a/ --yes"+target, 2, "compacted", "--from")
			c.run("rollback --undo=all --yes", 1, "differs compacted")
			c.has(after...)
			c.run(printedCommand(out, "--undo")+" -wjson", 0, `"applied": 5`)
			c.has(before...)
		})
	}
}

func TestRollbackKeepsAndReportsConcurrentWrites(t *testing.T) {
	c := startTenants(t, ofRusd())
	target := c.set("/a/changed=1", "/a/equal=1", "/a/gone=1", "/a/leased=1", "/a/quiet=1")
	c.set("/a/changed=2", "/a/new=2", "/a/leased=leased", "/a/quiet=2")
	tap := h.Tap(t, c.server, func(method string, number int) error {
		if method == "Txn" && number == 1 {
			c.set("/a/changed=3", "/a/equal=3", "/a/gone", "/a/new=3", "/a/other=3", "/a/z=3")
			c.setLeased("/a/leased")
		}
		return nil
	})
	c.run("rollback /a/ --yes --endpoints="+tap+target, 1,
		"differs /a/changed differs /a/equal differs /a/gone differs /a/new differs /a/other differs /a/z 1 of 4")
	c.has("/a/changed=3", "/a/equal=3", "/a/leased=leased", "/a/new=3", "/a/other=3", "/a/quiet=1", "/a/z=3")
}

func TestRollbackFinishesAfterAKillAndACompaction(t *testing.T) {
	c := startTenants(t, ofRusd())
	target := c.set(numberedKeys(200, "1")...)
	c.set(numberedKeys(200, "2")...)
	ctx, kill := context.WithCancel(c.Ctx)
	defer kill()
	killed := c
	killed.Ctx = ctx
	tap := h.Tap(t, c.server, func(method string, number int) error {
		if method == "Txn" && number > 128 {
			kill()
		}
		return ctx.Err()
	})
	killed.run("rollback /a/ --yes --save=plan --endpoints="+tap+target, -1, "--finish", "--undo")
	c.has(append(numberedKeys(128, "1"), numberedKeys(200, "2")[128:]...)...)
	c.compact()
	// Five reads are for the guard, 200 for the keys, one after a batch and two for the retry. The 210th is the first page of the comparison.
	tap = h.Tap(t, c.server, func(method string, number int) error {
		if method == "Range" && number == 210 {
			c.compact()
		}
		if method == "Txn" && number == 10 {
			return errors.New("etcdserver: leader changed")
		}
		return nil
	})
	revision := c.revision()
	c.run("rollback --finish=plan --yes --endpoints="+tap, 0, "Retrying", fmt.Sprint("At revision ", revision+72+1))
	c.has(numberedKeys(200, "1")...)
}

func TestRollbackMovesOnFromAKilledLeader(t *testing.T) {
	needRusdctl(t)
	cluster := h.Need(h.StartCluster([]h.Options{ofRusd(), ofRusd(), ofRusd()}))(t)
	t.Cleanup(cluster.Close)
	leader, other := cluster.Members[0], cluster.Members[1]
	h.Check(t, cluster.Lead(leader))
	c := tenants{h.Connect(t, other.Server, ""), t, other.Server, t.TempDir()}
	target := c.set(numberedKeys(60, "1")...)
	c.set(numberedKeys(90, "2")...)
	tap := h.Tap(t, leader.Server, func(method string, number int) error {
		if method == "Txn" && number == 45 {
			leader.Kill()
		}
		return nil
	})
	c.run("rollback /a/ --yes --endpoints="+tap+","+other.Addr+target, 0, "Retrying", "90 of 90")
	c.has(numberedKeys(60, "1")...)
}

func TestRollbackWithinAQuotaAndAPermission(t *testing.T) {
	c := startTenants(t, ofRusd("--bcrypt-cost=4"))
	target := c.set("/t/a/1=", "/t/a/2=")
	c.set("/t/a/1", "/t/a/2", "/t/a/3=", "/t/a/4=")
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := execute(h.RusdctlBin(), "quota", "set", "/t/a/", "--max-keys=2", "--endpoints="+c.server.Addr)
		return err
	}))
	h.Must(c.Client.RoleAdd(c.Ctx, "tenant"))
	h.Must(c.Client.RoleGrantPermission(c.Ctx, "tenant", "/t/a/", "/t/a0", clientv3.PermissionType(clientv3.PermReadWrite)))
	h.Must(c.Client.UserAdd(c.Ctx, "tenant", "hunter2"))
	h.Must(c.Client.UserGrantRole(c.Ctx, "tenant", "tenant"))
	c.EnableAuth(t)
	c.Contents = h.Connect(t, c.server, "root")
	c.run("rollback /t/ --yes --user=tenant:hunter2"+target, 2, "permission denied")
	if out := c.run("rollback /t/a/ --yes --user=tenant:hunter2"+target, 0, "--user=tenant"); strings.Contains(out, "hunter2") {
		t.Errorf("the password is in %s", out)
	}
	c.has("/t/a/1=", "/t/a/2=")
	c.set("/t/a/1=" + storedPod("1", "n1", ""))
	target = c.set("/t/a/2")
	c.set("/t/a/1")
	c.run("rollback /t/a/ --yes --user=tenant:hunter2"+target, 2, "unknown whether an API server runs")
}

// The second page is over the tool's limit.
func TestRollbackOfLargeValuesAfterSmallOnes(t *testing.T) {
	c := startTenants(t, h.Options{Bin: h.EtcdBin()})
	for n := range 7 {
		h.Must(c.Client.Put(c.Ctx, fmt.Sprint("/a/large", n), strings.Repeat("v", 1536<<10-40)))
	}
	target := c.set(numberedKeys(9, "1")...)
	want := c.state()
	c.set("/a/large0", "/a/large6=2")
	c.run("rollback /a/ --yes"+target, 0, "2 of 2")
	c.has(want...)
}

// A transaction has the key twice, so none of these changes fits into one.
func TestRollbackOfTheLongestKeys(t *testing.T) {
	c := startTenants(t, ofRusd("--max-request-bytes=15000"))
	key := func(n int) string { return fmt.Sprint("/a/", n, strings.Repeat("k", 9000)) }
	c.set(key(1) + "=old")
	target, want := c.set(key(2)+"=old"), c.state()
	for _, change := range []string{key(1), key(2) + "=new", key(3) + "=new"} {
		c.set(change)
	}
	tap := h.Tap(t, c.server, func(method string, _ int) error {
		if method == "DeleteRange" {
			c.set(key(3) + "=theirs")
		}
		return nil
	})
	c.run("rollback /a/ --yes --endpoints="+tap+target, 1, "2 of 3")
	c.has(append(want, key(3)+"=theirs")...)
	c.run("rollback /a/ --yes"+target, 0, "1 of 1")
	c.has(want...)
}

func TestRollbackOnAFullDisk(t *testing.T) {
	c := startTenants(t, ofRusd())
	target := c.set("/a/k=1")
	c.set("/a/k=2")
	c.run("rollback /a/ 2>/dev/full <<<y"+target, 2)
	c.has("/a/k=2")
	c.run("rollback /a/ --yes --save=plan 2>/dev/full"+target, 0, "1 of 1")

	// The draft fits into the limit, but the named file also has a checksum.
	c.set("/a/k=2")
	dir, limit := t.TempDir(), h.Must(os.Stat(c.dir+"/plan")).Size()-1
	script := fmt.Sprintf(`trap "" XFSZ; exec prlimit --fsize=%d "$0" rollback /a/ --yes --dial-timeout=1m "$@"`, limit)
	out, err := exec.Command("bash", "-c", script+target, h.RusdctlBin(), "--save="+dir+"/plan", "--endpoints="+c.server.Addr).CombinedOutput()
	h.Check(t, lacks(string(out), "cannot save the plan"))
	if files := h.Must(os.ReadDir(dir)); err == nil || len(files) > 0 {
		t.Fatalf("the failed save has ended with %v, and left %v", err, files)
	}
	c.has("/a/k=2")
}

func TestRollbackRefusesWhileAnAPIServerRuns(t *testing.T) {
	c := startTenants(t, ofRusd())
	const lease = "leases/kube-system/apiserver-1=x"
	target := c.set("/t/a/"+lease, "/t/a/b/"+lease, "/t/a/b/k=1", "/t/a/pods/shop/web="+storedPod("1", "n1", ""),
		"/t/a/secrets/shop/s=k8s:enc:aescbc:v1:old:1")
	c.set("/t/a/b/k=2", "/t/a/pods/shop/web", "/t/a/secrets/shop/s=k8s:enc:aescbc:v1:new:2")
	running := " --endpoints=" + h.Tap(t, c.server, func(string, int) error { c.set("/t/a/" + lease); return nil })
	before := c.state()
	c.run("rollback /t/a/ --dry-run"+running+target, 0, "Pod shop 1 0 0 Secret shop 0 1 0", "key aescbc:v1:old /t/a/ to")
	for _, prefix := range []string{"/t/a/", "/t/a/pods/shop/", "/t/"} {
		c.run("rollback --yes "+prefix+running+target, 2, "renewed /t/a/leases/kube-system/apiserver-1")
	}
	c.has(before...)
	c.run("rollback /t/a/pods/ --yes --save=plan --allow-running-api-servers"+running+target, 0, "1 of 1")
	c.run("rollback --undo=plan --yes"+running, 2, "API server is running")
	if !testing.Short() {
		c.run("rollback /t/a/b/ --yes"+running+target, 0, "Checking for 15 s", "1 of 1")
	}
	// After the deletion of its prefix, an API server is silent at first.
	h.Must(c.Client.Delete(c.Ctx, "/t/a/", clientv3.WithPrefix()))
	running = " --endpoints=" + h.Tap(t, c.server, func(_ string, number int) error {
		if number == 10 {
			c.setLeased("/t/a/masterleases/ip")
		}
		return nil
	})
	c.run("rollback /t/a/ --yes"+running+target, 2, "for 75 s", "renewed /t/a/masterleases/ip")
}

func TestRollbackReadsPlanFormat1(t *testing.T) {
	for _, release := range []string{"rollback-1", "0212d35a", "da81d51c", "2.0.0", "export-1"} {
		t.Run(release, func(t *testing.T) { finishAndUndoPlanOf(t, release) })
	}
}

func finishAndUndoPlanOf(t *testing.T, release string) {
	c := startTenants(t, ofRusd())
	plan := h.Must(os.ReadFile(filepath.Join(h.Root(), "tests/compatibility/releases", release, "tenant.plan")))
	before := []string{"/a/changed=new", "/a/created=new", "/a/equal=same", "/a/leased=ignored"}
	c.set(before...)
	for _, damaged := range [][]byte{nil, plan[:20], plan[:len(plan)-1], bytes.Replace(plan, []byte("old"), []byte("odd"), 1)} {
		c.run("rollback --yes --allow-other-cluster --finish="+h.File(t, damaged), 2, "incomplete or damaged")
	}
	c.run("rollback --yes --finish="+h.File(t, []byte("rusd rollback 2\n")), 2, "newer rusdctl")
	file := h.File(t, plan)
	c.run("rollback --yes --finish="+file, 2, "--allow-other-cluster")
	c.has(before...)
	c.run("rollback --yes --allow-other-cluster --finish="+file, 0)
	c.has("/a/changed=old", "/a/deleted=old", "/a/empty=", "/a/equal=same", "/a/leased=ignored")
	c.run("rollback --yes --allow-other-cluster --undo="+file, 0)
	c.has(before...)
}

func TestTheArchiveOfAnotherClusterNeedsItsFlag(t *testing.T) {
	url := "file://" + t.TempDir()
	staging, c := startTenants(t, ofRusd("--backup-url="+url)), otherTenants(t, ofRusd("--initial-cluster-token=production"))
	source := " /a/ --yes --from=" + url + staging.set("/a/staging=1")
	staging.run("backup now", 0)
	c.set("/a/production=1")
	for _, command := range []string{"rollback", "undelete"} {
		c.run(command+source, 2, "no timeline in that archive", "--allow-other-cluster")
	}
	c.has("/a/production=1")
	c.run("undelete --allow-other-cluster"+source, 0, "Wrote 1 of 1")
	out := c.run("rollback --allow-other-cluster --save=plan"+source, 0, "1 of 1")
	c.has("/a/staging=1")
	if strings.Contains(printedCommand(out, "--undo"), "--allow-other-cluster") {
		t.Fatalf("the undo would accept any cluster: %s", out)
	}

	// A restored cluster has a new ID, and a timeline of its own in the archive.
	staging.server.Close()
	kind := ofRusd("--backup-url=" + url)
	kind.Dir = t.TempDir()
	h.Need(execute(h.RusdutlBin(), "backup", "restore", url, "--initial-cluster-token=heir", "--data-dir="+kind.Dir+"/data"))(t)
	heir := otherTenants(t, kind)
	heir.run("backup now", 0)
	heir.set("/a/staging")
	heir.run("undelete --timeline=1"+source, 0, "Warning: the backup is of cluster", "Wrote 1 of 1")
}

func TestUndeleteSkipsReplacedPodsAndRollbackDoesNot(t *testing.T) {
	url := "file://" + t.TempDir()
	c := startTenants(t, ofRusd("--backup-url="+url))
	pod, custom := storedPod("1", "n1", "old"), `{"apiVersion":"example.com/v1","kind":"Pod","metadata":{"uid":"%d"}}`
	keys := map[string]struct {
		old, live string
		isSkipped bool
	}{
		"/t/pods/shop/edited":       {pod, storedPod("1", "n1", "new"), false},
		"/t/pods/shop/moved":        {pod, storedPod("1", "n2", "old"), true},
		"/t/pods/shop/recreated":    {pod, storedPod("2", "n1", "old"), true},
		"/t/pods/shop/sealed":       {"k8s:enc:aescbc:v1:k:1", "k8s:enc:aescbc:v1:k:2", true},
		"/t/pods/shop/compressed":   {"\x00k8s1", "\x00k8s2", true},
		"/t/pods/shop/torn":         {pod[:9], pod, true},
		"/t/example.com/pods/ns/cr": {fmt.Sprintf(custom, 1), fmt.Sprintf(custom, 2), false},
		"/garden/pods/peas/green":   {"1", "2", false},
	}
	var old, live, undeleted []string
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		it := keys[key]
		old, live = append(old, key+"="+it.old), append(live, key+"="+it.live)
		undeleted = append(undeleted, key+"="+map[bool]string{false: it.old, true: it.live}[it.isSkipped])
	}
	source := " / --yes --from=" + url + c.set(old...)
	c.run("backup now", 0)
	c.set(live...)
	c.compact()
	c.run("undelete --overwrite"+source, 0, "other UID or node /t/pods/shop/moved", "decode the pod /t/pods/shop/sealed",
		"decode the pod /t/pods/shop/compressed", "--overwrite-pods")
	c.has(undeleted...)
	c.run("undelete --overwrite --overwrite-pods"+source, 0, "Wrote 5 of 8")
	c.has(old...)
	c.set(append(live, "/new=")...)
	c.run("rollback --allow-running-api-servers"+source, 0, "9 of 9")
	c.has(old...)
}

func TestRollbackDoesNotContinueOnACopyThatIsBehind(t *testing.T) {
	// The peer URL decides the cluster ID.
	kind, url := ofRusd(), fmt.Sprint("http://127.0.0.1:", h.Need(h.FreePorts(1))(t)[0])
	kind.Flags = append(kind.Flags, "--name=twin", "--initial-advertise-peer-urls="+url, "--initial-cluster=twin="+url)
	original, s := startTenants(t, kind), h.Need(h.Start(kind))(t)
	t.Cleanup(s.Close)
	twin := tenants{Contents: h.Connect(t, s, ""), t: t, server: s}
	var target string
	for _, c := range []tenants{original, twin} {
		target = c.set(numberedKeys(150, "old")...)
		c.set(numberedKeys(150, "new")...)
	}
	var hasFailed, wasTwinRead atomic.Bool
	first := h.Tap(t, twin.server, func(method string, _ int) error {
		if !hasFailed.Load() {
			return errors.New("not started")
		}
		wasTwinRead.CompareAndSwap(false, method == "Range")
		return nil
	})
	second := h.Tap(t, original.server, func(method string, number int) error {
		hasFailed.CompareAndSwap(false, method == "Txn" && number == 140)
		if hasFailed.Load() && !wasTwinRead.Load() {
			return errors.New("away")
		}
		return nil
	})
	original.run("rollback /a/ --yes --endpoints="+first+","+second+target, 0, "Retrying", "150 of 150 changes")
	original.has(numberedKeys(150, "old")...)
	twin.has(numberedKeys(150, "new")...)
}
