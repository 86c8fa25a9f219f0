package namespace

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	h "rusd/tests/harness"
)

// Network is hosts, each a network namespace with a cable to the switch of the
// clients, where host n is 10.0.0.n, and one to that of the peers (10.0.1.n).
type Network struct{ t *testing.T }

// NewNetwork sets up the switches, in a test that has syscall.CLONE_NEWNET.
func NewNetwork(t *testing.T) Network {
	// Where the names of the namespaces are kept.
	h.Check(t, syscall.Mount("tmpfs", "/run", "tmpfs", 0, ""))
	IP(t, "link set lo up")
	for network, name := range switches {
		// Left to itself, a bridge changes its address as cables are added.
		IP(t, "link add %s address 02:00:00:00:00:01 up type bridge", name)
		IP(t, "address add 10.0.%d.254/24 dev %s", network, name)
	}
	return Network{t}
}

var switches = []string{"clients", "peers"}

// AddHost creates a host, and returns the path of its network namespace.
func (n Network) AddHost(host int) string {
	t := n.t
	IP(t, "netns add m%d", host)
	IP(t, "-n m%d link set lo up", host)
	for network, name := range switches {
		IP(t, "link add %s-m%d up master %[1]s type veth peer name %[1]s netns m%[2]d", name, host)
		IP(t, "-n m%d address add 10.0.%d.%[1]d/24 dev %[3]s", host, network, name)
		IP(t, "-n m%d link set %s up", host, name)
	}
	return fmt.Sprint("/run/netns/m", host)
}

// Reserve makes room in a cluster for a member on a host of its own.
func (n Network) Reserve(c *h.Cluster, kind h.Options) *h.Member {
	t, host := n.t, len(c.Members)+1
	script := fmt.Sprintf("#!/bin/sh\nexec nsenter --net=%s '%s' \"$@\"\n", n.AddHost(host), kind.Bin)
	kind.Bin = filepath.Join(t.TempDir(), filepath.Base(kind.Bin))
	h.Check(t, os.WriteFile(kind.Bin, []byte(script), 0o755))
	return h.Need(c.ReserveAt(kind, fmt.Sprintf("10.0.0.%d:2379", host), fmt.Sprintf("10.0.1.%d:2380", host)))(t)
}

// Unplug pulls a member's cable to its peers. Clients still reach it.
func (n Network) Unplug(m *h.Member) { IP(n.t, "link set peers-%s nomaster", m.Name) }

// Plug puts it back.
func (n Network) Plug(m *h.Member) { IP(n.t, "link set peers-%s master peers", m.Name) }

// IP runs the command of that name.
func IP(t *testing.T, format string, args ...any) {
	t.Helper()
	words := strings.Fields(fmt.Sprintf(format, args...))
	if out, err := exec.Command("ip", words...).CombinedOutput(); err != nil {
		t.Fatalf("ip %v: %v\n%s", words, err, out)
	}
}
