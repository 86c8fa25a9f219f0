package secure

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// The last numbers of the extensions 2.5.29.x.
const (
	keyUsageID          = 15
	issuerNamesID       = 18
	nameConstraintsID   = 30
	policiesID          = 32
	policyMappingsID    = 33
	policyConstraintsID = 36
	inhibitAnyPolicyID  = 54
)

var policyA, policyB, anyPolicy = []int{1, 2, 3, 1}, []int{1, 2, 3, 2}, []int{2, 5, 29, 32, 0}

func extension(id int, isCritical bool, value string) h.Change {
	return func(c *h.Certificate) {
		added := pkix.Extension{Id: []int{2, 5, 29, id}, Critical: isCritical, Value: []byte(value)}
		c.ExtraExtensions = append(c.ExtraExtensions, added)
	}
}

func policies(ids ...asn1.ObjectIdentifier) h.Change {
	var all [][]asn1.ObjectIdentifier
	for _, id := range ids {
		all = append(all, []asn1.ObjectIdentifier{id})
	}
	return extension(policiesID, true, string(h.Must(asn1.Marshal(all))))
}

func maps(from, to asn1.ObjectIdentifier) h.Change {
	return extension(policyMappingsID, true, string(h.Must(asn1.Marshal([][]asn1.ObjectIdentifier{{from, to}}))))
}

func requirePolicy(after byte) h.Change {
	return extension(policyConstraintsID, true, "\x30\x03\x80\x01"+string(after))
}

func pathLength(n int) h.Change {
	return func(c *h.Certificate) { c.MaxPathLen, c.MaxPathLenZero = n, n == 0 }
}

func dnsNames(all ...string) h.Change { return func(c *h.Certificate) { c.DNSNames = all } }
func email(address string) h.Change {
	return func(c *h.Certificate) { c.EmailAddresses = []string{address} }
}
func uri(text string) h.Change {
	return func(c *h.Certificate) { c.URIs = []*url.URL{h.Must(url.Parse(text))} }
}

// constraint permits or excludes one subtree. Its kind is the tag of a GeneralName.
func constraint(list, kind int, base string) h.Change {
	name := asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: kind, Bytes: []byte(base)}
	subtrees := asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: list, IsCompound: true}
	subtrees.Bytes = h.Must(asn1.Marshal([]asn1.RawValue{name}))
	return extension(nameConstraintsID, true, string(h.Must(asn1.Marshal([]asn1.RawValue{subtrees}))))
}

const (
	permit, exclude                   = 0, 1
	ofEmail, ofDNS, ofURI, ofIP, ofID = 1, 2, 6, 7, 8
)

// with is the changes to one certificate of a path.
type with = []h.Change

// path is a certificate, and where it is accepted.
type path struct {
	name               string
	leaf               *h.Certificate
	asClient, asServer bool
}

// paths builds the table that both servers are held to.
type paths struct {
	t     *testing.T
	all   []path
	roots [][]byte
}

func (p *paths) root(changes ...h.Change) *h.Certificate {
	root := h.SelfSigned(p.t, fmt.Sprint("root ", len(p.roots)), append(with{h.AsAuthority, purposes(), hosts()}, changes...)...)
	p.roots = append(p.roots, root.Raw)
	return root
}

func (p *paths) sub(parent *h.Certificate, name string, changes ...h.Change) *h.Certificate {
	return parent.Issue(p.t, name, append(with{h.AsAuthority, purposes(), hosts()}, changes...)...)
}

// issue makes a path from the root down to the leaf.
func (p *paths) issue(links ...with) *h.Certificate {
	issuer := p.root(links[0]...)
	for i, changes := range links[1 : len(links)-1] {
		issuer = p.sub(issuer, fmt.Sprint("intermediate ", i), changes...)
	}
	return issuer.Issue(p.t, "leaf", links[len(links)-1]...)
}

func (p *paths) add(name string, leaf *h.Certificate, asClient, asServer bool) {
	p.all = append(p.all, path{name, leaf, asClient, asServer})
}

func (p *paths) accept(name string, links ...with) { p.add(name, p.issue(links...), true, true) }
func (p *paths) reject(name string, links ...with) { p.add(name, p.issue(links...), false, false) }

// issuer tries the same change on a root, on an intermediate, and on a root above an intermediate.
func (p *paths) issuer(name string, change h.Change, leaf with, asClient, asServer bool) {
	p.add(name+", root", p.issue(with{change}, leaf), asClient, asServer)
	p.add(name+", intermediate", p.issue(nil, with{change}, leaf), asClient, asServer)
	p.add(name+", root above an intermediate", p.issue(with{change}, nil, leaf), asClient, asServer)
}

