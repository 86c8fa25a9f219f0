package operations

import (
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// etcdUnit configures etcd in the way of Debian's package.
const etcdUnit = `[Service]
ExecStart=/usr/bin/etcd $DAEMON_ARGS
EnvironmentFile=-/etc/default/%p
Environment=ETCD_DATA_DIR=/var/lib/etcd/default
Environment=ETCD_NAME=%H
`

// etcdSetups are the commands that configure a packaged etcd, and the edits that the page asks for in prose.
var etcdSetups = map[string]struct{ variables, configure, afterMove string }{
	"variables": {
		variables: "DATA=/var/lib/etcd/own WAL=/var/lib/etcd/wal",
		configure: `cat >/etc/default/etcd <<END
ETCD_DATA_DIR="$DATA"
ETCD_WAL_DIR="$WAL"
ETCD_CERT_FILE=/etc/etcd/m1.crt
ETCD_KEY_FILE=/etc/etcd/m1.key
ETCD_HEARTBEAT_INTERVAL=10
ETCD_ELECTION_TIMEOUT=100
DAEMON_ARGS="--listen-client-urls https://$HOST:2379 --advertise-client-urls https://$HOST:2379"
END`,
	},
	"yaml": {
		variables: "DATA=/var/lib/etcd WAL=",
		configure: `echo 'DAEMON_ARGS="--config-file /etc/etcd/etcd.yaml"' >/etc/default/etcd
cat >/etc/etcd/etcd.yaml <<END
name: m1
data-dir: $DATA
listen-client-urls: https://$HOST:2379
advertise-client-urls: https://$HOST:2379
client-transport-security: {cert-file: /etc/etcd/m1.crt, key-file: /etc/etcd/m1.key}
heartbeat-interval: 10
election-timeout: 100
adopt-etcd-data: true
END`,
		afterMove: "sed -i 's|^data-dir:.*|data-dir: /var/lib/rusd/data|' /etc/etcd/etcd.yaml",
	},
}

// A single member is the worst case: with a lost setting it serves a new cluster, and no peer objects.
func TestReplacingDebiansEtcd(t *testing.T) {
	t.Parallel()
	for name, setup := range etcdSetups {
		t.Run(name, func(t *testing.T) {
			namespace.Run(t, syscall.CLONE_NEWNET|syscall.CLONE_NEWPID, func(t *testing.T) {
				s, chapter := newHosts(t), h.Chapters("guides/migrate.md")["Debian's etcd package"]
				maps.Copy(s.steps, chapter)
				s.install(1, h.SubjectBin())
				s.installService(1, "etcd", h.EtcdBin(), etcdUnit)
				s.variables = strings.Fields(s.localize(1, setup.variables+" CERTS=/etc/etcd"))
				s.follow("Create the CA", 1)
				s.follow("Issue a member certificate", 1)
				s.run(1, "rmdir /var/lib/rusd; install -D -t /etc/etcd m1.crt m1.key\n"+setup.configure+"\nsystemctl start etcd")
				members, written := s.etcdctl(1, "member list"), ""
				moveTo := func(server string, move func()) {
					written += server
					s.etcdctl(1, "put k "+written)
					move()
					contains(t, s.etcdctl(1, "get k"), written)
					contains(t, s.etcdctl(1, "member list"), members)
					metrics := s.run(1, "curl -fsS --cacert ca.crt https://$HOST:2379/metrics")
					if strings.Contains(metrics, "rusd_build_info") != (server == "rusd") {
						t.Fatalf("%s does not serve after %q", server, s.followed)
					}
				}
				moveTo("rusd", func() { s.follow("Run rusd in etcd's unit", 1) })
				moveTo("etcd", func() { s.follow("Go back to etcd", 1) })
				moveTo("rusd", func() { s.follow("Run rusd in etcd's unit", 1) })
				moveTo("rusd", func() {
					if _, err := s.try(1, chapter["Purge etcd"][0]); err == nil {
						t.Fatal("the package was purged before the data was moved")
					}
					s.follow("Move the data and settings", 1)
					s.run(1, setup.afterMove)
					s.follow("Start rusd's unit", 1)
					s.follow("Purge etcd", 1)
					s.run(1, "test ! -e /etc/default/etcd; systemctl reload rusd; systemctl restart rusd")
				})
				for heading := range chapter {
					if !slices.Contains(s.followed, heading) {
						t.Errorf("the commands under %q were not run", heading)
					}
				}
			})
		})
	}
}
