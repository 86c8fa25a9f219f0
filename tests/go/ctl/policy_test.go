package ctl

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
)

// governed is a cluster whose quotas and limits a test manages.
type governed struct {
	*h.Cluster
	t *testing.T
}

// startGoverned gives several voters a long election timeout, so that a slow machine interrupts no request.
func startGoverned(t *testing.T, kinds ...h.Options) governed {
	t.Helper()
	if h.SelfCheck() {
		t.Skip("etcd has no quotas or limits")
	}
	flags := []string{"--bcrypt-cost=4", "--strict-reconfig-check=false"}
	if len(kinds) > 1 {
		flags = append(flags, "--election-timeout=5000")
	}
	cluster := h.Need(h.StartCluster(kinds, flags...))(t)
	t.Cleanup(cluster.Close)
	return governed{cluster, t}
}

func ofRusd(flags ...string) h.Options { return h.Options{Bin: h.SubjectBin(), Flags: flags} }

func execute(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Env = h.CleanEnv()
	output, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %v: %w\n%s", filepath.Base(program), args, err, output)
	}
	return string(output), err
}

func rusdctl(at *h.Member, line string) (string, error) {
	flags := []string{"--dial-timeout=1m", "--command-timeout=1m"}
	if !strings.Contains(line, "--endpoints") {
		flags = append(flags, "--endpoints="+at.ClientURL)
	}
	return execute(h.RusdctlBin(), slices.Concat(flags, strings.Fields(line))...)
}

func lacks(got any, part string) error {
	if !strings.Contains(fmt.Sprint(got), part) {
		return fmt.Errorf("want %q in: %v", part, got)
	}
	return nil
}

// ctl runs a command that must succeed, and returns its output without white space.
func (g governed) ctl(at *h.Member, line string) string {
	g.t.Helper()
	return strings.Join(strings.Fields(h.Need(rusdctl(at, line))(g.t)), "")
}

// await repeats a command until its output has a text: members connect, and notice a lost peer, in their own time.
func (g governed) await(at *h.Member, line, part string) {
	g.t.Helper()
	h.Check(g.t, h.UntilSlowly(h.Patience, func() error {
		output, _ := rusdctl(at, line)
		return lacks(output, part)
	}))
}

func (g governed) put(at *h.Member, key string) error {
	_, err := pb.NewKVClient(at.Conn).Put(g.t.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte("v")})
	return err
}

func (g governed) exhausted(err error, part string) {
	g.t.Helper()
	if status.Code(err) != codes.ResourceExhausted {
		g.t.Fatalf("want ResourceExhausted, got %v", err)
	}
	h.Check(g.t, lacks(err, part))
}

// ownQuotas are the quotas in a member's own state, as the gateway lists them. A learner responds too.
func (g governed) ownQuotas(at *h.Member) string {
	g.t.Helper()
	body := strings.NewReader(`{"serializable": true}`)
	response := h.Need(http.Post(at.ClientURL+"/v3/rusd/policy/quota/list", "application/json", body))(g.t)
	defer response.Body.Close()
	text := h.Need(io.ReadAll(response.Body))(g.t)
	var list struct{ Quotas json.RawMessage }
	if response.StatusCode != http.StatusOK || json.Unmarshal(text, &list) != nil {
		g.t.Fatalf("%s: %s", response.Status, text)
	}
	return string(list.Quotas)
}

// startRestored starts a single member on the directory that a restore command creates.
func startRestored(t *testing.T, server, tool string, args ...string) governed {
	t.Helper()
	c := &h.Cluster{Flags: []string{"--strict-reconfig-check=false"}}
	t.Cleanup(c.Close)
	m := h.Need(c.Reserve(h.Options{Bin: server}))(t)
	initial := m.Name + "=" + m.PeerURL
	h.Need(execute(tool, append(args, "--data-dir="+m.DataDir(), "--name="+m.Name, "--initial-cluster="+initial,
		"--initial-advertise-peer-urls="+m.PeerURL)...))(t)
	h.Check(t, c.Found([]string{initial}))
	return governed{c, t}
}

