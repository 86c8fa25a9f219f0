package cluster

import (
	"bufio"
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// forwardAllButMessageStreams relays every other connection to a peer port.
func forwardAllButMessageStreams(listener net.Listener, to string) {
	for {
		caller, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer caller.Close()
			request := bufio.NewReader(caller)
			line, _ := request.ReadString('\n')
			if strings.Contains(line, "/raft/stream/message/") {
				return
			}
			member, err := net.Dial("tcp", to)
			if err != nil {
				return
			}
			go func() { io.Copy(member, io.MultiReader(strings.NewReader(line), request)); member.Close() }()
			io.Copy(caller, member)
		}()
	}
}

func TestAMemberIsHeardWhileOnlyItsStreamOfAppendsIsOpen(t *testing.T) {
	proxy := h.Need(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer proxy.Close()
	url, c := "http://"+proxy.Addr().String(), &h.Cluster{}
	defer c.Close()
	first := h.Need(c.Reserve(h.Options{Bin: h.SubjectBin()}))(t)
	second := h.Need(c.Reserve(h.Options{Bin: h.SubjectBin(), Flags: []string{"--initial-advertise-peer-urls=" + url}}))(t)
	go forwardAllButMessageStreams(proxy, strings.TrimPrefix(second.PeerURL, "http://"))
	h.Check(t, c.Found([]string{"m1=" + first.PeerURL, "m2=" + url}))
	h.Check(t, c.Lead(first))
	ctx, cancel := context.WithTimeout(t.Context(), h.Patience)
	defer cancel()
	// Single messages are always accepted in a stream's first second.
	time.Sleep(1500 * time.Millisecond)
	h.Need(pb.NewKVClient(second.Conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}))(t)
}
