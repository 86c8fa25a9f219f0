package secure

import (
	"encoding/json"
	"io"
	"math/big"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func serial(n int64) h.Change { return func(c *h.Certificate) { c.SerialNumber = big.NewInt(n) } }

// `openssl ca` numbers the certificates of each CA from the same start.
func TestRevokingAClientKeepsTheCAWithItsSerial_T03(t *testing.T) {
	root := h.NewAuthority(t, "root")
	issuing := root.Issue(t, "issuing", h.AsAuthority, serial(0x1000))
	revoked, other := issuing.Issue(t, "c", serial(0x1000)), issuing.Issue(t, "c", serial(0x1001))
	bundle, list := h.File(t, h.PEM("CERTIFICATE", root.Raw, issuing.Raw)), h.File(t, issuing.Revoke(revoked))
	s := start(t, rusd(t), root.Issue(t, "own"), "--trusted-ca-file="+bundle, "--peer-trusted-ca-file="+bundle,
		"--client-crl-file="+list, "--peer-crl-file="+list)
	admits(t, s, "revoked", showing(revoked.Sending()), false, false)
	admits(t, s, "another", showing(other.Sending()), true, true)
	admits(t, s, "another, with its issuer", showing(other), true, true)
	h.Check(t, os.WriteFile(list, root.Revoke(issuing), 0o600))
	admits(t, s, "below a revoked issuer", showing(other.Sending()), false, false)
}

func TestAnUnreadableCRLIsReported_T03(t *testing.T) {
	ca := h.NewAuthority(t, "ca")
	own, list, metrics := ca.Issue(t, "own"), h.File(t, ca.Revoke()), "http://"+freeAddr()
	s := start(t, rusd(t), own, "--peer-crl-file="+list, "--listen-metrics-urls="+metrics)
	body := func(response *http.Response, err error) string {
		h.Check(t, err)
		defer response.Body.Close()
		return string(h.Must(io.ReadAll(response.Body)))
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: own.Client()}, Timeout: h.Patience}
	expect := func(what string, isFailing bool) {
		t.Helper()
		// No handshake on the peer port has looked at the file.
		line := `rusd_tls_reload_failing{endpoint="peer",file="crl"} ` + map[bool]string{false: "0", true: "1"}[isFailing]
		if !strings.Contains(body(http.Get(metrics+"/metrics")), line) {
			t.Errorf("%s: the metrics lack %s", what, line)
		}
		cmd := exec.Command(h.RusdctlBin(), "doctor", "-w", "json", "--dial-timeout=30s", "--command-timeout=30s",
			"--endpoints="+s.ClientURL, "--cacert="+ca.CertFile, "--cert="+own.CertFile, "--key="+own.KeyFile)
		cmd.Env = h.CleanEnv()
		output, _ := cmd.Output()
		console := body(client.Post(s.ClientURL+"/v3/rusd/insight/doctor", "application/json", strings.NewReader("{}")))
		for _, report := range []string{string(output), console} {
			if !json.Valid([]byte(report)) || !strings.Contains(report, "findings") ||
				strings.Contains(report, "cannot load its peer CRL file") != isFailing {
				t.Errorf("%s: doctor says %s", what, report)
			}
		}
	}
	expect("at the start", false)
	h.Check(t, os.WriteFile(list, []byte("damaged"), 0o600))
	expect("damaged", true)
	h.Check(t, os.WriteFile(list, ca.Revoke(), 0o600))
	expect("repaired", false)
	h.Check(t, os.Remove(list))
	expect("removed", true)
}