func (g governed) addLearner() *h.Member {
	g.t.Helper()
	m := h.Need(g.Reserve(ofRusd()))(g.t)
	h.Check(g.t, g.AddLearner(m, g.Members[0]))
	return m
}

func TestAQuotaHoldsOnEveryMember(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd(), ofRusd(), ofRusd())
	leader := h.Need(g.Leader())(t)
	followers := slices.DeleteFunc(slices.Clone(g.Members), func(m *h.Member) bool { return m == leader })
	kv := pb.NewKVClient(followers[0].Conn)
	g.await(followers[0], "quota set /a/ --max-keys 2 --max-bytes 1MB", "enforce")
	g.await(leader, "quota set /dry/ --max-bytes 1 --no-enforce", "count")
	h.Check(t, g.put(leader, "/a/1"))
	h.Check(t, g.put(leader, "/a/2"))
	h.Check(t, lacks(g.ctl(leader, "quota set /a/ --max-keys 9 --dry-run -w json"), `"keys":2,"max_keys":9,"bytes":30,`))
	h.Check(t, lacks(g.ctl(leader, "quota set /other --max-keys 1 --dry-run"), "Nothingwaschanged"))
	for _, m := range g.Members {
		// This write also makes the member catch up.
		h.Check(t, g.put(m, "/other"))
		g.exhausted(g.put(m, "/a/3"), `prefix "/a/": the limit is 2 keys, the usage is 2`)
		h.Check(t, g.put(m, "/dry/"+m.Name))
	}
	all := "quota list -w json --endpoints=" + followers[0].ClientURL + " --endpoints=" + followers[1].ClientURL
	const listed = `[{"prefix":"/a/","keys":2,"max_keys":2,"bytes":30,"max_bytes":1000000,"dry_run":false,"exceeded":3,"history_bytes":0,"max_history_bytes":null},` +
		`{"prefix":"/dry/","keys":3,"max_keys":null,"bytes":54,"max_bytes":1,"dry_run":true,"exceeded":3,"history_bytes":0,"max_history_bytes":null}]`
	h.Check(t, lacks(g.ctl(leader, all+" --endpoints="+leader.ClientURL), listed))

	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	_, err := kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{put("/free"), put("/a/3")}})
	g.exhausted(err, "quota exceeded")
	free := h.Need(kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("/free")}))(t)
	alarms := h.Need(pb.NewMaintenanceClient(leader.Conn).Alarm(t.Context(), &pb.AlarmRequest{}))(t)
	if free.Count != 0 || len(alarms.Alarms) != 0 {
		t.Fatalf("a rejected write has left %v and %v", free, alarms)
	}
	h.Need(kv.Compact(t.Context(), &pb.CompactionRequest{Revision: free.Header.Revision}))(t)
	h.Need(kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("/a/1")}))(t)
	h.Check(t, g.put(followers[1], "/a/3"))

	// While a member is down, a quota can be changed and deleted. The member learns of that when it returns.
	followers[1].Kill()
	g.await(leader, "quota set /a/ --max-keys 1", "enforce")
	g.ctl(leader, "quota delete /dry/")
	g.await(leader, "quota delete /dry/", `prefix "/dry/" has no quota`)
	h.Check(t, followers[1].Restart())
	h.Check(t, h.Until(h.Patience, func() error { return g.put(followers[1], "/other") }))
	g.exhausted(g.put(followers[1], "/a/4"), "the limit is 1 keys")
	if own := g.ownQuotas(followers[1]); strings.Contains(own, "dry_run") {
		t.Fatalf("the deleted quota is still there: %s", own)
	}
}

