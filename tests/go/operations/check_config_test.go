package operations

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestCheckConfigReadsFilesAndCreatesNone(t *testing.T) {
	t.Parallel()
	const valid = "the configuration is valid"
	const https = "--listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://127.0.0.1:1 "
	const bucket, keys = "--backup-url=s3://b/p?endpoint=http://127.0.0.1:1", "AWS_ACCESS_KEY_ID=ID AWS_SECRET_ACCESS_KEY=SECRET "
	own, other, junk := h.SelfSigned(t, "own"), h.SelfSigned(t, "other"), h.File(t, []byte("junk = 1"))
	archive := t.TempDir() + "/archive"
	pair := "--cert-file=" + own.CertFile + " --key-file="
	oneCA := " --auto-membership --client-cert-auth --trusted-ca-file=" + own.CertFile + " --peer-trusted-ca-file=" + own.CertFile +
		" --peer-cert-file=" + own.CertFile + " --peer-key-file=" + own.KeyFile + " --peer-client-cert-auth" +
		" --listen-peer-urls=https://127.0.0.1:2 --initial-advertise-peer-urls=https://127.0.0.1:2" +
		" --initial-cluster=default=https://127.0.0.1:2"
	for _, c := range []struct {
		flags, variable string
		status          int
		output, lacks   string
	}{
		{flags: "--log-outputs=log --audit-log=audit --wal-dir=wal", output: valid},
		{flags: "--initial-cluster=default=http://localhost:2380,b=http://127.0.0.1:1", output: "default name"},
		{flags: "--name=a --initial-cluster=b=http://127.0.0.1:1", output: valid},
		{flags: https + "--auto-tls --peer-auto-tls", output: valid},
		{flags: https + pair + own.KeyFile, output: valid},
		{flags: pair + other.KeyFile, output: "No listener uses that file"},
		{variable: "ETCD_FORCE_NEW_CLUSTER=true", output: "warning: --force-new-cluster can evict all other members"},
		{flags: "--backup-url=file:///a --backup-identity=missing", output: "would fail: cannot read --backup-identity missing"},
		{flags: bucket, variable: keys + "AWS_TIMEOUT=1m30s", output: valid, lacks: "no backup"},
		{flags: bucket, variable: keys + "AWS_TIMEOUT=30s1m", output: `no backup: Generic HTTP client error: "30s1m" is not a valid`},
		{flags: bucket, variable: keys + "AWS_CONNECT_TIMEOUT=1month", output: "is not a valid value of *_CONNECT_TIMEOUT"},
		{flags: bucket, variable: keys + "AWS_CA_BUNDLE=missing", output: "no backup: cannot read the CA file missing"},
		{flags: bucket, output: "warning: the member would have no backup: there are no"},
		{flags: "--backup-url=file://" + archive, output: valid, lacks: "no backup"},
		{flags: "--name=b-standby --auto-membership", output: "warning: --name marks a standby"},
		{flags: "--name=b-standby", output: valid, lacks: "marks a standby"},
		{flags: "--cors=*", output: `warning: --cors is "*"`},
		{flags: "--enable-distributed-tracing --distributed-tracing-address=localhost", output: "so it means port 443"},
		{flags: https + pair + own.KeyFile + oneCA, output: "warning: clients and peers share a CA"},
		{variable: "ETCD_NAMF=a", output: "warning: unrecognized environment variable ETCD_NAMF"},
		{flags: https + pair + other.KeyFile, status: 1, output: "is not the key of"},
		{flags: https + pair + own.KeyFile + " --trusted-ca-file=" + own.CertFile + " --client-crl-file=missing", status: 1, output: "missing"},
		{flags: https + pair + own.KeyFile + " --client-crl-file=l", status: 1, output: "--client-crl-file cannot reject any client"},
		{flags: https + "--auto-tls --client-cert-auth", status: 1, output: "--client-cert-auth cannot reject any client"},
		{flags: https + pair + own.KeyFile + " --client-cert-auth", status: 1, output: "a certificate of any public CA"},
		{flags: "--backup-url=file:///a --backup-url=file:///b", status: 1, output: "--backup-url is given twice"},
		{flags: "--data-dir=rke2/server/db/etcd", status: 1, output: "datastore-endpoint"},
		{flags: "--peer-trusted-ca-file=missing", status: 1, output: "missing"},
		{flags: "--auth-token=jwt,sign-method=RS256,priv-key=" + junk, status: 1, output: junk},
		{flags: "--config=" + junk, status: 1, output: "is not a known setting"},
		{variable: "ETCD_MAX_TXN_OPS=many", status: 1, output: "ETCD_MAX_TXN_OPS"},
		{flags: "--namf=a", status: 2, output: "unknown flag"},
	} {
		cmd := exec.CommandContext(t.Context(), h.SubjectBin(), strings.Fields("check-config "+c.flags)...)
		cmd.Dir, cmd.Env = t.TempDir(), strings.Fields(c.variable)
		output, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != c.status || !strings.Contains(string(output), c.output) ||
			c.lacks != "" && strings.Contains(string(output), c.lacks) {
			t.Errorf("%+v: %v\n%s", c, err, output)
		}
		if files := h.Need(os.ReadDir(cmd.Dir))(t); len(files) > 0 {
			t.Errorf("%+v has created %v", c, files)
		}
	}
	if _, err := os.Stat(archive); err == nil {
		t.Error("the archive's directory was created")
	}
}
