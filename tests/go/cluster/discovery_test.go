package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

// etcd and rusd are members that may be in one cluster.
func etcd() harness.Options { return harness.Options{Bin: harness.EtcdBin()} }
func rusd() harness.Options { return harness.Options{Bin: harness.SubjectBin()} }

// strangers founds a cluster of members that are not told of each other. Flags
// say who knows them, once their URLs are fixed.
func strangers(t *testing.T, kinds []harness.Options, flags func([]*harness.Member) []string) *harness.Cluster {
	t.Helper()
	c := &harness.Cluster{}
	t.Cleanup(c.Close)
	for _, kind := range kinds {
		if _, err := c.Reserve(kind); err != nil {
			t.Fatal(err)
		}
	}
	c.Flags = append(flags(c.Members), quick...)
	if err := c.Found(nil); err != nil {
		t.Fatal(err)
	}
	return c
}

// agreed checks that all members are in one cluster, and list the same members.
func agreed(t *testing.T, c *harness.Cluster) {
	t.Helper()
	err := harness.Until(harness.Patience, func() error {
		var first string
		for _, m := range c.Members {
			ctx, cancel := soon()
			defer cancel()
			list, err := pb.NewClusterClient(m.Conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
			if err != nil {
				return err
			}
			said := fmt.Sprintf("%x", list.Header.ClusterId)
			for _, member := range list.Members {
				said += fmt.Sprintf("\n%x %s %s %s", member.ID, member.Name, member.PeerURLs, member.ClientURLs)
			}
			if first == "" {
				first = said
			}
			if said != first || len(list.Members) != len(c.Members) || !strings.Contains(said, " "+m.Name+" ") {
				return fmt.Errorf("%s says %s\nand the first %s", m.Name, said, first)
			}
		}
		t.Log(first)
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// refused starts a member that cannot start, and looks for the reason.
func refused(t *testing.T, kind harness.Options, reason string, flags ...string) {
	t.Helper()
	kind.Flags = append(append([]string{"--initial-cluster="}, kind.Flags...), flags...)
	s, err := harness.Launch(kind)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	code, err := s.AwaitEnd(harness.Patience)
	if err != nil {
		t.Error(err)
	}
	if log := s.LogTail(100); code != 1 || !strings.Contains(log, reason) {
		t.Errorf("%s ended with %d, and not because of %q:\n%s", kind.Bin, code, reason, log)
	}
}

// TestDiscovery_O04 founds clusters of both kinds of members through discovery
// services of both kinds.
func TestDiscovery_O04(t *testing.T) {
	for _, c := range []struct {
		title    string
		service  harness.Options
		founders []harness.Options
		password bool
	}{
		{"rusd through etcd, which wants a password", etcd(), []harness.Options{rusd(), rusd(), rusd()}, true},
		{"both through etcd", etcd(), []harness.Options{etcd(), rusd(), etcd()}, false},
		{"both through rusd", rusd(), []harness.Options{rusd(), etcd(), rusd()}, false},
	} {
		t.Run(c.title, func(t *testing.T) {
			t.Parallel()
			service, err := harness.Start(c.service)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(service.Close)
			ask := []string{"--discovery-endpoints=" + service.Addr, "--discovery-token=tok/en"}
			if c.password {
				ask = append(ask, "--discovery-user=root", "--discovery-password=secret")
			}
			prepare(t, service, c.password)
			agreed(t, strangers(t, c.founders, func([]*harness.Member) []string { return ask }))
			for _, kind := range []harness.Options{etcd(), rusd()} {
				refused(t, kind, "discovery: cluster is full", ask...)
				refused(t, kind, "discovery: size key not found", append(ask, "--discovery-token=other")...)
				refused(t, kind, "discovery URL should not be set when joining existing initial cluster",
					append(ask, "--initial-cluster-state=existing")...)
				if c.password {
					refused(t, kind, "authentication failed, invalid user ID or password", append(ask, "--discovery-password=x")...)
				}
			}
		})
	}
}

// prepare writes down how large the cluster is to be, and gives the service a
// user.
func prepare(t *testing.T, service *harness.Server, password bool) {
	t.Helper()
	conn, err := harness.DialTLS(service.Addr, service.TLS())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := soon()
	defer cancel()
	_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("/_etcd/registry/tok/en/_config/size"), Value: []byte("3")})
	if err == nil && password {
		auth := pb.NewAuthClient(conn)
		_, err = auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "secret"})
		if err == nil {
			_, err = auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		}
		if err == nil {
			_, err = auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestDiscovery_O03 founds clusters whose members are named by the DNS alone.
func TestDiscovery_O03(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		names := serveNames(t)
		for i, kinds := range [][]harness.Options{{rusd(), rusd(), rusd()}, {etcd(), rusd(), etcd()}} {
			domain := fmt.Sprintf("c%d.test.", i)
			agreed(t, strangers(t, kinds, func(members []*harness.Member) []string {
				for _, m := range members {
					names.add("_etcd-server-mine._tcp."+domain, m.Name+"."+domain, m.PeerURL)
				}
				return []string{"--discovery-srv=" + strings.TrimSuffix(domain, "."), "--discovery-srv-name=mine"}
			}))
		}
		for _, kind := range []harness.Options{etcd(), rusd()} {
			refused(t, kind, "cannot find local etcd member", "--discovery-srv=c0.test", "--discovery-srv-name=mine")
		}
		// Records that do not exist yet are retried.
		late := rusd()
		late.Flags = append(late.Flags, "--initial-cluster=", "--discovery-srv=late.test")
		s := harness.Need(harness.Launch(late))(t)
		defer s.Close()
		for _, service := range []string{"_etcd-server-ssl", "_etcd-server"} {
			reason := "error querying DNS SRV records for " + service + " lookup " + service + "._tcp.late.test"
			refused(t, etcd(), reason, "--discovery-srv=late.test")
			awaitLog(t, s, reason)
		}
		names.add("_etcd-server._tcp.late.test.", "m.late.test.", s.PeerURL)
		harness.Check(t, s.WaitReady(harness.Patience))
	})
}

// TestAJoinerThatRestartsBeforeItsFirstEntryFindsItsPeersInTheDNS has no --initial-cluster to verify callers with.
func TestAJoinerThatRestartsBeforeItsFirstEntryFindsItsPeersInTheDNS(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		names := serveNames(t)
		list := func(m *harness.Member) { names.add("_etcd-server._tcp.c.test.", m.Name+".c.test.", m.PeerURL) }
		c := strangers(t, []harness.Options{rusd()}, func(members []*harness.Member) []string {
			list(members[0])
			return []string{"--discovery-srv=c.test"}
		})
		founder, joiner := c.Members[0], harness.Need(c.Reserve(rusd()))(t)
		list(joiner)
		harness.Check(t, founder.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
			_, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{joiner.PeerURL}, IsLearner: true})
			return err
		}))
		// It gets no entry while it cannot be dialed.
		c.Flags = append(c.Flags, "--initial-cluster=", "--listen-peer-urls=http://127.0.0.2:2380")
		harness.Check(t, c.Launch(joiner, founder))
		awaitLog(t, joiner.Server, "restored the member")
		joiner.Kill()

		joiner.AddFlags("--listen-peer-urls=" + joiner.PeerURL)
		harness.Check(t, joiner.Restart())
		harness.Check(t, joiner.CatchUp(founder))
	})
}

// resolveHere makes this namespace's processes ask the server on the loopback
// interface.
func resolveHere(t *testing.T) {
	t.Helper()
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	err := os.WriteFile(conf, []byte("nameserver 127.0.0.1\n"), 0o644)
	if err == nil {
		err = syscall.Mount(conf, "/etc/resolv.conf", "", syscall.MS_BIND, "")
	}
	if err != nil {
		t.Fatal(err)
	}
}