func TestRateLimitsAndWhoMaySetThem(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd())
	m := g.Members[0]
	kv, auth := pb.NewKVClient(m.Conn), pb.NewAuthClient(m.Conn)
	// At one byte per second, the first request overdraws a bucket for longer than any test runs.
	large := make([]byte, 100_000)
	put := func(ctx context.Context, key string) error {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: large})
		return err
	}
	g.ctl(m, "limit set --prefix /slow/ --bytes-per-second 1")
	g.ctl(m, "limit set --prefix /dry/ --bytes-per-second 1 --no-enforce")
	g.ctl(m, "limit set --prefix /slow/ --bytes-per-second 1MB --dry-run")
	g.ctl(m, "limit set --prefix /other --bytes-per-second 1 --dry-run")
	for _, key := range []string{"/slow/1", "/dry/1", "/dry/2", "/other"} {
		h.Check(t, put(t.Context(), key))
	}
	const throttled = `rate limit exceeded for prefix "/slow/": the limit is 1 bytes per second; retry in`
	g.exhausted(put(t.Context(), "/slow/2"), throttled)
	get := &pb.RangeRequest{Key: []byte("/slow/1")}
	_, err := kv.Range(t.Context(), get)
	g.exhausted(err, throttled)
	_, err = h.Need(kv.RangeStream(t.Context(), get))(t).Recv()
	g.exhausted(err, throttled)
	_, err = kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: get}}}})
	g.exhausted(err, throttled)
	h.Need(kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: get.Key}))(t)
	h.Check(t, lacks(g.ctl(m, "limit list"), "prefix/dry/-1Bcount1prefix/slow/-1Benforce4"))

	h.Need(auth.RoleAdd(t.Context(), &pb.AuthRoleAddRequest{Name: "app"}))(t)
	for _, name := range []string{"root", "app"} {
		h.Need(auth.UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: name, Password: "secret"}))(t)
		h.Need(auth.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: name, Role: name}))(t)
	}
	h.Need(execute(h.EtcdctlBin(), "--endpoints="+m.ClientURL, "--command-timeout=1m", "--dial-timeout=1m",
		"role", "grant-permission", "app", "readwrite", "/app/", "--prefix"))(t)
	h.Need(auth.AuthEnable(t.Context(), &pb.AuthEnableRequest{}))(t)
	as := func(name string) context.Context {
		login := h.Need(auth.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: name, Password: "secret"}))(t)
		return metadata.AppendToOutgoingContext(t.Context(), "token", login.Token)
	}
	for _, line := range []string{
		"quota set /a --max-keys 1", "quota set /a --max-history-bytes 1", "quota list", "quota delete /a",
		"limit set --for-user app --bytes-per-second 1", "limit list", "limit delete --prefix /slow/",
	} {
		_, err := rusdctl(m, line+" --user app:secret")
		h.Check(t, lacks(err, "permission denied"))
		_, err = rusdctl(m, line)
		h.Check(t, lacks(err, "user name is empty"))
		g.ctl(m, line+" --user root:secret")
	}
	app := as("app")
	// A request without permission costs nothing.
	h.Check(t, lacks(put(app, "/other"), "permission denied"))
	h.Check(t, put(app, "/app/1"))
	g.exhausted(put(app, "/app/2"), `user "app"`)
	_, err = pb.NewLeaseClient(m.Conn).LeaseGrant(app, &pb.LeaseGrantRequest{TTL: 60})
	g.exhausted(err, `user "app"`)
	h.Check(t, put(as("root"), "/slow/2"))
}

