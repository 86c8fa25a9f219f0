package kubernetes

import (
	"net"
	"strings"
	"syscall"

	core "k8s.io/api/core/v1"
	"k8s.io/kubernetes/cmd/kubeadm/app/apis/kubeadm"
	"k8s.io/kubernetes/cmd/kubeadm/app/constants"
	"k8s.io/kubernetes/cmd/kubeadm/app/phases/certs"

	"rusd/tests/harness"
)

// proxied is rusd with `rusd grpc-proxy` between the API server and the members.
var proxied = product{"rusd behind its proxy", rusd.server, rusd.tool}

// startProxy starts a proxy with mutual TLS on both sides, and makes it the only endpoint of external.
func (p *plane) startProxy(external *kubeadm.ExternalEtcd) {
	node := p.store.members[0].node
	host := node.LocalAPIEndpoint.AdvertiseAddress
	certificate, key, err := certs.LoadCertificateAuthority(node.CertificatesDir, constants.EtcdCACertAndKeyBaseName)
	ok(err)
	own := (&harness.Certificate{Certificate: certificate, Key: key}).Issue(p.store.t, "", func(c *harness.Certificate) {
		c.IPAddresses = []net.IP{net.ParseIP(host)}
	})
	address := net.JoinHostPort(host, "23790")
	p.proxy = startPod(p.store.t, core.Container{Command: []string{
		"etcd", "grpc-proxy", "start", "--listen-addr=" + address, "--endpoints=" + strings.Join(external.Endpoints, ","),
		// With etcd's default, the proxy would refuse an oversized object before a member does.
		"--max-send-bytes=2097152",
		"--cert=" + own.CertFile, "--key=" + own.KeyFile, "--cacert=" + external.CAFile,
		"--cert-file=" + own.CertFile, "--key-file=" + own.KeyFile, "--trusted-ca-file=" + external.CAFile,
	}}, proxied.server, "")
	external.Endpoints = []string{"https://" + address}
}

var proxyChecks = []check{
	loaded("the proxy is killed", func(s scope, _ *traffic) {
		// The control plane on etcd has no proxy.
		if s.proxy != nil {
			s.proxy.end(syscall.SIGKILL)
			s.proxy.start()
		}
	}),
}
