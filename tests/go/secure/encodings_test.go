package secure

import (
	"testing"

	h "rusd/tests/harness"
)

// A lax parser reads an allowed name in each of these certificates. Go reads none.
func TestAnOddlyEncodedNameIsNotAllowed_T04(t *testing.T) {
	ca := h.NewAuthority(t, "ca")
	own := ca.Issue(t, "root", dnsNames("a.test"))
	root, alice := "\x31\x0d\x30\x0b\x06\x03\x55\x04\x03\x0c\x04root", "\x31\x0e\x30\x0c\x06\x03\x55\x04\x03\x0c\x05alice"
	emptyRDN := ca.Issue(t, "", func(c *h.Certificate) { c.RawSubject = []byte("\x30\x21" + root + "\x31\x00" + alice) })
	constructedSAN := ca.Issue(t, "c", extension(17, false, "\x30\x08\xa2\x06a.test"))
	both(t, func(t *testing.T, bin string) {
		s := start(t, bin, own, "--peer-cert-allowed-cn=root", "--client-cert-allowed-hostname=a.test")
		admits(t, s, "sound", showing(own), true, true)
		admits(t, s, "an empty RDN", showing(emptyRDN), false, false)
		admits(t, s, "a constructed SAN", showing(constructedSAN), false, false)
	})
}
