package secure

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

func expired(c *h.Certificate)   { c.NotAfter = time.Now().Add(-time.Minute) }
func early(c *h.Certificate)     { c.NotBefore = time.Now().Add(time.Hour) }
func elsewhere(c *h.Certificate) { c.DNSNames, c.IPAddresses = nil, []net.IP{{192, 0, 2, 1}} }
func critical(c *h.Certificate) {
	c.ExtraExtensions = []pkix.Extension{{Id: []int{1, 2, 3}, Critical: true, Value: []byte{5, 0}}}
}
func hosts(names ...string) h.Change {
	return func(c *h.Certificate) { c.DNSNames, c.IPAddresses = names, nil }
}
func purposes(all ...x509.ExtKeyUsage) h.Change {
	return func(c *h.Certificate) { c.ExtKeyUsage = all }
}

func TestWhoGetsIn_O10_T02_T03_T05(t *testing.T) {
	ca, forger := h.NewAuthority(t, "ca"), h.NewAuthority(t, "ca")
	own, revoked, stolen := ca.Issue(t, "own"), ca.Issue(t, "c"), ca.Issue(t, "c")
	stolen.Key = forger.Key
	fallen, old := ca.Issue(t, "fallen", h.AsAuthority), h.SelfSigned(t, "old", h.AsAuthority, expired)
	pinned, alone := h.SelfSigned(t, "pinned"), h.SelfSigned(t, "alone", h.AsAuthority)
	bound := h.SelfSigned(t, "bound", h.AsAuthority, hosts(), func(c *h.Certificate) { c.PermittedDNSDomains = []string{"test"} })
	bundle := h.File(t, h.PEM("CERTIFICATE", ca.Raw, old.Raw, pinned.Raw, alone.Raw, bound.Raw))
	list := h.File(t, ca.Revoke(revoked, fallen))
	cases := []struct {
		who          string
		shows        *h.Certificate
		client, peer bool
	}{
		{"ordinary", own, true, true},
		{"by an intermediate", ca.Issue(t, "i", h.AsAuthority).Issue(t, "c"), true, true},
		{"in the bundle", pinned, true, true},
		{"its own authority", alone, true, true},
		{"marked as an authority", ca.Issue(t, "c", h.AsAuthority), true, true},
		{"no purpose", ca.Issue(t, "c", purposes()), true, true},
		{"any purpose", ca.Issue(t, "c", purposes(x509.ExtKeyUsageAny)), true, true},
		{"no hosts", ca.Issue(t, "c", hosts()), true, true},
		{"a name of its address", ca.Issue(t, "c", hosts("localhost")), true, true},
		{"cfssl's empty host", ca.Issue(t, "c", hosts("")), true, false},
		{"another address", ca.Issue(t, "c", elsewhere), true, false},
		{"another domain", ca.Issue(t, "c", hosts("*.test")), true, false},
		{"for servers", ca.Issue(t, "c", purposes(x509.ExtKeyUsageServerAuth)), false, false},
		{"expired", ca.Issue(t, "c", expired), false, false},
		{"not valid yet", ca.Issue(t, "c", early), false, false},
		{"revoked", revoked, false, false},
		{"without its key", stolen, false, false},
		{"by a revoked intermediate", fallen.Issue(t, "c"), false, false},
		{"by an expired authority", old.Issue(t, "c"), false, false},
		{"by a client", own.Issue(t, "c"), false, false},
		{"by a client in the bundle", pinned.Issue(t, "c"), false, false},
		{"forged", forger.Issue(t, "c"), false, false},
		{"marked, and forged", forger.Issue(t, "c", h.AsAuthority), false, false},
		{"marked, and beyond constraints", bound.Issue(t, "c", h.AsAuthority), false, false},
		{"marked, with an unknown demand", ca.Issue(t, "c", h.AsAuthority, critical), false, false},
	}
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, own, "--client-cert-auth=false", "--trusted-ca-file="+bundle, "--peer-trusted-ca-file="+bundle,
			"--client-crl-file="+list, "--peer-crl-file="+list)
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			admits(t, s, "no certificate", &tls.Config{InsecureSkipVerify: true, MaxVersion: version}, false, false)
			for _, c := range cases {
				config := showing(c.shows)
				config.MaxVersion = version
				admits(t, s, c.who+", "+tls.VersionName(version), config, c.client, c.peer)
			}
		}
		logged(t, s, "rejected connection on client endpoint")
	})
}

