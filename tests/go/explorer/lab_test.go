package explorer

import (
	"crypto/ecdh"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// lab has what all runs of one seed share: hosts, preloaded libraries and keys.
type lab struct {
	name    string
	network namespace.Network
	// hosts are the paths of the network namespaces: three for the members, and one for their clones.
	hosts   []string
	preload string
	// certificate is root's, and valid for every host.
	certificate         *h.Certificate
	identity, recipient string
	// help lets a run use a flag only if the build under test has it.
	help string
}

const stagingHost = 4

func newLab(t *testing.T, name string) *lab {
	l := &lab{name: name, network: namespace.NewNetwork(t)}
	// Certificates must outlast the steps of the clock.
	lasting := func(c *h.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().AddDate(-5, 0, 0), time.Now().AddDate(5, 0, 0)
	}
	var addresses []net.IP
	for host := 1; host <= stagingHost; host++ {
		l.hosts = append(l.hosts, l.network.AddHost(host))
		addresses = append(addresses, net.IPv4(10, 0, 0, byte(host)), net.IPv4(10, 0, 1, byte(host)))
	}
	namespace.IP(t, "link set peers-m%d nomaster", stagingHost)
	for host := 1; host < stagingHost; host++ {
		namespace.IP(t, "-n m%d address add 10.0.1.%d/32 dev lo", stagingHost, host)
	}
	l.certificate = h.SelfSigned(t, "ca", h.AsAuthority, lasting).Issue(t, "root", lasting, func(c *h.Certificate) {
		c.IPAddresses = append(c.IPAddresses, addresses...)
	})
	l.preload = compile(t, "tests/support/failing_disk.c") + ":" + compile(t, "tests/go/explorer/testdata/clock.c")
	key := h.Must(ecdh.X25519().GenerateKey(rand.Reader))
	l.identity = h.File(t, []byte(strings.ToUpper(bech32("age-secret-key-", key.Bytes()))+"\n"))
	l.recipient = bech32("age", key.PublicKey().Bytes())
	l.help = string(h.Need(exec.Command(h.SubjectBin(), "--help").CombinedOutput())(t))
	return l
}

func compile(t *testing.T, source string) string {
	library := filepath.Join(t.TempDir(), "preload.so")
	if output, err := exec.Command("cc", "-shared", "-fPIC", "-o", library, filepath.Join(h.Root(), source), "-ldl").CombinedOutput(); err != nil {
		t.Fatalf("cannot compile %s: %v\n%s", source, err, output)
	}
	return library
}

// listenOn listens in the network namespace of a host.
func listenOn(host, address string) (listener net.Listener, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		// The thread stays locked, so it ends with this goroutine.
		runtime.LockOSThread()
		file := h.Must(os.Open(host))
		defer file.Close()
		if err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err == nil {
			listener, err = net.Listen("tcp4", address)
		}
	}()
	<-done
	return listener, err
}

// bech32 is the encoding of age's keys (BIP 173).
func bech32(prefix string, key []byte) string {
	var high, low, groups []byte
	for _, c := range []byte(prefix) {
		high, low = append(high, c>>5), append(low, c&31)
	}
	for bit := 0; bit < 8*len(key); bit += 5 {
		pair := append(key[bit/8:len(key):len(key)], 0)
		groups = append(groups, byte((uint(pair[0])<<8|uint(pair[1]))>>(11-bit%8)&31))
	}
	sum := uint32(1)
	for _, group := range fmt.Appendf(nil, "%s\x00%s%s\x00\x00\x00\x00\x00\x00", high, low, groups) {
		top := sum >> 25
		sum = sum&0x1ffffff<<5 ^ uint32(group)
		for i, generator := range []uint32{0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3} {
			sum ^= top >> i & 1 * generator
		}
	}
	for shift := 25; shift >= 0; shift -= 5 {
		groups = append(groups, byte((sum^1)>>shift&31))
	}
	for i, group := range groups {
		groups[i] = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"[group]
	}
	return prefix + "1" + string(groups)
}
