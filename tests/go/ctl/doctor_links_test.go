package ctl

import (
	"fmt"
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
	env := []string{"ETCDCTL_ENDPOINTS=" + m[0].ClientURL}
	h.Check(t, h.Until(h.Patience, func() error {
		return doctor(env, 0, "m1 rusd healthy true, m2 rusd healthy true, m3 rusd healthy true")
	}))
	h.Check(t, cluster.Lead(m[0]))
	firewall.Close()
	h.Check(t, h.Until(h.Patience, func() error {
		leader, err := cluster.Leader()
		if err != nil {
			return err
		}
		// Another leader's restart could leave m3 as the leader, which nobody can dial.
		members := fmt.Sprintf("m1 rusd healthy %t, m2 rusd healthy %t, m3 rusd healthy true", leader != m[0], leader != m[1])
		return doctor(env, 0, members, "warning network: m1, m2 cannot dial m3")
	}))
	m[2].Kill()
	h.Check(t, m[2].Restart())
	h.Check(t, m[2].CatchUp(m[0]))
}