func TestPoliciesSurviveSnapshotsAndBackups(t *testing.T) {
	t.Parallel()
	archive, file := "file://"+t.TempDir(), filepath.Join(t.TempDir(), "snapshot.db")
	g := startGoverned(t, ofRusd("--backup-url="+archive, "--backup-interval=50ms"))
	m := g.Members[0]
	g.ctl(m, "quota set /a/ --max-keys 1 --max-history-bytes 1")
	g.ctl(m, "limit set --for-user app --requests-per-second 7")
	h.Check(t, g.put(m, "/a/1"))
	h.Need(execute(h.EtcdctlBin(), "--endpoints="+m.ClientURL, "--dial-timeout=1m", "snapshot", "save", file))(t)
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := execute(h.RusdutlBin(), "backup", "get", archive, "/a/1", "--to-revision=2")
		return err
	}))
	hasPolicies := func(g governed) {
		t.Helper()
		g.exhausted(g.put(g.Members[0], "/a/2"), "quota exceeded")
		g.exhausted(g.put(g.Members[0], "/a/1"), "1 bytes of history")
		h.Check(t, lacks(g.ctl(g.Members[0], "limit list"), "userapp7"))
	}
	hasPolicies(startRestored(t, h.SubjectBin(), h.RusdutlBin(), "backup", "restore", archive))

	// The log of a restored member begins after the state, so a new member gets a Raft snapshot.
	restored := startRestored(t, h.SubjectBin(), h.RusdutlBin(), "snapshot", "restore", file)
	hasPolicies(restored)
	h.Check(t, lacks(restored.ownQuotas(restored.addLearner()), `"max_keys":"1"`))

	// etcd restores the keys. The policies are not in force there, nor on a rusd member that joins it.
	etcd := startRestored(t, h.EtcdBin(), h.EtcdutlBin(), "snapshot", "restore", file)
	got := h.Need(pb.NewKVClient(etcd.Members[0].Conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("/a/1")}))(t)
	if own := etcd.ownQuotas(etcd.addLearner()); got.Count != 1 || own != "" {
		t.Fatalf("want the key and no quota, got %v and %s", got, own)
	}

	revert := []string{"revert", "--data-dir=" + m.DataDir()}
	h.Check(t, m.Terminate(h.Patience))
	_, err := execute(h.RusdutlBin(), revert...)
	h.Check(t, lacks(err, "`rusdctl quota delete`"))
	h.Check(t, m.Restart())
	h.Check(t, m.WaitReady(h.Patience))
	hasPolicies(g)
	g.ctl(m, "quota delete /a/")
	g.ctl(m, "limit delete --for-user app")
	h.Check(t, m.Terminate(h.Patience))
	h.Need(execute(h.RusdutlBin(), revert...))(t)
}

func TestPoliciesExcludeMembersThatLackThem(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd())
	m, old := g.Members[0], h.Need(g.Reserve(h.Options{Bin: h.EtcdBin()}))(t)
	g.ctl(m, "quota set /a/ --max-keys 1")
	request := &pb.MemberAddRequest{PeerURLs: []string{old.PeerURL}, IsLearner: true}
	h.Need(pb.NewClusterClient(m.Conn).MemberAdd(t.Context(), request))(t)
	h.Check(t, g.Launch(old, m))
	h.Check(t, h.Until(h.Patience, func() error { return lacks(m.LogTail(200), "this cluster has quotas") }))
	h.Check(t, g.put(m, "/a/1"))
	if own, err := old.Status(); err == nil && own.RaftAppliedIndex > 0 {
		t.Fatalf("it has applied entries: %v", own)
	}

	// It replays the whole log, with the entries that set and delete the quota.
	g.ctl(m, "quota delete /a/")
	h.Check(t, old.CatchUp(m))
	g.await(m, "limit set --prefix /a/ --requests-per-second 1 -w json", "runs etcd")
	_, err := rusdctl(old, "quota list")
	h.Check(t, lacks(err, "has no quotas and limits"))
	old.Kill()
	g.await(m, "quota set /a/ --max-keys 1", "its support is unknown")
}

func TestPoliciesThatWereDeletedDoNotKeepAMemberFromItsEtcdLeader(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd())
	leader, stale := g.Members[0], g.addLearner()
	g.await(leader, "quota set /a/ --max-keys 1", "enforce")
	h.Check(t, stale.CatchUp(leader))
	h.Check(t, stale.Terminate(h.Patience))
	g.ctl(leader, "quota delete /a/")
	h.Check(t, leader.Terminate(h.Patience))
	h.Need(execute(h.RusdutlBin(), "revert", "--data-dir="+leader.DataDir()))(t)

	etcd := exec.Command(h.EtcdBin(), leader.Args()...)
	etcd.Env = h.CleanEnv()
	h.Check(t, etcd.Start())
	t.Cleanup(func() {
		_ = etcd.Process.Kill()
		_ = etcd.Wait()
	})
	h.Check(t, stale.Restart())
	if own := g.ownQuotas(stale); own != "" {
		t.Fatalf("the deleted quota is still there: %s", own)
	}
}