func (p *paths) issuers() {
	for name, change := range map[string]h.Change{
		"expired":                     expired,
		"not valid yet":               early,
		"no CA":                       func(c *h.Certificate) { c.IsCA = false },
		"no basic constraints":        func(c *h.Certificate) { c.BasicConstraintsValid = false },
		"no keyCertSign":              func(c *h.Certificate) { c.KeyUsage = x509.KeyUsageCRLSign },
		"unknown critical extension":  critical,
		"critical issuer names":       extension(issuerNamesID, true, "\x30\x03\x82\x01a"),
		"critical constraint of OIDs": constraint(permit, ofID, "\x2a\x03"),
		"for code signing":            purposes(x509.ExtKeyUsageCodeSigning),
	} {
		p.issuer(name, change, nil, false, false)
	}
	rsaKey := h.Must(rsa.GenerateKey(rand.Reader, 2048))
	withRSA := func(c *h.Certificate) { c.Key = rsaKey }
	for name, change := range map[string]h.Change{
		"no key usage":      func(c *h.Certificate) { c.KeyUsage = 0 },
		"any purpose":       purposes(x509.ExtKeyUsageAny),
		"critical policies": policies(policyA),
		"RSA":               withRSA,
		"Ed25519":           func(c *h.Certificate) { _, c.Key, _ = ed25519.GenerateKey(rand.Reader) },
	} {
		p.issuer(name, change, nil, true, true)
	}
	p.issuer("for clients", purposes(x509.ExtKeyUsageClientAuth), nil, true, false)
	p.issuer("for servers", purposes(x509.ExtKeyUsageServerAuth), nil, false, true)
	signed := func(by x509.SignatureAlgorithm) with {
		return with{func(c *h.Certificate) { c.SignatureAlgorithm = by }}
	}
	p.accept("RSA-PSS", with{withRSA}, signed(x509.SHA384WithRSAPSS))
	p.reject("SHA-1", with{withRSA}, signed(x509.SHA1WithRSA))
}

func (p *paths) shapes() {
	p.accept("pathlen 0 and no intermediate", with{pathLength(0)}, nil)
	p.accept("pathlen 0 above a leaf marked as a CA", with{pathLength(0)}, with{h.AsAuthority})
	p.reject("pathlen 0 above an intermediate", with{pathLength(0)}, nil, nil)
	p.accept("pathlen 1 above one", with{pathLength(1)}, with{pathLength(0)}, nil)
	p.reject("pathlen 1 above two", with{pathLength(1)}, with{pathLength(5)}, nil, nil)
	p.reject("pathlen 0 of an intermediate", nil, with{pathLength(0)}, nil, nil)
	p.accept("eight intermediates", make([]with, 10)...)
	p.accept("a version 1 root", with{h.AsVersion1}, nil, nil)
	p.reject("a version 1 intermediate", nil, with{h.AsVersion1}, nil)
	// It names no host, so it cannot be a server's.
	p.add("a version 1 leaf", p.issue(nil, nil, with{h.AsVersion1}), true, false)
	p.reject("a version 1 leaf below pathlen 0", with{pathLength(0)}, nil, with{h.AsVersion1})
	p.accept("a leaf marked as a CA", nil, nil, with{h.AsAuthority})
	p.accept("a leaf for any purpose", nil, nil, with{purposes(x509.ExtKeyUsageAny)})

	root := p.root()
	upper := p.sub(root, "upper")
	lower := p.sub(upper, "lower")
	sameKey := func(c *h.Certificate) { c.Key = lower.Key }
	leaf, stranger := lower.Issue(p.t, "leaf"), h.NewAuthority(p.t, "stranger")
	p.add("out of order, with extras", leaf.Sending(root, stranger, upper, lower, lower), true, true)
	p.add("a missing intermediate", leaf.Sending(lower), false, false)
	p.add("an intermediate with another key", leaf.Sending(p.sub(root, "lower")), false, false)
	p.add("renewed after expiry", leaf.Sending(p.sub(root, "lower", sameKey, expired), lower, upper), true, true)
	p.add("cross-signed by a stranger", leaf.Sending(p.sub(stranger, "lower", sameKey), stranger, lower, upper), true, true)
	bound := p.root(constraint(permit, ofDNS, "test"))
	p.add("cross-signed under a constraint", leaf.Sending(p.sub(bound, "lower", sameKey), lower, upper), true, true)
	p.add("a loop", leaf.Sending(lower, p.sub(lower, "upper", func(c *h.Certificate) { c.Key = upper.Key })), false, false)

	trusted := p.sub(stranger, "trusted intermediate", pathLength(0))
	p.roots = append(p.roots, trusted.Raw)
	p.add("an intermediate in the bundle", trusted.Issue(p.t, "leaf"), true, true)
	p.add("a sub-CA of it", p.sub(trusted, "sub").Issue(p.t, "leaf"), false, false)
}

