package ctl

import (
	"testing"

	h "rusd/tests/harness"
)

func TestEnableAuthCanBeRepeated(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]string{"rusd": h.SubjectBin(), "etcd": h.EtcdBin()} {
		t.Run(name, func(t *testing.T) {
			g := startGoverned(t, h.Options{Bin: server})
			m := g.Members[0]
			refuses := func(flags, reason string) {
				t.Helper()
				_, err := rusdctl(m, "enable-auth "+flags)
				h.Check(t, lacks(err, reason))
			}
			for _, flags := range []string{"", "--user=root:", "--user=alice:a"} {
				refuses(flags, "root needs a password")
			}
			h.Check(t, g.put(m, "open"))

			h.Need(execute(h.EtcdctlBin(), "--endpoints="+m.ClientURL, "--dial-timeout=1m", "--command-timeout=1m",
				"user", "add", "root", "--no-password"))(t)
			g.ctl(m, "enable-auth --user=root:a:b")
			h.Check(t, lacks(g.put(m, "closed"), "user name is empty"))
			refuses("--user=root:other", "current password")
			g.ctl(m, "enable-auth --user=root --password=a:b")

			m.Kill()
			refuses("--user=root:a:b --timeout=100ms", "may still be disabled")
		})
	}
}

// A Secret that was made from a file has that file's line ending, and root's password may have it or not.
func TestLoginWithALineEnding(t *testing.T) {
	t.Parallel()
	for name, stored := range map[string]string{"without": "secret", "with": "secret\r\n"} {
		t.Run(name, func(t *testing.T) {
			m := startGoverned(t, h.Options{Bin: h.SubjectBin()}).Members[0]
			enable := func(password string) error {
				_, err := execute(h.RusdctlBin(), "enable-auth", "--endpoints="+m.ClientURL, "--dial-timeout=1m",
					"--command-timeout=1m", "--user=root:"+password)
				return err
			}
			h.Check(t, enable(stored))
			h.Check(t, enable("secret\r\n"))
			h.Check(t, lacks(enable("other\r\n"), "current password"))
		})
	}
}
