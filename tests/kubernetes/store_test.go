package kubernetes

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"k8s.io/kubernetes/cmd/kubeadm/app/apis/kubeadm"
	"k8s.io/kubernetes/cmd/kubeadm/app/constants"
	"k8s.io/kubernetes/cmd/kubeadm/app/phases/certs"
	etcdphase "k8s.io/kubernetes/cmd/kubeadm/app/phases/etcd"
	"k8s.io/kubernetes/cmd/kubeadm/app/util/config"
	etcdutil "k8s.io/kubernetes/cmd/kubeadm/app/util/etcd"

	"rusd/tests/harness"
)

// store is the members below a control plane. Their certificates, flags and
// probes, and the calls that replace one, come from the code of kubeadm.
type store struct {
	t       testing.TB
	members []*member
	files   transport.TLSInfo
	client  *clientv3.Client
}

type member struct {
	*pod
	product product
	node    *kubeadm.InitConfiguration
	// localhost is what this node has for 127.0.0.1.
	localhost string
}

func (m *member) name() string      { return m.node.NodeRegistration.Name }
func (m *member) dataDir() string   { return m.node.Etcd.Local.DataDir }
func (m *member) clientURL() string { return etcdutil.GetClientURL(&m.node.LocalAPIEndpoint) }
func (m *member) peerURL() string   { return etcdutil.GetPeerURL(&m.node.LocalAPIEndpoint) }

func loadKubeadm(file string) *kubeadm.InitConfiguration {
	return must(config.BytesToInitConfiguration(must(os.ReadFile(file)), true))
}

// startStore founds a store on kubeadm's ports, in a part of the loopback
// network that it has to itself.
func startStore(t testing.TB, of product, size int) *store {
	s := &store{t: t}
	// No other store gets the same port, so none gets the same network.
	port := must(harness.FreePorts(1))[0]
	network := fmt.Sprintf("127.%d.%d.", port/256, port%256)
	for i := 1; i <= size; i++ {
		node := loadKubeadm(shipped("kubeadm-stacked.yaml"))
		node.NodeRegistration.Name = fmt.Sprint("m", i)
		node.LocalAPIEndpoint.AdvertiseAddress, node.ControlPlaneEndpoint = fmt.Sprint(network, i), ""
		node.CertificatesDir, node.Etcd.Local.DataDir = t.TempDir(), t.TempDir()
		s.members = append(s.members, &member{product: of, node: node, localhost: fmt.Sprint(network, 100+i)})
	}
	s.certify()
	for _, m := range s.members {
		s.launch(m, s.roll(), "new")
	}
	s.client = must(clientv3.New(clientv3.Config{
		Endpoints: s.endpoints(), TLS: must(s.files.ClientConfig()), Logger: zap.NewNop(),
	}))
	t.Cleanup(func() { s.client.Close() })
	s.awaitProbes()
	return s
}

// certify gives the first node all certificates of a control plane, and the
// others those of a member.
func (s *store) certify() {
	first := s.members[0].node
	ok(certs.CreatePKIAssets(first))
	authority, key, err := certs.LoadCertificateAuthority(first.CertificatesDir, constants.EtcdCACertAndKeyBaseName)
	ok(err)
	s.files = transport.TLSInfo{
		TrustedCAFile: filepath.Join(first.CertificatesDir, constants.EtcdCACertName),
		CertFile:      filepath.Join(first.CertificatesDir, constants.APIServerEtcdClientCertName),
		KeyFile:       filepath.Join(first.CertificatesDir, constants.APIServerEtcdClientKeyName),
	}
	for _, m := range s.members[1:] {
		ok(certs.KubeadmCertEtcdServer().CreateFromCA(m.node, authority, key))
		ok(certs.KubeadmCertEtcdPeer().CreateFromCA(m.node, authority, key))
		ok(os.Link(s.files.TrustedCAFile, filepath.Join(m.node.CertificatesDir, constants.EtcdCACertName)))
	}
}

func (s *store) launch(m *member, among []etcdutil.Member, state string) {
	m.node.Etcd.Local.ExtraArgs = []kubeadm.Arg{{Name: "initial-cluster-state", Value: state}}
	manifest := etcdphase.GetEtcdPodSpec(&m.node.ClusterConfiguration, &m.node.LocalAPIEndpoint, m.name(), among)
	m.pod = startPod(s.t, relocated(manifest, m.localhost), m.product.server, "")
}

func (s *store) roll() (roll []etcdutil.Member) {
	for _, m := range s.members {
		roll = append(roll, etcdutil.Member{Name: m.name(), PeerURL: m.peerURL()})
	}
	return roll
}

func (s *store) endpoints() (urls []string) {
	for _, m := range s.members {
		urls = append(urls, m.clientURL())
	}
	return urls
}

func (s *store) awaitProbes() {
	for _, m := range s.members {
		m.awaitProbes()
	}
}

func (s *store) kill() {
	parallel(len(s.members), len(s.members), func(i int) { s.members[i].end(syscall.SIGKILL) })
}

// revive starts the members that have ended.
func (s *store) revive() {
	for _, m := range s.members {
		if !m.running() {
			m.start()
		}
	}
	s.awaitProbes()
}

