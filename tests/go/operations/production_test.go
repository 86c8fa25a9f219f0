package operations

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	h "rusd/tests/harness"
)

func (s *hosts) configureForProduction() {
	// The archive needs a file system of its own.
	mount := filepath.Join(s.home, "mnt/backup")
	h.Check(s.t, os.MkdirAll(mount, 0o700))
	h.Check(s.t, syscall.Mount("none", mount, "tmpfs", 0, ""))
	s.t.Cleanup(func() { h.Check(s.t, syscall.Unmount(mount, syscall.MNT_DETACH)) })
	s.follow("Create root's password", 1)
	s.follow("Create the backup key", 1)
	s.follow("Configure a production member", 1, 2, 3)
}

// awaitNoWarning waits until doctor passes the checks that the configuration is for, and has no warning.
// Latencies depend on the load of this machine, and are not compared.
func (s *hosts) awaitNoWarning() {
	s.t.Helper()
	h.Check(s.t, h.UntilSlowly(2*patience, func() error {
		output, err := s.try(1, "rusdctl doctor --endpoints $HOST:2379 -w json")
		if err != nil {
			return err
		}
		var report struct {
			Findings []struct{ Level, Check, Message string }
		}
		h.Check(s.t, json.Unmarshal([]byte(output), &report))
		missing := map[string]bool{"backup": true, "certificates": true, "peer-trust": true, "exposure": true}
		for _, finding := range report.Findings {
			if finding.Level == "warning" && !strings.Contains(finding.Message, " p99 ") {
				return fmt.Errorf("doctor warns: %+v", finding)
			}
			if finding.Level == "ok" {
				delete(missing, finding.Check)
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("%v have not passed:\n%s", missing, output)
		}
		return nil
	}))
}

func (s *hosts) storeKey() {
	s.set("COPY", filepath.Join(s.t.TempDir(), "backup.key"))
	const step = "Store the key elsewhere, and restore with it"
	s.run(1, `age-keygen -o "$COPY" && cp "$COPY" other.key`)
	_, err := s.try(1, strings.Join(s.steps[step], "\n"))
	contains(s.t, err, "is encrypted to other keys")
	s.run(1, `cmp other.key "$COPY" && rm other.key "$COPY"`)
	contains(s.t, s.follow(step, 1), "A restore matches", "REVISION")
	_, err = s.try(1, "rusdutl backup get file:///mnt/backup/rusd /app/a")
	contains(s.t, err, "is encrypted: give its private key")
}

func (s *hosts) checkProduction() {
	if output := s.run(1, "rusd check-config --config /etc/rusd/rusd.toml 2>&1"); output != "the configuration is valid\n" {
		s.t.Errorf("check-config prints:\n%s", output)
	}
	s.storeKey()
	contains(s.t, s.run(1, `rusdctl doctor --endpoints $HOST:2379 | grep '^ok .* backup-proof '`), "A restore matched")
	s.awaitNoWarning()
	s.requireCertificates()
	_, err := s.try(1, "ETCDCTL_CERT=m1.crt ETCDCTL_KEY=m1.key etcdctl --endpoints $HOST:2379 get /app/a")
	contains(s.t, err, "permission denied")
	contains(s.t, s.etcdctl(1, `--user "root:$(<root.password)" get /app/a`), "first")
	contains(s.t, s.run(1, "curl -fsS http://$HOST:2381/metrics"), "rusd_tls_expiry_timestamp_seconds")
	contains(s.t, s.run(1, `grep 'starting an etcd server' "$ROOT/log"`), `"auto-compaction-retention":"1h`)
	s.run(1, "retry rusdutl backup verify file:///mnt/backup/rusd --backup-identity /etc/rusd/backup.key")
	s.admitAndCutOffApplication()
}

// admitAndCutOffApplication gives a certificate a user, and then stops that client as docs/guides/isolation.md says.
func (s *hosts) admitAndCutOffApplication() {
	s.set("APP", "shop")
	s.set("ROLE", "shop")
	s.follow("Issue an application's certificate", 1)
	contains(s.t, s.follow("Create the application's user", 1), "Role shop is granted to user shop")
	const asShop = "ETCDCTL_CERT=shop.crt ETCDCTL_KEY=shop.key etcdctl --endpoints $HOST:2379 "
	refused := func(command string) {
		s.t.Helper()
		_, err := s.try(1, asShop+command)
		contains(s.t, err, "permission denied")
	}
	refused("get /app/a")
	lease := strings.Fields(s.run(1, asShop+"lease grant 3600"))[1]
	s.run(1, asShop+"put /shop/a admitted --lease "+lease)
	s.run(1, asShop+"watch /shop/a --rev 1 >shop.watched 2>&1 &")
	watched := func() string { return read(filepath.Join(s.home, "shop.watched")) }
	await(s.t, "admitted", watched)

	const cutOff = "Cutting off a client"
	page := h.Chapters("guides/isolation.md")
	s.run(1, page[connecting][connecting][0]+"\n"+page[cutOff][cutOff][0])
	await(s.t, "permission denied", watched)
	refused("put /shop/a refused")
	refused("lease keep-alive --once " + lease)
}

func (s *hosts) rotateCA() {
	s.run(1, "cp root.crt old-root.crt; cp root.key old-root.key")
	s.follow("Create the new CA", 1)
	s.follow("Trust both CAs", 1, 2, 3)
	staysTrusted := func(reason string) {
		s.t.Helper()
		_, err := s.try(1, strings.Join(s.steps["Remove the old CA"], "\n"))
		contains(s.t, err, reason)
		s.run(1, "cmp ca.crt /etc/rusd/ca.crt")
	}
	// This client of another member has read its files before they are replaced.
	s.run(1, "etcdctl --endpoints 10.0.0.2:2379 watch /app/a --rev 1 >watched 2>&1 & echo $! >watcher")
	await(s.t, "first", func() string { return read(filepath.Join(s.home, "watched")) })
	s.follow("Replace the clients' certificates", 1)
	keyID := s.run(1, "openssl x509 -in old-ca.crt -noout -ext subjectKeyIdentifier | tail -n 1 | tr -d ' '")
	old := "CN=ca (key " + keyID[:11] + ")"
	expiry := s.run(1, "openssl x509 -in old-root.crt -noout -enddate -dateopt iso_8601 | cut -d = -f 2 | tr ' ' T")
	counted := "1 connection with a certificate issued by " + old + ": 1 on m2."
	contains(s.t, s.follow("Count the connections by issuer", 1), counted, strings.TrimSpace(expiry)+"  "+old)
	staysTrusted(counted)
	s.run(1, "kill $(<watcher)")
	h.Check(s.t, h.Until(patience, func() error {
		if output := s.follow("Count the connections by issuer", 1); strings.Contains(output, old) {
			return fmt.Errorf("the stopped client is counted:\n%s", output)
		}
		return nil
	}))
	staysTrusted("member.crt: verification failed")
	s.follow("Issue a member certificate", 1, 2, 3)
	s.follow("Replace a member's certificate", 1, 2, 3)
	s.follow("Remove the old CA", 1, 2, 3)
	s.run(1, "cp new-ca.crt ca.crt")
	_, err := s.try(1, "curl -fsS --cacert ca.crt --cert old-root.crt --key old-root.key https://$HOST:2379/version")
	contains(s.t, err, "curl: (")
	s.expect("first", 1, 2, 3)
}

// moveMember also moves the data to new files, as on another host. Its start also tests the rotated certificates.
func (s *hosts) moveMember() {
	s.run(3, "HOST=10.0.0.13\n"+strings.Join(s.steps["Issue a member certificate"], "\n"))
	s.set("TO", "10.0.0.13")
	s.follow("Record the new address", 3)
	s.etcdctl(1, "put /app/b meanwhile")
	s.run(3, "mv /var/lib/rusd /var/lib/old; cp -a /var/lib/old /var/lib/rusd; rm -r /var/lib/old")
	s.netns[3], s.moved = s.network.AddHost(13), map[int]string{3: "10.0.0.13"}
	s.follow("Start at the new address", 3)
	s.expect("first meanwhile", 1, 2, 3)
	s.awaitNoWarning()
}
