package ctl

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// report is the output of `rusdctl doctor -w json`.
type report struct {
	Members []struct {
		Name, Kind, Health string
		CanRestart         bool `json:"can_restart"`
	}
	Findings []struct{ Level, Check, Message, Remedy string }
}

// doctor runs the command and compares its exit status, its members and some
// of its findings with the expected ones. A finding is "level check: text".
// Nothing about latency is compared.
func doctor(env []string, status int, members string, findings ...string) error {
	cmd := exec.Command(harness.RusdctlBin(), "doctor", "-w", "json")
	cmd.Env = slices.Concat(harness.CleanEnv(), []string{"ETCDCTL_DIAL_TIMEOUT=30s", "ETCDCTL_COMMAND_TIMEOUT=30s"}, env)
	output, err := cmd.CombinedOutput()
	var got report
	if json.Unmarshal(output, &got) != nil || cmd.ProcessState.ExitCode() != status {
		return fmt.Errorf("want status %d and JSON, got %v:\n%s", status, err, output)
	}
	var rows []string
	for _, m := range got.Members {
		rows = append(rows, fmt.Sprintf("%s %s %s %t", m.Name, m.Kind, m.Health, m.CanRestart))
	}
	if strings.Join(rows, ", ") != members {
		return fmt.Errorf("want the members %q:\n%s", members, output)
	}
	for _, want := range findings {
		kind, text, _ := strings.Cut(want, ": ")
		if !slices.ContainsFunc(got.Findings, func(f struct{ Level, Check, Message, Remedy string }) bool {
			return f.Level+" "+f.Check == kind && strings.Contains(f.Message, text)
		}) {
			return fmt.Errorf("want the finding %q:\n%s", want, output)
		}
	}
	return nil
}

// TestDoctor examines a mixed cluster with TLS and authentication through one endpoint.
func TestDoctor(t *testing.T) {
	needRusdctl(t)
	soon := time.Now().Add(48 * time.Hour)
	cert := harness.NewAuthority(t, "ca").Issue(t, "member", func(c *harness.Certificate) { c.NotAfter = soon })
	cluster := harness.Need(harness.StartCluster([]harness.Options{
		{Bin: harness.EtcdBin(), TLS: cert, Flags: []string{"--quota-backend-bytes=8589934592"}},
		{Bin: harness.SubjectBin(), TLS: cert},
		{Bin: harness.SubjectBin(), TLS: cert},
	}, "--bcrypt-cost=4", "--max-txn-ops=200"))(t)
	defer cluster.Close()
	etcd := cluster.Members[0]
	env := []string{
		"ETCDCTL_ENDPOINTS=" + cluster.Members[1].ClientURL, "ETCDCTL_CACERT=" + cert.Root.CertFile,
		"ETCDCTL_CERT=" + cert.CertFile, "ETCDCTL_KEY=" + cert.KeyFile, "ETCDCTL_USER=root:secret",
	}
	with := func(more ...string) []string { return slices.Concat(env, more) }
	const healthy = "m1 etcd healthy true, m2 rusd healthy true, m3 rusd healthy true"

	ctx, cancel := context.WithTimeout(context.Background(), 4*harness.Patience)
	defer cancel()
	harness.Need(pb.NewKVClient(etcd.Conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}))(t)
	auth := pb.NewAuthClient(etcd.Conn)
	harness.Need(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "secret"}))(t)
	harness.Need(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))(t)
	// The user of the harness's connections is the name in their certificate.
	harness.Need(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "member", Password: "other"}))(t)
	harness.Need(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "member", Role: "root"}))(t)
	harness.Need(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "guest", Password: "guest"}))(t)
	harness.Need(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))(t)
	// Two members form a quorum before the third has connected to both.
	harness.Check(t, harness.UntilSlowly(harness.Patience, func() error { return doctor(env, 0, healthy) }))
	// A run during an election may rightly find a member unhealthy. Only such a run is repeated.
	term := func() uint64 { return harness.Need(etcd.Status())(t).RaftTerm }
	expect := func(env []string, status int, members string, findings ...string) {
		t.Helper()
		var err error
		for range 3 {
			before := term()
			if err = doctor(env, status, members, findings...); err == nil || term() == before {
				break
			}
		}
		harness.Check(t, err)
	}

	expect(env, 0, healthy,
		"warning settings: 2147483648 (2.0 GiB) on m2, m3; 8589934592 (8.0 GiB) on m1",
		"ok settings: --max-txn-ops",
		"ok patches: 3.7.1 or later",
		"unchecked peer-trust: whether m1 can",
		"warning certificates: the client port of m2 expires",
		"warning certificates: the peer port of m1 expires",
		"ok data: m1, m2, m3 have the same keys at revision 2",
		"ok alarms: No alarm")
	expect(with("ETCDCTL_USER=guest:guest"), 0, healthy, "unchecked data: permission denied")
	expect(with("ETCDCTL_USER=root:wrong"), 1, "", "blocker endpoints: authentication failed")
	stranger := "ETCDCTL_CACERT=" + harness.NewAuthority(t, "stranger").CertFile
	expect(with(stranger), 1, "", "blocker endpoints: invalid peer certificate")
	expect(with(stranger, "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true"), 0, healthy)

	harness.Check(t, cluster.Lead(etcd))
	harness.Need(pb.NewMaintenanceClient(etcd.Conn).Alarm(ctx, &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, MemberID: etcd.ID, Alarm: pb.AlarmType_NOSPACE,
	}))(t)
	cluster.Members[2].Kill()
	expect(env, 1, "m1 etcd healthy false, m2 rusd healthy false, m3  unreachable true",
		"blocker health: m3 is unreachable",
		"blocker alarms: NOSPACE alarm is raised for m1",
		"warning quorum: 2 of 3",
		"unchecked data: m3",
		"ok data: m1, m2 have the same keys")
}