func (p *paths) names() {
	loopback, private := "\x7f\x00\x00\x00\xff\x00\x00\x00", "\x0a\x00\x00\x00\xff\x00\x00\x00"
	for _, c := range []struct {
		list, kind int
		base       string
		name       h.Change
		accepted   bool
	}{
		{permit, ofDNS, "a.test", dnsNames("a.test", "x.A.test", "*.a.test"), true},
		{permit, ofDNS, "a.test", dnsNames("a.test", "xa.test"), false},
		{permit, ofDNS, ".a.test", dnsNames("a.test"), false},
		{permit, ofDNS, "a.test", dnsNames(), true},
		{permit, ofDNS, "x.a.test", dnsNames("*.a.test"), false},
		{exclude, ofDNS, "a.test", dnsNames("xa.test"), true},
		{exclude, ofDNS, "a.test", dnsNames("x.A.test"), false},
		{exclude, ofDNS, "x.a.test", dnsNames("*.a.test"), false},
		{exclude, ofDNS, "a.test", dnsNames("a.test."), false},
		{exclude, ofDNS, "", dnsNames("a.test"), false},
		{permit, ofIP, loopback, dnsNames(), true},
		{permit, ofIP, private, dnsNames(), false},
		{permit, ofIP, strings.Repeat("\x00", 32), dnsNames(), false},
		{exclude, ofIP, loopback, dnsNames(), false},
		{exclude, ofIP, private, dnsNames(), true},
		{permit, ofURI, "a.test", uri("spiffe://a.test/ns/etcd"), true},
		{permit, ofURI, ".a.test", uri("https://user@x.a.test:443/"), true},
		{permit, ofURI, "a.test", uri("spiffe://b.test/a.test"), false},
		{permit, ofURI, "a.test", uri("spiffe://a.test@b.test/"), false},
		{exclude, ofURI, "a.test", uri("spiffe://a.test/ns/etcd"), false},
		{exclude, ofURI, "a.test", uri("urn:uuid:1"), false},
		{exclude, ofURI, "a.test", uri("https://10.0.0.1/"), false},
		{permit, ofEmail, "a.test", email("x@a.test"), true},
		{permit, ofEmail, "x@a.test", email("x@A.test"), true},
		{permit, ofEmail, "x@a.test", email("y@a.test"), false},
		{exclude, ofEmail, "x@a.test", email(`"x"@a.test`), false},
	} {
		name := fmt.Sprintf("name constraint %d: %s %q", len(p.all), []string{"permit", "exclude"}[c.list], c.base)
		p.add(name+", root", p.issue(with{constraint(c.list, c.kind, c.base)}, nil, with{c.name}), c.accepted, c.accepted)
		p.add(name+", intermediate", p.issue(nil, with{constraint(c.list, c.kind, c.base)}, with{c.name}), c.accepted, c.accepted)
	}
	inTest := constraint(permit, ofDNS, "test")
	p.reject("a constraint binds an intermediate's names", with{inTest}, with{dnsNames("other")}, with{dnsNames("a.test")})
	p.accept("a constraint does not bind its own names", nil, with{inTest, dnsNames("other")}, with{dnsNames("a.test")})
	p.reject("an intermediate cannot widen", with{inTest}, with{constraint(permit, ofDNS, "localhost")}, nil)
	p.accept("an unknown kind that is not critical", with{extension(nameConstraintsID, false, "\x30\x08\xa0\x06\x30\x04\x88\x02\x2a\x03")}, nil)
}

