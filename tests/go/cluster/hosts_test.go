package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

func ip(t *testing.T, format string, args ...any) {
	t.Helper()
	words := strings.Fields(fmt.Sprintf(format, args...))
	if out, err := exec.Command("ip", words...).CombinedOutput(); err != nil {
		t.Fatalf("ip %v: %v\n%s", words, err, out)
	}
}

// onHosts founds a cluster whose members each have a network namespace, with a
// cable to the switch of the clients and one to that of the peers.
func onHosts(t *testing.T) *harness.Cluster {
	// Where the names of the namespaces are kept.
	if err := syscall.Mount("tmpfs", "/run", "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	ip(t, "link set lo up")
	switches := []string{"clients", "peers"}
	for _, name := range switches {
		ip(t, "link add %s up type bridge", name)
	}
	ip(t, "address add 10.0.0.100/24 dev clients")
	c := &harness.Cluster{Flags: quick}
	t.Cleanup(c.Close)
	var founders []string
	for n := 1; n <= 3; n++ {
		ip(t, "netns add m%d", n)
		for network, name := range switches {
			ip(t, "link add %s-m%d up master %[1]s type veth peer name %[1]s netns m%[2]d", name, n)
			ip(t, "-n m%d address add 10.0.%d.%[1]d/24 dev %[3]s", n, network, name)
			ip(t, "-n m%d link set %s up", n, name)
		}
		bin := filepath.Join(t.TempDir(), "member")
		script := fmt.Sprintf("#!/bin/sh\nexec nsenter --net=/run/netns/m%d '%s' \"$@\"\n", n, harness.SubjectBin())
		if err := os.WriteFile(bin, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		m, err := c.ReserveAt(harness.Options{Bin: bin}, fmt.Sprintf("10.0.0.%d:2379", n), fmt.Sprintf("10.0.1.%d:2380", n))
		if err != nil {
			t.Fatal(err)
		}
		founders = append(founders, m.Name+"="+m.PeerURL)
	}
	if err := c.Found(founders); err != nil {
		t.Fatal(err)
	}
	return c
}

// A relay ends or holds connections. Here packets vanish, and the kernels on
// both sides go on believing in theirs.
func TestO08KVR06TheLeadersCableIsPulled(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		c := onHosts(t)
		key := []byte("k")
		put := func(m *harness.Member, value string) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_, err := pb.NewKVClient(m.Conn).Put(ctx, &pb.PutRequest{Key: key, Value: []byte(value)})
			return err
		}
		// An answer, if there is one, has to be this.
		reads := func(m *harness.Member, value string, patience time.Duration) error {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			found, err := pb.NewKVClient(m.Conn).Range(ctx, &pb.RangeRequest{Key: key})
			if err == nil && (len(found.Kvs) != 1 || string(found.Kvs[0].Value) != value) {
				t.Fatalf("%s reads %v after %q was written", m.Name, found.Kvs, value)
			}
			return err
		}
		// For less time than a stream may be silent, and for more.
		for _, cutFor := range []time.Duration{time.Second, 6 * time.Second} {
			value := cutFor.String()
			leader, err := c.Leader()
			if err != nil {
				t.Fatal(err)
			}
			ip(t, "link set peers-%s nomaster", leader.Name)
			if put(leader, value) == nil {
				t.Fatal("a leader that is alone acknowledges a write")
			}
			other := c.Members[(slices.Index(c.Members, leader)+1)%3]
			if err := harness.Until(harness.Patience, func() error { return put(other, value) }); err != nil {
				t.Fatal("the majority does not write: ", err)
			}
			if reads(leader, value, cutFor) == nil {
				t.Fatal("a member that is alone answers a linearizable read")
			}
			ip(t, "link set peers-%s master peers", leader.Name)
			for _, m := range c.Members {
				if err := harness.Until(harness.Patience, func() error { return reads(m, value, time.Second) }); err != nil {
					t.Fatalf("%s does not come back: %v\n%s", m.Name, err, m.LogTail(20))
				}
			}
		}
	})
}