func TestAllowedNames_T04_T05(t *testing.T) {
	ca := h.NewAuthority(t, "ca")
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, ca.Issue(t, "own"), "--client-cert-allowed-hostname=localhost,a.b.test",
			"--peer-cert-allowed-cn=own,member", "--peer-skip-client-san-verification")
		admits(t, s, "a member", ca.Issue(t, "member", elsewhere).Client(), false, true)
		admits(t, s, "a star", ca.Issue(t, "Member", hosts("*.B.test")).Client(), true, false)
		admits(t, s, "a star too far", ca.Issue(t, "a.b.test", hosts("*.test")).Client(), false, false)
	})
}

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// The server is its own authority, and the client's certificate has no extensions.
func TestKeysOfOpenSSL_O10(t *testing.T) {
	for kind, generate := range map[string]string{
		"RSA in PKCS 1":  "genrsa -traditional 2048",
		"RSA in PKCS 8":  "genrsa 2048",
		"P-256 in SEC 1": "ecparam -genkey -name prime256v1",
		"P-384 in SEC 1": "ecparam -genkey -name secp384r1",
		"P-521 in SEC 1": "ecparam -genkey -name secp521r1",
		"Ed25519":        "genpkey -algorithm ed25519",
	} {
		t.Run(kind, func(t *testing.T) {
			dir := t.TempDir()
			shell(t, dir, "openssl "+generate+` >key
				openssl req -x509 -key key -subj /CN=s -addext subjectAltName=IP:127.0.0.1 -out crt
				openssl req -new -key key -subj /CN=c | openssl x509 -req -CA crt -CAkey key -out client`)
			files := &h.Certificate{CertFile: dir + "/crt", KeyFile: dir + "/key"}
			files.Root = files
			client := h.Must(tls.LoadX509KeyPair(dir+"/client", dir+"/key"))
			both(t, func(t *testing.T, bin string) {
				s := launch(t, bin, files)
				await(t, s.ClientURL+"/version", &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{client}})
				for _, version := range []string{"-tls1_2", "-tls1_3"} {
					said := shell(t, dir, `printf 'GET /version HTTP/1.0\r\n\r\n' | timeout 30 openssl s_client -quiet `+
						version+" -verify_return_error -CAfile crt -cert client -key key -connect "+s.Addr)
					if !strings.Contains(said, "etcdserver") {
						t.Error(said)
					}
				}
			})
		})
	}
}

func TestTheExample(t *testing.T) {
	bin, dir, root := rusd(t), t.TempDir(), h.Must(filepath.Abs("../../.."))
	guide := string(h.Must(os.ReadFile(root + "/docs/guides/tls.md")))
	shell(t, dir, strings.TrimPrefix(strings.Split(guide, "```")[1], "sh"))
	s := &h.Server{ClientURL: "https://" + freeAddr(), PeerURL: "https://" + freeAddr()}
	cmd := exec.Command(bin, "--config="+root+"/config/tls.toml", "--listen-client-urls="+s.ClientURL, "--listen-peer-urls="+s.PeerURL)
	cmd.Dir, cmd.Env = dir, h.CleanEnv()
	h.Check(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	for _, who := range []string{"member", "alice"} {
		shown := h.Must(tls.LoadX509KeyPair(dir+"/"+who+".crt", dir+"/"+who+".key"))
		config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{shown}}
		config.RootCAs.AppendCertsFromPEM(h.Must(os.ReadFile(dir + "/ca.crt")))
		await(t, s.ClientURL+"/version", config)
		admits(t, s, who, config, true, who == "member")
	}
}

// Not compared: etcd looks only at what a client shows.
func TestARevokedAuthorityInTheBundleVouchesForNobody_T03(t *testing.T) {
	ca := h.NewAuthority(t, "ca")
	fallen := ca.Issue(t, "fallen", h.AsAuthority)
	bundle, list := h.File(t, h.PEM("CERTIFICATE", ca.Raw, fallen.Raw)), h.File(t, ca.Revoke(fallen))
	s := start(t, rusd(t), ca.Issue(t, "own"), "--trusted-ca-file="+bundle, "--peer-trusted-ca-file="+bundle, "--client-crl-file="+list)
	config := showing(fallen.Issue(t, "c"))
	chain, _ := config.GetClientCertificate(nil)
	chain.Certificate = chain.Certificate[:1]
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return chain, nil }
	admits(t, s, "without its intermediate", config, false, true)
}
