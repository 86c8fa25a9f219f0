// Package clients runs programs that use other people's libraries for etcd,
// which `scripts/tools.sh clients` installs. With etcd for RUSD_BIN it checks the
// programs themselves.
package clients

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"rusd/tests/harness"
)

var installed = filepath.Join(harness.Root(), "target", "clients")

// run gives a program a new server, whose host and port are its first arguments.
func run(t *testing.T, options harness.Options, interpreter, program string, args ...string) {
	t.Parallel()
	options.Bin = harness.SubjectBin()
	srv, err := harness.Start(options)
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	host, port, _ := net.SplitHostPort(srv.Addr)
	cmd := exec.CommandContext(ctx, interpreter, append([]string{filepath.Join("testdata", program), host, port}, args...)...)
	cmd.Env = append(harness.CleanEnv(), "NODE_PATH="+filepath.Join(installed, "node", "node_modules"), "no_proxy=localhost,"+host)
	cmd.Stderr = t.Output()
	if out, err := cmd.Output(); err != nil || string(out) != "done\n" {
		t.Fatalf("%s: %v (has `scripts/tools.sh clients` run?)\n%s\n%s", program, err, out, srv.LogTail(20))
	}
}

var python = filepath.Join(installed, "python", "bin", "python")

func TestPythonOverGRPC(t *testing.T) { run(t, harness.Options{}, python, "over_grpc.py") }

func TestPythonOverTheGateway_P08_P09(t *testing.T) {
	run(t, harness.Options{}, python, "over_gateway.py")
}

func TestNodeOverTLSWithAPassword(t *testing.T) {
	authority := harness.NewAuthority(t, "authority")
	options := harness.Options{TLS: authority.Issue(t, "server"), Flags: []string{"--client-cert-auth=false", "--trusted-ca-file="}}
	run(t, options, "node", "with_password.js", authority.CertFile)
}
