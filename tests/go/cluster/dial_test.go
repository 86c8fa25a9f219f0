package cluster

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

func awaitLog(t *testing.T, s *harness.Server, text string) {
	t.Helper()
	harness.Check(t, harness.Until(harness.Patience, func() error {
		if log := s.LogTail(100); !strings.Contains(log, text) {
			return fmt.Errorf("no %q in:\n%s", text, log)
		}
		return nil
	}))
}

// The member's own name resolves late, the first address of its peer drops all
// packets, and SetMemberLocalAddr is on.
func TestDialingWithLateNamesAndDeadAddresses_F06_F09(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		names := serveNames(t)
		for _, command := range []string{
			"link add void type veth peer name void2", "link set void arp off up", "link set void2 up",
			"addr add 192.0.2.1/24 dev void", "addr add 198.51.100.1/32 dev lo", "addr add 198.51.100.2/32 dev lo",
		} {
			if output, err := exec.Command("ip", strings.Fields(command)...).CombinedOutput(); err != nil {
				t.Fatalf("ip %s: %v: %s", command, err, output)
			}
		}
		peer := harness.Need(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(198, 51, 100, 2), Port: 2380}))(t)
		defer peer.Close()
		names.place("own.test.")
		names.place("peer.test.", [4]byte{192, 0, 2, 2}, [4]byte{198, 51, 100, 2})
		options := rusd()
		options.Flags = append(options.Flags, "--feature-gates=SetMemberLocalAddr=true",
			"--initial-advertise-peer-urls=http://198.51.100.1:2380",
			"--initial-cluster=m0=http://own.test:2380,m1=http://peer.test:2380")
		s := harness.Need(harness.Launch(options))(t)
		defer s.Close()
		awaitLog(t, s, "failed to resolve URL Host")
		names.place("own.test.", [4]byte{198, 51, 100, 1})
		harness.Check(t, peer.SetDeadline(time.Now().Add(harness.Patience)))
		connection := harness.Need(peer.Accept())(t)
		defer connection.Close()
		if from := connection.RemoteAddr().String(); !strings.HasPrefix(from, "198.51.100.1:") {
			t.Errorf("the member dials from %s", from)
		}
	})
}