func (p *paths) policies() {
	a, b, all, now := policies(policyA), policies(policyB), policies(anyPolicy), requirePolicy(0)
	noMapping := extension(policyConstraintsID, true, "\x30\x06\x80\x01\x00\x81\x01\x00")
	noAny := extension(inhibitAnyPolicyID, true, "\x02\x01\x00")
	p.accept("different policies, none required", nil, with{a}, with{b})
	p.accept("the required policy", nil, with{a, now}, with{a})
	p.reject("another policy", nil, with{a, now}, with{b})
	p.reject("no policy", nil, with{a, now}, nil)
	p.reject("a gap in the policies", nil, with{a, now}, nil, with{a})
	p.accept("the root's requirement is ignored", with{a, now}, nil)
	p.reject("the leaf's own requirement", nil, with{now})
	p.reject("required after one", nil, with{a, requirePolicy(1)}, nil)
	p.accept("required after two", nil, with{a, requirePolicy(2)}, nil)
	p.reject("required after two, and two follow", nil, with{a, requirePolicy(2)}, nil, nil)
	p.accept("anyPolicy above", nil, with{all, now}, with{b})
	p.accept("anyPolicy below", nil, with{a, now}, with{all})
	p.reject("anyPolicy does not widen", nil, with{a, now}, with{all}, with{b})
	p.reject("anyPolicy inhibited", nil, with{a, now, noAny}, with{all})
	p.accept("a mapped policy", nil, with{a, now, maps(policyA, policyB)}, with{b})
	p.reject("a policy that was mapped away", nil, with{a, now, maps(policyA, policyB)}, with{a})
	p.reject("mapping inhibited", nil, with{a, noMapping}, with{a, maps(policyA, policyB)}, with{b})
	p.accept("mapping inhibited only below", nil, with{a, noMapping, maps(policyA, policyB)}, with{b})
	p.reject("anyPolicy mapped", nil, with{all, maps(anyPolicy, policyB)}, with{b})
}

// firstHandshake reports how the first handshake on a listener ends.
func firstHandshake(t *testing.T, listener net.Listener, config *tls.Config) <-chan error {
	ended := make(chan error, 1)
	t.Cleanup(func() { listener.Close() })
	go func() {
		conn, err := listener.Accept()
		if err == nil {
			secure := tls.Server(conn, config)
			err = secure.Handshake()
			(&http.Response{StatusCode: http.StatusNotFound, ProtoMajor: 1}).Write(secure)
			secure.Close()
		}
		ended <- err
	}()
	return ended
}

// verdict waits for the end of a handshake.
func verdict(t *testing.T, ended <-chan error) error {
	t.Helper()
	select {
	case err := <-ended:
		return err
	case <-time.After(h.Patience):
		t.Fatal("the member did not dial")
		return nil
	}
}

// join starts a member that asks each of these peers for the member list.
func join(t *testing.T, bin string, own *h.Certificate, peers []string, flags ...string) {
	self := "https://" + freeAddr()
	cluster := "--initial-cluster=m0=" + self
	for i, url := range peers {
		cluster += fmt.Sprintf(",peer%d=%s", i, url)
	}
	launch(t, bin, own, slices.Concat(flags, []string{cluster, "--initial-cluster-state=existing", "--initial-advertise-peer-urls=" + self})...)
}

func TestCertificatePaths_T02_T08(t *testing.T) {
	p := &paths{t: t}
	p.issuers()
	p.shapes()
	p.names()
	p.policies()
	own := p.issue(nil, nil)
	bundle := h.File(t, h.PEM("CERTIFICATE", p.roots...))
	trust := []string{"--trusted-ca-file=" + bundle, "--peer-trusted-ca-file=" + bundle}
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, own, trust...)
		for _, c := range p.all {
			admits(t, s, c.name, showing(c.leaf), c.asClient, c.asClient)
		}
		var peers []string
		var ended []<-chan error
		for _, c := range p.all {
			listener := h.Must(net.Listen("tcp", "127.0.0.1:0"))
			peers = append(peers, "https://"+listener.Addr().String())
			ended = append(ended, firstHandshake(t, listener, c.leaf.Server()))
		}
		join(t, bin, own, peers, trust...)
		for i, c := range p.all {
			if err := verdict(t, ended[i]); (err == nil) != c.asServer {
				t.Errorf("%s, as a server: want %v, got error %v", c.name, c.asServer, err)
			}
		}
	})
}

// Go reads a key usage without any bit as no key usage.
func TestAnEmptyKeyUsageLacksKeyCertSign_T02(t *testing.T) {
	p := &paths{t: t}
	own := p.issue(nil, nil)
	leaf := p.sub(own.Root, "sub", extension(keyUsageID, true, "\x03\x01\x00")).Issue(t, "leaf")
	s := start(t, rusd(t), own)
	admits(t, s, "empty", leaf.Client(), false, false)
	logged(t, s, "its key usage lacks keyCertSign")
}
