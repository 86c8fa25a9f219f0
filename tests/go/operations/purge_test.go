package operations

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const purgeRisk = "purging the package etcd-server"

// shell returns the output of a script, and whether it has succeeded.
func shell(t *testing.T, script string) (string, bool) {
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Env = "/var/lib", append(os.Environ(), "PACKAGING="+filepath.Join(h.Root(), "packaging/debian"))
	output, err := cmd.CombinedOutput()
	return string(output), err == nil
}

func succeeds(t *testing.T, script string) {
	t.Helper()
	if output, ok := shell(t, script); !ok {
		t.Fatalf("%s: %s", script, output)
	}
}

// emptyDpkg gives the test's namespace a dpkg without packages, and two to install. Like Debian's, the purge of
// etcd-server deletes its directory.
func emptyDpkg(t *testing.T) {
	for _, dir := range []string{"/var/lib", "/etc/dpkg"} {
		namespace.Mount(t, dir, 8<<30)
	}
	succeeds(t, `umask 022
mkdir -p dpkg/info dpkg/updates && touch dpkg/status
for name in etcd-server other; do
    mkdir -p $name/DEBIAN
    printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n' $name >$name/DEBIAN/control
done
printf '#!/bin/sh\n[ "$1" != purge ] || rm -rf /var/lib/etcd\n' >etcd-server/DEBIAN/postrm
chmod +x etcd-server/DEBIAN/postrm
dpkg-deb --build etcd-server && dpkg-deb --build other`)
}

const installGuard = `install -D "$PACKAGING/dpkg.cfg" /etc/dpkg/dpkg.cfg.d/rusd
install -D "$PACKAGING/purge-guard" /etc/dpkg/rusd-purge-guard`

func TestAnUnopposedPurgeStopsNewDataAndIsReportedForOldData(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		emptyDpkg(t)
		inside := [][]string{{"--data-dir=/var/lib/etcd/a"}, {"--data-dir=/var/lib/b", "--wal-dir=/var/lib/etcd/b"}}
		expect := func(warns bool, flags ...string) {
			m := start(t, "", flags...)
			defer m.Close()
			log := func() string { return read(m.LogPath()) }
			doctor := func() string {
				report, _ := exec.Command(h.RusdctlBin(), "doctor", "--endpoints", m.Addr).CombinedOutput()
				return strings.Join(strings.Fields(string(report)), " ")
			}
			for _, output := range []func() string{log, doctor} {
				if warns {
					await(t, purgeRisk, output)
					await(t, "Move the data", output)
				} else if got := output(); strings.Contains(got, purgeRisk) {
					t.Errorf("%q: %s", flags, got)
				}
			}
		}
		for _, flags := range inside {
			expect(false, flags...)
		}

		succeeds(t, "dpkg --install etcd-server.deb")
		for _, flags := range inside {
			expect(true, flags...)
		}
		expect(false, "--data-dir=/var/lib/etcd2")
		for _, flag := range []string{"--data-dir=/var/lib/etcd/c", "--wal-dir=/var/lib/etcd/c"} {
			s := h.Need(h.Launch(h.Options{Bin: h.SubjectBin(), Flags: []string{flag}}))(t)
			t.Cleanup(s.Close)
			h.Need(s.AwaitEnd(patience))(t)
			contains(t, read(s.LogPath()), "refusing to write rusd's format", purgeRisk)
			succeeds(t, "test ! -e etcd/c")
		}

		succeeds(t, installGuard)
		expect(false, "--data-dir=/var/lib/etcd/c")
	})
}

func TestThePackageStopsOnlyAPurgeThatWouldDeleteData(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		emptyDpkg(t)
		succeeds(t, installGuard)
		const selected = "echo etcd-server purge | dpkg --set-selections; "
		for _, flag := range []string{"--data-dir=/var/lib/etcd/default", "--wal-dir=/var/lib/etcd/wal"} {
			start(t, "", flag).Close()
			for script, passes := range map[string]bool{
				"dpkg --purge etcd-server":                      false,
				"dpkg -P other etcd-server:all":                 false,
				"dpkg -r etcd-server; dpkg -P etcd-server":      false,
				selected + "dpkg --remove etcd-server":          false,
				selected + "dpkg --purge --pending":             false,
				selected + "dpkg --remove rusd":                 false,
				"dpkg --purge rusd":                             true,
				selected + "dpkg -ra":                           false,
				selected + "dpkg --purge other":                 true,
				"dpkg --remove etcd-server; dpkg -P --pending":  true,
				"dpkg --install etcd-server.deb; dpkg -P other": true,
			} {
				succeeds(t, "dpkg --install etcd-server.deb other.deb")
				output, ok := shell(t, script)
				if ok != passes || ok == strings.Contains(output, "refusing to purge etcd-server") {
					t.Errorf("%s: %s", script, output)
				}
				succeeds(t, "test -d etcd")
			}
			succeeds(t, `rm -r etcd/*; mkdir -p etcd/default/member/snap; touch etcd/default/member/snap/db
dpkg --purge etcd-server; test ! -e etcd`)
		}
	})
}