func (s *store) status(m *member) *clientv3.StatusResponse {
	return must(s.client.Status(soon(), m.clientURL()))
}

func (s *store) leader() *member {
	var at int
	eventually(func() {
		at = slices.IndexFunc(s.members, func(m *member) bool {
			status := s.status(m)
			return status.Leader == status.Header.MemberId
		})
		expect(at >= 0, "nobody leads")
	})
	return s.members[at]
}

func (s *store) revision() int64 { return must(s.client.Get(soon(), "any")).Header.Revision }

// compact drops all history, that of the last write too.
func (s *store) compact() {
	eventually(func() {
		must(s.client.Put(soon(), "spacer", ""))
		revision := must(s.client.Put(soon(), "spacer", "")).Header.Revision
		must(s.client.Compact(soon(), revision, clientv3.WithCompactPhysical()))
	})
	s.agree()
}

// agree holds all members to the same history.
func (s *store) agree() {
	var hashes []uint32
	eventually(func() {
		revision := must(s.client.Put(soon(), "spacer", "")).Header.Revision
		first := must(s.client.HashKV(soon(), s.members[0].clientURL(), revision))
		hashes = []uint32{first.Hash}
		for _, m := range s.members[1:] {
			other := must(s.client.HashKV(soon(), m.clientURL(), revision))
			equal(other.CompactRevision, first.CompactRevision)
			hashes = append(hashes, other.Hash)
		}
		equal(len(must(s.client.AlarmList(soon())).Alarms), 0)
	})
	expect(slices.Min(hashes) == slices.Max(hashes), "members have the hashes %v", hashes)
}

// admin is kubeadm's client of some members.
func (s *store) admin(endpoints []string) *etcdutil.Client {
	return must(etcdutil.New(endpoints, s.files.TrustedCAFile, s.files.CertFile, s.files.KeyFile))
}

// replace does to the store what `kubeadm reset` and `kubeadm join` on one node
// do: a new member has the name and the addresses of the old.
func (s *store) replace(m *member, by product) {
	admin := s.admin(slices.DeleteFunc(s.endpoints(), func(url string) bool { return url == m.clientURL() }))
	must(admin.RemoveMember(must(admin.GetMemberID(m.peerURL()))))
	m.end(syscall.SIGTERM)
	m.product, m.node.Etcd.Local.DataDir = by, s.t.TempDir()
	s.launch(m, must(admin.AddMemberAsLearner(m.name(), m.peerURL())), "existing")
	// A learner that asks a member which has not heard of it yet gives up, and a kubelet starts it again.
	eventually(func() {
		if !m.running() {
			s.t.Logf("%s is started again after:\n%s", m.name(), tail(m.output(), 3))
			m.start()
		}
		expect(m.passes(m.LivenessProbe), "%s does not live", m.name())
	})
	s.awaitAgreement()
	ok(admin.MemberPromote(must(admin.GetMemberID(m.peerURL()))))
	m.awaitProbes()
}

// awaitAgreement has each rusd compare itself with the members of etcd.
func (s *store) awaitAgreement() {
	mixed := slices.ContainsFunc(s.members, func(m *member) bool { return m.product == etcd })
	for _, m := range s.members {
		if !mixed || m.product != rusd {
			continue
		}
		files := s.files
		files.CertFile = filepath.Join(m.node.CertificatesDir, constants.EtcdPeerCertName)
		files.KeyFile = filepath.Join(m.node.CertificatesDir, constants.EtcdPeerKeyName)
		peer := http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: must(files.ClientConfig())}}
		var code int
		var findings []byte
		eventually(func() {
			response := must(peer.Get(m.peerURL() + "/rusd/agreement"))
			defer response.Body.Close()
			code, findings = response.StatusCode, must(io.ReadAll(response.Body))
			expect(code != http.StatusServiceUnavailable, "%s: %s", m.name(), findings)
		})
		expect(code == http.StatusOK, "%s: %d %s", m.name(), code, findings)
	}
}

func (s *store) save() string {
	file := filepath.Join(s.t.TempDir(), "backup.db")
	run(harness.EtcdctlBin(), "--endpoints", s.members[0].clientURL(), "--cacert", s.files.TrustedCAFile,
		"--cert", s.files.CertFile, "--key", s.files.KeyFile, "snapshot", "save", file)
	return file
}

// restore founds the store anew from a snapshot, as docs/guides/kubernetes.md says.
func (s *store) restore(file string, as product) {
	s.kill()
	var founders []string
	for _, m := range s.members {
		founders = append(founders, m.name()+"="+m.peerURL())
	}
	for _, m := range s.members {
		m.product, m.node.Etcd.Local.DataDir = as, s.t.TempDir()
		run(as.tool, "snapshot", "restore", file, "--data-dir", m.dataDir(), "--name", m.name(),
			"--initial-advertise-peer-urls", m.peerURL(), "--initial-cluster", strings.Join(founders, ","),
			"--initial-cluster-token", file, "--bump-revision", "1000000000", "--mark-compacted")
		s.launch(m, s.roll(), "existing")
	}
	s.awaitProbes()
}
