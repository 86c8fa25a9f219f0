package ctl

import (
	"io"
	"net"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// forwardUntilClosed relays connections. Those that are established outlast the listener, as with a stateful firewall.
func forwardUntilClosed(listener net.Listener, to string) {
	for {
		caller, err := listener.Accept()
		if err != nil {
			return
		}
		member, err := net.Dial("tcp", to)
		if err != nil {
			caller.Close()
			continue
		}
		go func() { io.Copy(member, caller); member.Close() }()
		go func() { io.Copy(caller, member); caller.Close() }()
	}
}

func TestDoctorWarnsOfANewFirewallAndAllowsARestartThatWorks(t *testing.T) {
	needRusdctl(t)
	firewall := h.Need(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer firewall.Close()
	url := "http://" + firewall.Addr().String()
	cluster := &h.Cluster{}
	defer cluster.Close()
	for _, flags := range [][]string{nil, nil, {"--initial-advertise-peer-urls=" + url}} {
		h.Need(cluster.Reserve(h.Options{Bin: h.SubjectBin(), Flags: flags}))(t)
	}
	m := cluster.Members
	go forwardUntilClosed(firewall, strings.TrimPrefix(m[2].PeerURL, "http://"))
	h.Check(t, cluster.Found([]string{"m1=" + m[0].PeerURL, "m2=" + m[1].PeerURL, "m3=" + url}))
	await := func(findings ...string) {
		members := "m1 rusd healthy true, m2 rusd healthy true, m3 rusd healthy true"
		h.Check(t, h.Until(h.Patience, func() error {
			return doctor([]string{"ETCDCTL_ENDPOINTS=" + m[0].ClientURL}, 0, members, findings...)
		}))
	}
	await()
	firewall.Close()
	await("warning network: m1, m2 cannot dial m3")
	m[2].Kill()
	h.Check(t, m[2].Restart())
	h.Check(t, m[2].CatchUp(m[0]))
}
