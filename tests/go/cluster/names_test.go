package cluster

import (
	"net"
	"net/url"
	"os/exec"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// names is a DNS server that knows where services are, and that every host is
// this one.
type names struct {
	sync.Mutex
	services map[string][]dnsmessage.SRVResource
	// hosts has the addresses of the exceptions. Without any, a host does not exist.
	hosts map[string][][4]byte
}

// serveNames makes the loopback interface work and serves there, in a network
// namespace in which nothing does yet.
func serveNames(t *testing.T) *names {
	t.Helper()
	if output, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	resolveHere(t)
	conn, err := net.ListenPacket("udp", "127.0.0.1:53")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	n := &names{services: map[string][]dnsmessage.SRVResource{}, hosts: map[string][][4]byte{}}
	go func() {
		buffer := make([]byte, 4096)
		for {
			size, from, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			if answer, err := n.answer(buffer[:size]); err == nil {
				conn.WriteTo(answer, from)
			}
		}
	}()
	return n
}

// place gives a host its addresses.
func (n *names) place(host string, addresses ...[4]byte) {
	n.Lock()
	defer n.Unlock()
	n.hosts[host] = addresses
}

// add has one more host provide a service, at the port of a URL.
func (n *names) add(service, host, at string) {
	n.Lock()
	defer n.Unlock()
	parsed, err := url.Parse(at)
	if err != nil {
		panic(err)
	}
	port, err := strconv.ParseUint(parsed.Port(), 10, 16)
	if err != nil {
		panic(err)
	}
	n.services[service] = append(n.services[service], dnsmessage.SRVResource{
		Target: dnsmessage.MustNewName(host),
		Port:   uint16(port),
	})
}

func (n *names) answer(query []byte) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil {
		return nil, err
	}
	asked := m.Questions[0]
	m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
	head := dnsmessage.ResourceHeader{Name: asked.Name, Type: asked.Type, Class: asked.Class, TTL: 1}
	n.Lock()
	defer n.Unlock()
	services := n.services[asked.Name.String()]
	addresses, isException := n.hosts[asked.Name.String()]
	switch {
	case isException && addresses == nil:
		m.RCode = dnsmessage.RCodeNameError
	case isException && asked.Type == dnsmessage.TypeA:
		for _, address := range addresses {
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: head, Body: &dnsmessage.AResource{A: address}})
		}
	case asked.Type == dnsmessage.TypeA:
		m.Answers = []dnsmessage.Resource{{Header: head, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}}}
	case asked.Type == dnsmessage.TypeSRV && services == nil:
		m.RCode = dnsmessage.RCodeNameError
	case asked.Type == dnsmessage.TypeSRV:
		for i := range services {
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: head, Body: &services[i]})
		}
	}
	return m.Pack()
}
