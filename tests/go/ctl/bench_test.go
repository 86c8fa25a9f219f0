package ctl

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// benchReport is the output of `rusdctl bench -w json`.
type benchReport struct {
	Error        string
	CleanupError string `json:"cleanup_error"`
	BytesWritten int    `json:"bytes_written"`
	Workloads    []struct {
		Workload         string
		Requests, Errors int
		ReachedLimit     bool                       `json:"reached_limit"`
		Latency          struct{ P50, P99 float64 } `json:"latency_ms"`
	}
}

// benchServer has keys of other clients in and around the default prefix.
type benchServer struct {
	*harness.Member
	t  *testing.T
	kv pb.KVClient
}

var otherKeys = []string{"/rusdctl-bench/", "/rusdctl-bench/000000", "/rusdctl-bench0"}

// start starts a bench. The returned function waits for it, and checks its exit status.
func (s benchServer) start(flags ...string) (*exec.Cmd, func(status int) benchReport) {
	common := []string{"bench", "--endpoints=" + s.Addr, "-w=json", "--dial-timeout=1m", "--command-timeout=1m",
		"--keys=20", "--clients=4", "--duration=100ms", "--max-bytes=8000000"}
	// rusdctl refuses a repeated flag, so only the last value of each is passed.
	var args []string
	for _, arg := range slices.Concat(common, flags) {
		name, _, _ := strings.Cut(arg, "=")
		args = append(slices.DeleteFunc(args, func(it string) bool { return strings.HasPrefix(it, name+"=") }), arg)
	}
	cmd := exec.CommandContext(s.t.Context(), harness.RusdctlBin(), args...)
	var stdout, stderr bytes.Buffer
	cmd.Env, cmd.Stdout, cmd.Stderr = harness.CleanEnv(), &stdout, &stderr
	harness.Check(s.t, cmd.Start())
	return cmd, func(status int) (report benchReport) {
		s.t.Helper()
		err := cmd.Wait()
		if cmd.ProcessState.ExitCode() != status || status >= 0 && json.Unmarshal(stdout.Bytes(), &report) != nil {
			s.t.Fatalf("want status %d and JSON, got %v:\n%s%s", status, err, &stdout, &stderr)
		}
		if report.CleanupError != "" {
			s.t.Fatal(report.CleanupError)
		}
		return report
	}
}

func (s benchServer) run(status int, flags ...string) benchReport {
	s.t.Helper()
	_, wait := s.start(flags...)
	return wait(status)
}

// startWriting returns once the bench has created its keys and has begun its puts.
func (s benchServer) startWriting(flags ...string) (*exec.Cmd, func(status int) benchReport) {
	before := s.all().Header.Revision
	cmd, wait := s.start(append([]string{"--duration=1m"}, flags...)...)
	harness.Check(s.t, harness.Until(harness.Patience, func() error {
		if s.all().Header.Revision <= before+20 {
			return errors.New("the bench does not write")
		}
		return nil
	}))
	return cmd, wait
}

func (s benchServer) all() *pb.RangeResponse {
	return harness.Need(s.kv.Range(s.t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}))(s.t)
}

func (s benchServer) leases() []*pb.LeaseStatus {
	return harness.Need(pb.NewLeaseClient(s.Conn).LeaseLeases(s.t.Context(), &pb.LeaseLeasesRequest{}))(s.t).Leases
}

// leftovers is nil if only the other keys exist, unchanged, and no lease.
func (s benchServer) leftovers() error {
	var keys []string
	for _, kv := range s.all().Kvs {
		if keys = append(keys, string(kv.Key)); kv.Version != 1 {
			return fmt.Errorf("%s has version %d", kv.Key, kv.Version)
		}
	}
	if leases := s.leases(); !slices.Equal(keys, otherKeys) || len(leases) > 0 {
		return fmt.Errorf("keys %q, leases %v", keys, leases)
	}
	return nil
}

func TestBench(t *testing.T) {
	needRusdctl(t)
	for name, bin := range map[string]string{"etcd": harness.EtcdBin(), "rusd": harness.SubjectBin()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startBenchServer(t, bin, 256<<20)
			for _, step := range []func(){s.measures, s.staysWithinLimits, s.cleansUp} {
				step()
				harness.Check(t, s.leftovers())
			}
			s.logsIn(t.Context())
			startBenchServer(t, bin, 8<<20).countsErrors()
		})
	}
}

