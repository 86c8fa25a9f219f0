package ctl

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// TestDoctorSeesAHalfDoneRotationAndAColdStart replaces peer files that no open connection depends on.
func TestDoctorSeesAHalfDoneRotationAndAColdStart(t *testing.T) {
	needRusdctl(t)
	oldCA, newCA := h.NewAuthority(t, "old"), h.NewAuthority(t, "new")
	old := oldCA.Issue(t, "member")
	renewed := newCA.Issue(t, "member", func(c *h.Certificate) { c.NotAfter = old.NotAfter.Add(-time.Hour) })
	// fill writes the concatenation of some files.
	fill := func(path string, from ...string) string {
		var all []byte
		for _, file := range from {
			all = append(all, h.Must(os.ReadFile(file))...)
		}
		h.Check(t, os.Rename(h.File(t, all), path))
		return path
	}
	var kinds []h.Options
	var bundles, serving, dialling []string
	for range 3 {
		bundle := fill(h.File(t, nil), oldCA.CertFile)
		server, client := fill(h.File(t, nil), old.CertFile, old.KeyFile), fill(h.File(t, nil), old.CertFile, old.KeyFile)
		bundles, serving, dialling = append(bundles, bundle), append(serving, server), append(dialling, client)
		kinds = append(kinds, h.Options{Bin: h.SubjectBin(), TLS: old, Flags: []string{
			"--peer-trusted-ca-file=" + bundle, "--peer-cert-file=" + server, "--peer-key-file=" + server,
			"--peer-client-cert-file=" + client, "--peer-client-key-file=" + client,
		}})
	}
	cluster := h.Need(h.StartCluster(kinds))(t)
	defer cluster.Close()
	m := cluster.Members
	env := []string{
		"ETCDCTL_ENDPOINTS=" + m[0].ClientURL, "ETCDCTL_CACERT=" + oldCA.CertFile,
		"ETCDCTL_CERT=" + old.CertFile, "ETCDCTL_KEY=" + old.KeyFile,
	}
	expect := func(status int, finding string) {
		t.Helper()
		members := strings.ReplaceAll("m1 rusd healthy ?, m2 rusd healthy ?, m3 rusd healthy ?", "?", fmt.Sprint(status == 0))
		h.Check(t, h.Until(h.Patience, func() error { return doctor(env, status, members, finding) }))
	}
	expect(0, "ok peer-trust: No running member rejects")

	fill(bundles[0], oldCA.CertFile, newCA.CertFile)
	fill(bundles[2], oldCA.CertFile, newCA.CertFile)
	fill(dialling[2], renewed.CertFile, renewed.KeyFile)
	expect(1, "blocker peer-trust: of m3 is rejected by m2: it closes new connections")
	client := http.Client{Transport: &http.Transport{TLSClientConfig: old.Client()}, Timeout: h.Patience}
	response := h.Need(client.Get(m[2].ClientURL + "/metrics"))(t)
	defer response.Body.Close()
	metrics := string(h.Must(io.ReadAll(response.Body)))
	for labels, first := range map[string]*h.Certificate{
		`"client",file="certificate"`: old, `"peer",file="certificate"`: renewed, `"peer",file="ca"`: oldCA,
	} {
		line := fmt.Sprintf("rusd_tls_expiry_timestamp_seconds{endpoint=%s} %d\n", labels, first.NotAfter.Unix())
		if !strings.Contains(metrics, line) {
			t.Errorf("the metrics lack %s", line)
		}
	}
	fill(serving[2], renewed.CertFile, renewed.KeyFile)
	expect(1, "blocker peer-trust: of m3 is rejected by m2: x509: certificate signed by unknown authority")
	fill(bundles[1], oldCA.CertFile, newCA.CertFile)
	expect(0, "ok peer-trust: No running member rejects")

	for _, member := range m {
		member.Kill()
	}
	fill(bundles[0], oldCA.CertFile)
	h.Check(t, m[0].Relaunch())
	h.Check(t, m[2].Relaunch())
	cold := slices.Concat(env[1:], []string{
		"ETCDCTL_ENDPOINTS=" + m[0].ClientURL + "," + m[2].ClientURL, "ETCDCTL_USER=root:secret", "ETCDCTL_COMMAND_TIMEOUT=1s",
	})
	const waits = ": it waits for a quorum: a leader needs 2 of 3 voters, and there is no connection to "
	h.Check(t, h.Until(h.Patience, func() error {
		return doctor(cold, 1, "",
			"blocker endpoints: "+m[0].ClientURL+waits,
			"blocker endpoints: "+m[2].ClientURL+waits,
			"blocker endpoints: m2 at "+m[1].PeerURL+" (Connection refused",
			"blocker endpoints: m3 at "+m[2].PeerURL+" (tls: failed to verify certificate")
	}))
	// More clients wait than the reserve for probes holds. A client that was disconnected would back off.
	var waiting []*tls.Conn
	for range 100 {
		conn := h.Need(tls.Dial("tcp", m[0].Addr, old.Client()))(t)
		defer conn.Close()
		h.Need(io.WriteString(conn, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"))(t)
		waiting = append(waiting, conn)
	}
	fill(bundles[0], oldCA.CertFile, newCA.CertFile)
	h.Check(t, m[0].WaitReady(h.StartTimeout))
	for _, conn := range waiting {
		h.Check(t, conn.SetDeadline(time.Now().Add(h.Patience)))
		if response := h.Need(http.ReadResponse(bufio.NewReader(conn), nil))(t); response.StatusCode != http.StatusOK {
			t.Fatal(response.Status)
		}
	}
}
