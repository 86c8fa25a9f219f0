package cluster

import (
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

func TestProxiesDiscoverEndpoints_O21(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("it checks the messages of rusd")
	}
	// As a subtest, it ends before the parallel tests of this package begin. Beside their members, the first TLS
	// handshake of a debug build can exceed the proxy's timeout of 5 s.
	t.Run("alone", discoverEndpoints)
}

func discoverEndpoints(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		names := serveNames(t)
		ca := harness.NewAuthority(t, "ca")
		certificate := ca.Issue(t, "", func(c *harness.Certificate) { c.DNSNames = []string{"good.test", "m.test"} })
		member := harness.Need(harness.Start(harness.Options{Bin: harness.SubjectBin(), TLS: certificate}))(t)
		defer member.Close()
		names.add("_etcd-client-ssl-mine._tcp.good.test.", "m.test.", member.ClientURL)
		names.add("_etcd-client-ssl-mine._tcp.other.test.", "m.test.", member.ClientURL)
		for command, flags := range map[string][]string{
			"gateway":    {"--trusted-ca-file", ca.CertFile},
			"grpc-proxy": {"--cacert", ca.CertFile, "--cert", certificate.CertFile, "--key", certificate.KeyFile, "--cert-file", certificate.CertFile, "--key-file", certificate.KeyFile},
		} {
			for domain, refusal := range map[string]string{
				"good.test": "", "other.test --insecure-discovery": "", "other.test": "skipping a discovered", "none.test": "no such host",
			} {
				discovery := strings.Fields("--endpoints= --discovery-srv-name=mine --discovery-srv=" + domain)
				proxy, err := harness.StartProxy(harness.SubjectBin(), command, append(discovery, flags...)...)
				if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
					t.Fatalf("%s, %s: %v", command, domain, err)
				}
				if err == nil {
					defer proxy.Close()
					conn := harness.Need(harness.DialTLS(proxy.Addr, member.TLS()))(t)
					defer conn.Close()
					harness.Need(pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}))(t)
				}
			}
		}
	})
}
