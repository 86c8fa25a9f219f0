package adopt

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestTheQuotaThatEtcdNeedsIsNamedAndSuffices(t *testing.T) {
	const quota = "--quota-backend-bytes=4194304"
	named := regexp.MustCompile(`--quota-backend-bytes=\d+`)
	// Small records gain the most in rusd's export. Records of half a page gain the most when etcd rewrites them.
	for valueBytes, keys := range map[int]int{0: 51_000, 2050: 1300} {
		t.Run(fmt.Sprint(valueBytes), func(t *testing.T) {
			t.Parallel()
			m := start(t, rusd, t.TempDir(), quota)
			doctor := func() string {
				return string(h.Need(exec.Command(h.RusdctlBin(), "doctor", "--dial-timeout=1m", "--command-timeout=1m", "--endpoints", m.Addr).Output())(t))
			}
			m.Put(t, 10, 1)
			equal(t, "a finding for little data", strings.Contains(doctor(), "etcd-quota"), false)
			m.Put(t, keys, valueBytes)
			var advised string
			h.Check(t, h.Until(h.Patience, func() error {
				report := doctor()
				if advised = named.FindString(report); advised == "" || !strings.Contains(report, "about") {
					return fmt.Errorf("no quota in %s", report)
				}
				return nil
			}))
			m.stop(t)

			revert := []string{"revert", "--data-dir", m.DataDir()}
			before := tree(t, m.DataDir()+"/member/snap/db")
			refused := fails(t, h.RusdutlBin(), revert...)
			contains(t, refused, "NOSPACE")
			equal(t, "files", tree(t, m.DataDir()+"/member/snap/db"), before)
			advised = named.FindString(refused)
			run(t, h.RusdutlBin(), append(revert, advised)...)
			m = start(t, etcds["3.7"], m.Dir, advised)
			m.Put(t, 10, valueBytes)
			h.Need(m.Client.Defragment(m.Ctx, m.Addr))(t)
			m.Put(t, 10, valueBytes)
			status := h.Need(m.Client.Status(m.Ctx, m.Addr))(t)
			equal(t, fmt.Sprint("the old quota is too small for ", status.DbSize), status.DbSize > 4<<20, true)
			equal(t, fmt.Sprint(status.DbSize, " is far below ", advised), status.DbSize > status.DbSizeQuota/2, true)
		})
	}
}
