package secure

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/json"
	"fmt"
	"net"
	"reflect"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

var versions = []uint16{tls.VersionTLS12, tls.VersionTLS13}

func TestKeyExchangeGroups_T06(t *testing.T) {
	own := h.SelfSigned(t, "own")
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, own)
		for _, group := range []tls.CurveID{
			tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521, tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024,
		} {
			config := own.Client()
			config.CurvePreferences = []tls.CurveID{group}
			admits(t, s, group.String(), config, true, true)
		}
		old := own.Client()
		old.MaxVersion, old.CurvePreferences = tls.VersionTLS12, []tls.CurveID{tls.CurveP521}
		admits(t, s, "P-521 in TLS 1.2", old, true, true)

		listener, only := h.Must(net.Listen("tcp", "127.0.0.1:0")), own.Server()
		only.CurvePreferences = []tls.CurveID{tls.CurveP521}
		ended := firstHandshake(t, listener, only)
		join(t, bin, own, []string{"https://" + listener.Addr().String()})
		h.Check(t, verdict(t, ended))
	})
}

func TestServerNamesThatAreNoHostNames_T02(t *testing.T) {
	ca := h.NewAuthority(t, "ca")
	own, stolen := ca.Issue(t, "own"), ca.Issue(t, "c")
	stolen.Key = ca.Key
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, own)
		for _, name := range []string{"localhost:2379", "127.0.0.1:2379", "etcd.1", "*.test", "a..b"} {
			for _, version := range versions {
				for _, c := range []*h.Certificate{own, stolen} {
					config := showing(c)
					config.ServerName, config.MaxVersion = name, version
					admits(t, s, name+", "+tls.VersionName(version), config, c == own, c == own)
				}
			}
		}
		// The client's first key share is for a group that neither server has, so it must send a second hello.
		dir := t.TempDir()
		said := shell(t, dir, `printf 'GET /version HTTP/1.0\r\n\r\n' | timeout 30 openssl s_client -quiet -tls1_3 -groups X448:P-256`+
			" -servername etcd:2379 -cert "+own.CertFile+" -key "+own.KeyFile+" -connect "+s.Addr)
		if !strings.Contains(said, "etcdserver") {
			t.Error(said)
		}
	})
}

// A unix socket is named after its host, so this needs no DNS.
func TestDialANumericName_T08(t *testing.T) {
	bin, ca, dir := rusd(t), h.NewAuthority(t, "ca"), t.TempDir()
	server := ca.Issue(t, "peer", hosts("etcd.1")).Server()
	named, other := dir+"/etcd.1:1", dir+"/etcd.2:1"
	accepted := firstHandshake(t, h.Must(net.Listen("unix", named)), server)
	rejected := firstHandshake(t, h.Must(net.Listen("unix", other)), server)
	join(t, bin, ca.Issue(t, "own"), []string{"unixs://" + named, "unixs://" + other})
	h.Check(t, verdict(t, accepted))
	if verdict(t, rejected) == nil {
		t.Error("the certificate of etcd.1 is accepted for etcd.2")
	}
}

func TestCommonNamesInOldEncodings_T04(t *testing.T) {
	ca := h.NewAuthority(t, "ca")
	named := func(tag int, bytes string) *tls.Config {
		return ca.Issue(t, "", func(c *h.Certificate) {
			value := asn1.RawValue{Tag: tag, Bytes: []byte(bytes)}
			c.Subject.ExtraNames = []pkix.AttributeTypeAndValue{{Type: []int{2, 5, 4, 3}, Value: value}}
		}).Client()
	}
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, ca.Issue(t, "é_1"), "--peer-cert-allowed-cn=é_1")
		admits(t, s, "T61String", named(asn1.TagT61String, "\xe9_1"), true, true)
		admits(t, s, "T61String is not UTF-8", named(asn1.TagT61String, "é_1"), true, false)
		admits(t, s, "BMPString", named(asn1.TagBMPString, "\x00\xe9\x00_\x001"), true, true)
		admits(t, s, "BMPString with a terminator", named(asn1.TagBMPString, "\x00\xe9\x00_\x001\x00\x00"), true, true)
		admits(t, s, "BMPString with more", named(asn1.TagBMPString, "\x00\xe9\x00_\x001\x00\x00\x00x"), true, false)
	})
}

// rejection waits for the log line whose error contains the reason.
func rejection(t *testing.T, s *h.Server, endpoint, reason string) (line map[string]any) {
	t.Helper()
	h.Check(t, h.Until(h.Patience, func() error {
		for text := range strings.Lines(s.LogTail(1000)) {
			line = nil
			if json.Unmarshal([]byte(text), &line) == nil && line["msg"] == "rejected connection on "+endpoint+" endpoint" &&
				strings.Contains(fmt.Sprint(line["error"]), reason) {
				return nil
			}
		}
		return fmt.Errorf("no rejection on the %s endpoint says %q", endpoint, reason)
	}))
	return line
}

func TestRejectionsAreLogged_T10(t *testing.T) {
	ca := h.NewAuthority(t, "ca")
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, ca.Issue(t, "own"))
		for reason, config := range map[string]*tls.Config{
			"tls: client didn't provide a certificate":                                    {InsecureSkipVerify: true},
			"remote error: tls: bad certificate":                                          h.SelfSigned(t, "distrusts").Client(),
			"tls: failed to verify certificate: x509: certificate signed by unknown auth": showing(h.SelfSigned(t, "c")),
			"x509: certificate has expired or is not yet valid":                           ca.Issue(t, "c", expired).Client(),
			"x509: unhandled critical extension":                                          ca.Issue(t, "c", critical).Client(),
		} {
			config.ServerName = "localhost"
			admits(t, s, reason, config, false, false)
			for _, endpoint := range []string{"client", "peer"} {
				line := rejection(t, s, endpoint, reason)
				if line["level"] != "warn" || line["server-name"] != "localhost" || !strings.HasPrefix(fmt.Sprint(line["remote-addr"]), "127.0.0.1:") {
					t.Error(line)
				}
			}
		}
		get("http://"+s.Addr, nil)
		rejection(t, s, "client", "tls: first record does not look like a TLS handshake")

		admits(t, s, "from elsewhere", ca.Issue(t, "c", elsewhere, dnsNames("*.test")).Client(), true, false)
		line := rejection(t, s, "peer", `tls: "127.0.0.1" does not match any of DNSNames ["*.test"]`)
		if !reflect.DeepEqual(line["ip-addresses"], []any{"192.0.2.1"}) || !reflect.DeepEqual(line["dns-names"], []any{"*.test"}) {
			t.Error(line)
		}
	})
}

func TestRejectionsDoNotFloodTheLog_T10(t *testing.T) {
	own := h.SelfSigned(t, "own")
	s := start(t, rusd(t), own)
	const attempts = 50
	for range attempts {
		get(s.ClientURL, &tls.Config{InsecureSkipVerify: true})
	}
	get("http://"+s.Addr, nil)
	rejection(t, s, "client", "first record")
	if lines := strings.Count(s.LogTail(1000), "didn't provide a certificate"); lines == 0 || lines > attempts/2 {
		t.Error(lines, "lines")
	}
}
