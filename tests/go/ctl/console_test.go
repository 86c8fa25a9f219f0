package ctl

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// page calls the JSON routes of a server, or of `rusdctl console` within a session.
type page struct{ base, session string }

func (p page) open(path, body string) (*http.Response, error) {
	request, err := http.NewRequest(http.MethodPost, p.base+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("X-Rusd-Session", p.session)
	return (&http.Client{Timeout: 4 * harness.Patience}).Do(request)
}

// expect makes one call, and checks that its response contains each of the texts.
func (p page) expect(path, body string, texts ...string) error {
	response, err := p.open(path, body)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	got, err := io.ReadAll(response.Body)
	for _, text := range texts {
		if !strings.Contains(string(got), text) {
			return fmt.Errorf("%s: want %s in %s", path, text, got)
		}
	}
	return err
}

func (p page) await(t *testing.T, path, body string, texts ...string) {
	t.Helper()
	harness.Check(t, harness.UntilSlowly(harness.Patience, func() error { return p.expect(path, body, texts...) }))
}

func startConsole(t *testing.T, flags ...string) page {
	t.Helper()
	cmd := exec.Command(harness.RusdctlBin(), append([]string{"console", "--dial-timeout=30s", "--command-timeout=30s"}, flags...)...)
	cmd.Env = harness.CleanEnv()
	output := harness.Need(cmd.StdoutPipe())(t)
	harness.Check(t, cmd.Start())
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	line := harness.Need(bufio.NewReader(output).ReadString('\n'))(t)
	base, token, _ := strings.Cut(strings.TrimSpace(strings.TrimPrefix(line, "Console: ")), "/ui/?token=")
	response := harness.Need(page{base: base}.open("/ui/api/session", fmt.Sprintf(`{"token":%q}`, token)))(t)
	defer response.Body.Close()
	var opened struct{ Session string }
	harness.Check(t, json.NewDecoder(response.Body).Decode(&opened))
	return page{base, opened.Session}
}

// TestConsoleOfEtcd uses an etcd that requires client certificates, has auth enabled, and serves no gateway.
func TestConsoleOfEtcd(t *testing.T) {
	needRusdctl(t)
	cert := harness.NewAuthority(t, "ca").Issue(t, "root")
	cluster := harness.Need(harness.StartCluster([]harness.Options{{Bin: harness.EtcdBin(), TLS: cert}},
		"--bcrypt-cost=4", "--enable-grpc-gateway=false"))(t)
	defer cluster.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 4*harness.Patience)
	defer cancel()
	auth := pb.NewAuthClient(cluster.Members[0].Conn)
	for _, name := range []string{"root", "guest"} {
		harness.Need(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: "secret"}))(t)
	}
	harness.Need(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))(t)
	harness.Need(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))(t)
	flags := []string{
		"--endpoints", cluster.Members[0].ClientURL, "--cacert", cert.Root.CertFile, "--cert", cert.CertFile, "--key", cert.KeyFile,
	}

	root := startConsole(t, flags...)
	watch := harness.Need(root.open("/v3/watch", `{"create_request":{"key":"YQ=="}}`))(t)
	defer watch.Body.Close()
	harness.Check(t, root.expect("/v3/kv/put", `{"key":"YQ==","value":"Yg=="}`, `"revision":"2"`))
	lines := bufio.NewReader(watch.Body)
	for _, want := range []string{`"created":true`, `"value":"Yg=="`} {
		if line := harness.Need(lines.ReadString('\n'))(t); !strings.Contains(line, want) {
			t.Fatalf("want %s in %s", want, line)
		}
	}
	harness.Check(t, root.expect("/v3/rusd/usage/sizes", `{}`, `"code":12`))
	root.await(t, "/v3/rusd/insight/doctor", `{}`, `"kind":"etcd"`, `"role":"leader"`, `"level":"ok","check":"exposure"`)
	root.await(t, "/v3/rusd/insight/metrics", `{}`, `"member_name":"m1"`, `"db_bytes"`)

	// A change of the password revokes the token, and rusdctl logs in again.
	guest := startConsole(t, append(flags, "--user=guest:secret")...)
	harness.Need(auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "guest", Password: "secret"}))(t)
	harness.Check(t, guest.expect("/v3/kv/range", `{"key":"YQ=="}`, "permission denied"))
}

// TestConsoleOfMixedCluster compares a member's own diagnosis with rusdctl's, before and after a member is killed.
func TestConsoleOfMixedCluster(t *testing.T) {
	needRusdctl(t)
	cluster := harness.Need(harness.StartCluster([]harness.Options{
		{Bin: harness.EtcdBin()}, {Bin: harness.SubjectBin()}, {Bin: harness.SubjectBin()},
	}, "--cors=*"))(t)
	defer cluster.Close()
	etcd, member, victim := cluster.Members[0], cluster.Members[1], cluster.Members[2]
	console := startConsole(t, "--endpoints", victim.ClientURL+","+etcd.ClientURL)
	observers := []page{console, {base: member.ClientURL}}
	console.await(t, "/v3/kv/put", `{"key":"YQ=="}`, `"revision"`)
	console.await(t, "/v3/rusd/insight/metrics", `{}`, `"member_name":"m3"`, `"db_bytes"`)
	for _, observer := range observers {
		observer.await(t, "/v3/rusd/insight/doctor", `{"compare_data":true}`,
			"Healthy voters: 3 of 3", "m1, m2, m3 have the same keys", `"kind":"etcd"`, `"role":"leader"`,
			"The fullest member uses", "--cors and --host-whitelist are open on")
	}

	victim.Kill()
	for _, observer := range observers {
		observer.await(t, "/v3/rusd/insight/doctor", `{}`, `"blocked":true`, "m3 is unreachable", "Healthy voters: 2 of 3")
	}
	console.await(t, "/v3/kv/range", `{"key":"YQ=="}`, `"count":"1"`)
	console.await(t, "/v3/rusd/insight/metrics", `{}`, `"member_name":"m1"`, `"db_bytes"`)
}
