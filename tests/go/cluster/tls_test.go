package cluster

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

func secured(c *harness.Certificate, kinds ...harness.Options) []harness.Options {
	for i := range kinds {
		kinds[i].TLS = c
	}
	return kinds
}

// replicates writes through each member, and reads that at the next.
func replicates(t *testing.T, c *harness.Cluster) {
	t.Helper()
	for i, m := range c.Members {
		key, value := []byte(rand.Text()), make([]byte, 1<<20)
		err := harness.Until(harness.Patience, func() error {
			ctx, cancel := soon()
			defer cancel()
			if _, err := pb.NewKVClient(m.Conn).Put(ctx, &pb.PutRequest{Key: key, Value: value}); err != nil {
				return err
			}
			got, err := pb.NewKVClient(c.Members[(i+1)%len(c.Members)].Conn).Range(ctx, &pb.RangeRequest{Key: key})
			if err == nil && (len(got.Kvs) != 1 || !slices.Equal(got.Kvs[0].Value, value)) {
				t.Errorf("what %s wrote is not there", m.Name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestGrowingAsKubeadmDoes_K16_O10 has its kind of keys, its flags, and its
// learners that are promoted.
func TestGrowingAsKubeadmDoes_K16_O10(t *testing.T) {
	t.Parallel()
	withRSA := func(c *harness.Certificate) { c.Key = harness.Must(rsa.GenerateKey(rand.Reader, 2048)) }
	own := harness.SelfSigned(t, "etcd-ca", harness.AsAuthority, withRSA).Issue(t, "node", withRSA)
	own.KeyFile = harness.File(t, harness.PEM("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(own.Key.(*rsa.PrivateKey))))
	kind := harness.Options{Bin: harness.SubjectBin(), TLS: own}
	c := harness.Must(harness.StartCluster([]harness.Options{kind},
		"--feature-gates=InitialCorruptCheck=true", "--snapshot-count=10000", "--watch-progress-notify-interval=5s"))
	defer c.Close()
	first := pb.NewClusterClient(c.Members[0].Conn)
	for range 2 {
		m := harness.Must(c.Reserve(kind))
		err := harness.Until(harness.Patience, func() error {
			_, err := first.MemberAdd(t.Context(), &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL}, IsLearner: true})
			return err
		})
		if err == nil {
			err = c.Join(m, c.Members[0])
		}
		if err == nil {
			err = harness.Until(harness.Patience, func() error {
				_, err := first.MemberPromote(t.Context(), &pb.MemberPromoteRequest{ID: m.ID})
				return err
			})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	replicates(t, c)
}

func TestASnapshotTravelsOverTLS_O09_O10(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("etcd has other flags for this")
	}
	t.Parallel()
	kind := harness.Options{Bin: harness.SubjectBin(), TLS: harness.NewAuthority(t, "ca").Issue(t, "m")}
	c := harness.Must(harness.StartCluster([]harness.Options{kind}, "--checkpoint-interval=0", "--engine-persist-interval=100ms"))
	defer c.Close()
	replicates(t, c)
	first, scraper := c.Members[0], http.Client{Transport: &http.Transport{TLSClientConfig: kind.TLS.Client()}}
	err := harness.Until(harness.Patience, func() error {
		metrics := harness.Must(scraper.Get(first.ClientURL + "/metrics"))
		defer metrics.Body.Close()
		if strings.Contains(string(harness.Must(io.ReadAll(metrics.Body))), "\nrusd_raft_log_begins_after_index 0\n") {
			return fmt.Errorf("the log of %s is whole", first.Name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	m := harness.Must(c.Reserve(kind))
	harness.Must(pb.NewClusterClient(first.Conn).MemberAdd(t.Context(), &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL}}))
	if err := c.Join(m, first); err != nil {
		t.Fatal(err)
	}
	replicates(t, c)
	if log := m.LogTail(1000); !strings.Contains(log, "applied snapshot") || !strings.HasPrefix(m.PeerURL, "https") {
		t.Errorf("no snapshot came to %s:\n%s", m.PeerURL, log)
	}
}

func TestTLSBetweenBothKinds_O10_T07_T08(t *testing.T) {
	t.Parallel()
	ca := harness.NewAuthority(t, "ca")
	only := func(usage x509.ExtKeyUsage) *harness.Certificate {
		return ca.Issue(t, "m", func(c *harness.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{usage} })
	}
	client := only(x509.ExtKeyUsageClientAuth)
	mutual := append(only(x509.ExtKeyUsageServerAuth).Flags("peer-"),
		"--peer-client-cert-file="+client.CertFile, "--peer-client-key-file="+client.KeyFile)
	for title, flags := range map[string][]string{"mutual": mutual, "automatic": {"--peer-auto-tls"}, "unixs": mutual} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			kinds := []harness.Options{rusd(), etcd(), rusd()}
			if title == "unixs" {
				if harness.SelfCheck() {
					t.Skip("etcd dials sockets in its own directory only")
				}
				kinds[1] = rusd()
			}
			c := strangers(t, kinds, func(members []*harness.Member) []string {
				var founders []string
				for _, m := range members {
					m.PeerURL = strings.Replace(m.PeerURL, "http", "https", 1)
					if title == "unixs" {
						m.PeerURL = fmt.Sprintf("unixs://%s/peer", m.Dir)
					}
					founders = append(founders, m.Name+"="+m.PeerURL)
				}
				return append([]string{"--initial-cluster=" + strings.Join(founders, ",")}, flags...)
			})
			for _, leader := range c.Members[:2] {
				if err := c.Lead(leader); err != nil {
					t.Fatal(err)
				}
				replicates(t, c)
			}
		})
	}
}

func TestDiscoveryOverTLS_O04(t *testing.T) {
	t.Parallel()
	own := harness.NewAuthority(t, "ca").Issue(t, "m")
	service := harness.Must(harness.Start(secured(own, etcd())[0]))
	defer service.Close()
	prepare(t, service, false)
	agreed(t, strangers(t, secured(own, rusd(), etcd(), rusd()), func([]*harness.Member) []string {
		return []string{"--discovery-endpoints=" + service.Addr, "--discovery-token=tok/en",
			"--discovery-cert=" + own.CertFile, "--discovery-key=" + own.KeyFile, "--discovery-cacert=" + own.Root.CertFile}
	}))
}

func TestDiscoveryOverTLS_O03(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		names := serveNames(t)
		own := harness.NewAuthority(t, "ca").Issue(t, "m", func(c *harness.Certificate) { c.DNSNames = []string{"*.c.test"} })
		agreed(t, strangers(t, secured(own, rusd(), etcd(), rusd()), func(members []*harness.Member) []string {
			for _, m := range members {
				names.add("_etcd-server-ssl._tcp.c.test.", m.Name+".c.test.", m.PeerURL)
			}
			return []string{"--discovery-srv=c.test"}
		}))
	})
}