func startBenchServer(t *testing.T, bin string, quota int) benchServer {
	flags := []string{"--bcrypt-cost=4", fmt.Sprint("--quota-backend-bytes=", quota)}
	cluster := harness.Need(harness.StartCluster([]harness.Options{{Bin: bin}}, flags...))(t)
	t.Cleanup(cluster.Close)
	s := benchServer{cluster.Members[0], t, pb.NewKVClient(cluster.Members[0].Conn)}
	for _, key := range otherKeys {
		harness.Need(s.kv.Put(t.Context(), &pb.PutRequest{Key: []byte(key)}))(t)
	}
	return s
}

func (s benchServer) measures() {
	var names []string
	for _, w := range s.run(0).Workloads {
		if names = append(names, w.Workload); w.Requests == 0 || w.Errors > 0 || w.Latency.P50 <= 0 || w.Latency.P99 < w.Latency.P50 {
			s.t.Fatalf("%+v", w)
		}
	}
	if strings.Join(names, " ") != "put get get-serializable" {
		s.t.Fatal(names)
	}
}

func (s benchServer) staysWithinLimits() {
	before := s.all().Header.Revision
	if got := s.run(1, "--max-bytes=200000000"); !strings.Contains(got.Error, "does not fit") {
		s.t.Fatalf("%+v", got)
	}
	got := s.run(0, "--max-bytes=50000", "--value-size=1000", "--workloads=put", "--duration=1m")
	// The last revision is the cleanup.
	puts := int(s.all().Header.Revision - before - 1)
	if put := got.Workloads[0]; !put.ReachedLimit || puts != 20+put.Requests || puts*1000 > got.BytesWritten || got.BytesWritten > 50000 {
		s.t.Fatalf("%d puts: %+v", puts, got)
	}
}

func (s benchServer) cleansUp() {
	cmd, wait := s.startWriting()
	harness.Check(s.t, cmd.Process.Signal(syscall.SIGINT))
	wait(130)
	harness.Check(s.t, s.leftovers())

	cmd, wait = s.startWriting("--lease-ttl=4")
	harness.Check(s.t, cmd.Process.Kill())
	wait(-1)
	harness.Check(s.t, harness.Until(harness.Patience, s.leftovers))
}

// Without the check, the puts reach the quota and fail. The cleanup works under the NOSPACE alarm.
func (s benchServer) countsErrors() {
	got := s.run(1, "--skip-quota-check", "--workloads=put", "--duration=1m", "--clients=32", "--value-size=100000",
		"--max-bytes=100000000")
	if len(got.Workloads) != 1 || got.Workloads[0].Errors == 0 || got.Error != "" {
		s.t.Fatalf("%+v", got)
	}
	harness.Check(s.t, s.leftovers())
}

func (s benchServer) logsIn(ctx context.Context) {
	t, auth := s.t, pb.NewAuthClient(s.Conn)
	for _, name := range []string{"root", "reader", "writer"} {
		harness.Need(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: "secret"}))(t)
		harness.Need(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name}))(t)
		harness.Need(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))(t)
	}
	for name, kind := range map[string]authpb.Permission_Type{"reader": authpb.Permission_READ, "writer": authpb.Permission_READWRITE} {
		permission := &authpb.Permission{PermType: kind, Key: []byte("/team/"), RangeEnd: []byte("/team0")}
		harness.Need(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: permission}))(t)
	}
	harness.Need(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))(t)
	s.run(0, "--user=root:secret")
	s.run(0, "--user=writer:secret", "--prefix=/team/")
	for want, flags := range map[string][]string{
		"authentication failed":  {"--user=root:wrong"},
		"(--prefix)":             {"--user=writer:secret"},
		"cannot create the keys": {"--user=reader:secret", "--prefix=/team/"},
		"does not fit":           {"--user=writer:secret", "--prefix=/team/", "--max-bytes=200000000"},
	} {
		if got := s.run(1, flags...); !strings.Contains(got.Error, want) {
			t.Fatalf("want %q: %+v", want, got)
		}
	}
}
