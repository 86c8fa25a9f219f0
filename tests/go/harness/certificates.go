package harness

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// Scratch gives a new directory each time, as a test does.
type Scratch interface{ TempDir() string }

// Certificate is one with its key, in memory and in PEM files.
type Certificate struct {
	*x509.Certificate
	Key crypto.Signer
	// CertFile has the intermediate authorities behind the certificate.
	CertFile, KeyFile string
	// Root is the authority at the top, which may be this one.
	Root *Certificate

	chain      [][]byte
	isVersion1 bool
}

// Change alters a certificate, or its key, before it is signed.
type Change func(*Certificate)

// AsAuthority lets a certificate sign others.
func AsAuthority(c *Certificate) {
	c.IsCA = true
	c.KeyUsage |= x509.KeyUsageCertSign | x509.KeyUsageCRLSign
}

// AsVersion1 makes a certificate of X.509 version 1, which has no extensions.
// Its issuer must have a P-256 key.
func AsVersion1(c *Certificate) { c.isVersion1 = true }

// version1 signs a certificate again, without its version and its extensions.
func version1(der []byte, key crypto.Signer) []byte {
	var signed struct {
		Fields    []asn1.RawValue
		Algorithm asn1.RawValue
		Signature asn1.BitString
	}
	Must(asn1.Unmarshal(der, &signed))
	signed.Fields = signed.Fields[1:7]
	digest := sha256.Sum256(Must(asn1.Marshal(signed.Fields)))
	signature := Must(key.Sign(rand.Reader, digest[:], crypto.SHA256))
	signed.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	return Must(asn1.Marshal(signed))
}

// NewAuthority makes a root.
func NewAuthority(t Scratch, name string) *Certificate {
	return SelfSigned(t, name, AsAuthority, func(c *Certificate) {
		c.ExtKeyUsage, c.DNSNames, c.IPAddresses = nil, nil, nil
	})
}

// SelfSigned is Issue without an authority.
func SelfSigned(t Scratch, commonName string, changes ...Change) *Certificate {
	return (*Certificate)(nil).Issue(t, commonName, changes...)
}

// Issue makes a certificate for a server or a client on the loopback address.
func (c *Certificate) Issue(t Scratch, commonName string, changes ...Change) *Certificate {
	made := &Certificate{
		Key: Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)),
		Certificate: &x509.Certificate{
			Subject:               pkix.Name{CommonName: commonName, Organization: []string{"tests"}},
			NotBefore:             time.Now().Add(-time.Hour),
			NotAfter:              time.Now().Add(24 * time.Hour),
			KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment,
			ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
			BasicConstraintsValid: true,
			DNSNames:              []string{"localhost"},
			IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		},
	}
	for _, change := range changes {
		change(made)
	}
	if c == nil {
		c, made.Root = made, made
	}
	der := Must(x509.CreateCertificate(rand.Reader, made.Certificate, c.Certificate, made.Key.Public(), c.Key))
	if made.isVersion1 {
		der = version1(der, c.Key)
	}
	made.Certificate, made.Root, made.chain = Must(x509.ParseCertificate(der)), c.Root, [][]byte{der}
	if c != c.Root {
		made.chain = append(made.chain, c.chain...)
	}
	made.CertFile = File(t, PEM("CERTIFICATE", made.chain...))
	made.KeyFile = File(t, PEM("PRIVATE KEY", Must(x509.MarshalPKCS8PrivateKey(made.Key))))
	return made
}

// Sending is this certificate with other intermediates. Its files stay as they are.
func (c *Certificate) Sending(intermediates ...*Certificate) *Certificate {
	changed := *c
	changed.chain = slices.Clone(c.chain[:1])
	for _, intermediate := range intermediates {
		changed.chain = append(changed.chain, intermediate.Raw)
	}
	return &changed
}

// Server presents this certificate, and asks for none.
func (c *Certificate) Server() *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: c.chain, PrivateKey: c.Key}}}
}

// Revoke makes this authority's revocation list, in DER.
func (c *Certificate) Revoke(revoked ...*Certificate) []byte {
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: c.NotBefore, NextUpdate: c.NotAfter}
	for _, r := range revoked {
		entry := x509.RevocationListEntry{SerialNumber: r.SerialNumber, RevocationTime: c.NotBefore}
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, entry)
	}
	return Must(x509.CreateRevocationList(rand.Reader, list, c.Certificate, c.Key))
}

// Client trusts the root, and shows this certificate whatever the server asks
// for. Of no certificate it is nil: plain text.
func (c *Certificate) Client() *tls.Config {
	if c == nil {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(c.Root.Certificate)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &tls.Certificate{Certificate: c.chain, PrivateKey: c.Key}, nil
	}
	return config
}

// Flags are kubeadm's for mutual TLS on a port: the prefix is "" or "peer-".
func (c *Certificate) Flags(prefix string) []string {
	return []string{
		"--" + prefix + "cert-file=" + c.CertFile,
		"--" + prefix + "key-file=" + c.KeyFile,
		"--" + prefix + "trusted-ca-file=" + c.Root.CertFile,
		"--" + prefix + "client-cert-auth=true",
	}
}

// PEM encodes blocks of one kind.
func PEM(kind string, blocks ...[]byte) (text []byte) {
	for _, der := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	return text
}

// File writes a new file and returns its path.
func File(t Scratch, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	return Must(path, os.WriteFile(path, content, 0o600))
}

// Must is for what fails only if the test itself is wrong.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
