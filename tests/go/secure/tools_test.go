package secure

import (
	"net"
	"net/url"
	"os/exec"
	"testing"

	h "rusd/tests/harness"
)

// The tools verify a server by the rules that a member applies to its peers.
func TestToolsVerifyCertificatePaths_T08(t *testing.T) {
	p := &paths{t: t}
	p.issuers()
	p.shapes()
	p.names()
	p.policies()
	bundle := h.File(t, h.PEM("CERTIFICATE", p.roots...))
	rusd(t)
	for tool, command := range map[string]func(server string) *exec.Cmd{
		"rusdctl": func(server string) *exec.Cmd {
			return exec.Command(h.RusdctlBin(), "usage", "--dial-timeout=60s", "--endpoints="+server, "--cacert="+bundle)
		},
		"rusdutl with S3": func(server string) *exec.Cmd {
			return exec.Command(h.RusdutlBin(), "backup", "list", "s3://bucket/a?endpoint="+server+"&ca-file="+url.QueryEscape(bundle))
		},
	} {
		for _, c := range p.all {
			listener := h.Must(net.Listen("tcp", "127.0.0.1:0"))
			ended := firstHandshake(t, listener, c.leaf.Server())
			cmd := command("https://" + listener.Addr().String())
			cmd.Env = append(h.CleanEnv(), "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b", "AWS_CONNECT_TIMEOUT=60s")
			h.Check(t, cmd.Start())
			func() {
				defer cmd.Wait()
				defer cmd.Process.Kill()
				if err := verdict(t, ended); (err == nil) != c.asServer {
					t.Errorf("%s, %s: want %v, got error %v", tool, c.name, c.asServer, err)
				}
			}()
		}
	}
}
