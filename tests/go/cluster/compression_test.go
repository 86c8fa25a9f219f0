package cluster

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(data []byte) (int, error) {
	c.Add(int64(len(data)))
	return len(data), nil
}

// countResponses relays connections to a peer port, and counts what the member sends on them.
func countResponses(listener net.Listener, to string, sent *byteCounter) {
	for caller, err := listener.Accept(); err == nil; caller, err = listener.Accept() {
		go func() {
			defer caller.Close()
			if member, err := net.Dial("tcp", to); err == nil {
				go func() { io.Copy(member, caller); member.Close() }()
				io.Copy(io.MultiWriter(sent, caller), member)
			}
		}()
	}
}

// Only the first member has the flag. It sends appends as the leader, and proposals as a follower.
func TestAMemberCompressesItsPrefixesForPeersThatOfferIt(t *testing.T) {
	if h.SelfCheck() {
		t.Skip("etcd does not compress")
	}
	for name, peer := range map[string]string{"rusd": h.SubjectBin(), "etcd": h.EtcdBin()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			relay := h.Need(net.Listen("tcp", "127.0.0.1:0"))(t)
			defer relay.Close()
			url, c := "http://"+relay.Addr().String(), &h.Cluster{Flags: stableLeader}
			defer c.Close()
			flags := []string{"--initial-advertise-peer-urls=" + url, "--peer-compress-prefixes=/pods/,"}
			sender := h.Need(c.Reserve(h.Options{Bin: h.SubjectBin(), Flags: flags}))(t)
			receiver := h.Need(c.Reserve(h.Options{Bin: peer}))(t)
			var sent byteCounter
			go countResponses(relay, strings.TrimPrefix(sender.PeerURL, "http://"), &sent)
			h.Check(t, c.Found([]string{"m1=" + url, "m2=" + receiver.PeerURL}))
			for _, leader := range c.Members {
				h.Check(t, c.Lead(leader))
				checkCompressed(t, sender, receiver, &sent, "/pods/", name == "rusd")
				checkCompressed(t, sender, receiver, &sent, "/secrets/", false)
			}
			for _, m := range c.Members {
				if shows := strings.Contains(m.Metrics(), "process_network_"); shows && name == "rusd" {
					t.Errorf("%s shows its compressed traffic", m.Name)
				}
			}
		})
	}
}

func checkCompressed(t *testing.T, sender, receiver *h.Member, sent *byteCounter, prefix string, isCompressed bool) {
	const puts, valueBytes = 20, 100_000
	value := make([]byte, valueBytes)
	rand.Read(value)
	metric := func() int64 {
		return int64(h.Need(h.ScrapeSum(sender.ClientURL+"/metrics", "etcd_network_peer_sent_bytes_total"))(t))
	}
	ctx, cancel := soon()
	defer cancel()
	put := func(n int) []byte {
		key := fmt.Append(nil, prefix, n)
		h.Need(pb.NewKVClient(sender.Conn).Put(ctx, &pb.PutRequest{Key: key, Value: value}))(t)
		return key
	}
	// Until the peer has dialled both streams, messages may go as requests.
	h.Check(t, h.Until(h.Patience, func() error {
		if strings.Count(sender.LogTail(1000), "established TCP streaming connection with remote peer") < 4 {
			return fmt.Errorf("a stream is missing:\n%s", sender.LogTail(20))
		}
		return nil
	}))
	onWire, counted := -sent.Load(), -metric()
	for n := range puts {
		found := h.Need(pb.NewKVClient(receiver.Conn).Range(ctx, &pb.RangeRequest{Key: put(n)}))(t)
		if len(found.Kvs) != 1 || !bytes.Equal(found.Kvs[0].Value, value) {
			t.Fatalf("put %d under %s has not arrived intact", n, prefix)
		}
	}
	onWire, counted = onWire+sent.Load(), counted+metric()
	if counted < puts*valueBytes || (onWire < puts*valueBytes/4) != isCompressed {
		t.Errorf("%s: %d bytes were sent, and the metric counts %d", prefix, onWire, counted)
	}
}
