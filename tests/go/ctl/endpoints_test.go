package ctl

import (
	"net"
	"strings"
	"syscall"
	"testing"

	h "rusd/tests/harness"
)

func needRusdctl(t *testing.T) {
	t.Helper()
	if h.SelfCheck() {
		t.Skip("etcd has no rusdctl")
	}
	t.Parallel()
}

// The listener completes TCP handshakes and reads nothing, like a stopped process.
func TestCommandsMoveOnFromAnEndpointThatHangs(t *testing.T) {
	needRusdctl(t)
	cluster := h.Need(h.StartCluster([]h.Options{ofRusd("--backup-url=file://" + t.TempDir())}))(t)
	defer cluster.Close()
	silent := h.Need(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer silent.Close()
	endpoints := "--endpoints=" + silent.Addr().String() + "," + cluster.Members[0].ClientURL
	lines := []string{"usage", "top", "quota set /a/ --max-keys=1", "quota list", "limit list", "backup now"}
	outcomes := make(chan error, len(lines))
	for _, line := range lines {
		go func() {
			_, err := execute(h.RusdctlBin(), append(strings.Fields(line), endpoints, "--dial-timeout=5s", "--command-timeout=1m")...)
			outcomes <- err
		}()
	}
	for range lines {
		h.Check(t, <-outcomes)
	}
}

// The command timeout is far longer than the test waits, so only the pings can find the frozen member.
func TestTheConsoleMovesOnFromAFrozenMember(t *testing.T) {
	needRusdctl(t)
	var members [2]*h.Server
	for i := range members {
		members[i] = h.Need(h.Start(ofRusd()))(t)
		defer members[i].Close()
	}
	// Members of two clusters: only the second has the key.
	h.Check(t, page{base: members[1].ClientURL}.expect("/v3/kv/put", `{"key":"YQ=="}`, `"revision":"2"`))
	console := startConsole(t, "--endpoints="+members[0].Addr+","+members[1].Addr, "--dial-timeout=4s", "--command-timeout=1h")
	h.Check(t, syscall.Kill(members[0].Pid(), syscall.SIGSTOP))
	defer syscall.Kill(members[0].Pid(), syscall.SIGCONT)
	console.await(t, "/v3/kv/range", `{"key":"YQ=="}`, `"count":"1"`)
}

func TestCommandsNameAMissingClientCertificate(t *testing.T) {
	needRusdctl(t)
	cert := h.NewAuthority(t, "ca").Issue(t, "member")
	cluster := h.Need(h.StartCluster([]h.Options{{Bin: h.SubjectBin(), TLS: cert}}))(t)
	defer cluster.Close()
	for _, line := range []string{"usage", "top", "quota list", "limit list", "backup now", "bench", "doctor", "console"} {
		_, err := rusdctl(cluster.Members[0], line+" --cacert="+cert.Root.CertFile)
		h.Check(t, lacks(err, "requires a client certificate: set --cert and --key"))
	}
}

// No advertised client URL works, as for a user of `kubectl port-forward`.
func TestDoctorThroughOneTunnel(t *testing.T) {
	needRusdctl(t)
	const hidden = "--advertise-client-urls=unix://absent:0"
	cluster := h.Need(h.StartCluster([]h.Options{
		{Bin: h.EtcdBin(), Flags: []string{hidden, "--auto-compaction-retention=1"}},
		ofRusd(hidden, "--auto-compaction-retention=1h"),
		ofRusd(hidden, "--auto-compaction-retention=60m"),
	}))(t)
	defer cluster.Close()
	expect := func(endpoints, members string, findings ...string) {
		t.Helper()
		env := []string{"ETCDCTL_ENDPOINTS=" + endpoints}
		h.Check(t, h.UntilSlowly(h.Patience, func() error { return doctor(env, 0, members, findings...) }))
	}
	etcd, rusd := cluster.Members[0].ClientURL, cluster.Members[1].ClientURL
	const healthy = "m1 etcd healthy true, m2 rusd healthy true, m3 rusd healthy true"
	expect(rusd, healthy, "ok quorum: 3 of 3", "unchecked endpoints: m3 was examined through a peer")
	expect(etcd, "m1 etcd healthy false, m2  unknown false, m3  unknown false", "unchecked quorum: has confirmed the quorum")
	expect(etcd+","+rusd, healthy, "ok settings: --auto-compaction-retention")
}
