package operations

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

func TestSighupChangesLimitsAndTheLogLevel(t *testing.T) {
	t.Parallel()
	m := start(t, `monitoring.log-level = "error"`)
	twoOps := func() error {
		_, err := m.client.Txn(t.Context()).Then(clientv3.OpGet("a"), clientv3.OpGet("b")).Commit()
		return err
	}
	h.Check(t, twoOps())
	contains(t, m.reload(`
		monitoring.log-level = "debug"
		member = { max-txn-ops = 1, quota-backend-bytes = 5000, election-timeout = 2000 }`),
		`"changed a setting","setting":"max-txn-ops","from":"128","to":"1"`,
		`needs a restart","setting":"election-timeout"`)
	contains(t, twoOps(), "too many operations")
	contains(t, m.put("k", strings.Repeat("v", 5000)), "database space exceeded")
	contains(t, m.metrics(), "etcd_server_quota_backend_bytes 5000\n")
	await(t, `"level":"debug"`, func() string { return read(m.LogPath()) })

	contains(t, m.reload("member.max-txn-ops = 9\nrusd.nospace-clear-percent = 99"), "keeping the current settings", "nospace-clear-percent")
	contains(t, twoOps(), "too many operations")
	contains(t, m.reload(""), `"setting":"max-txn-ops","from":"1","to":"128"`)
	h.Check(t, twoOps())

	contains(t, m.reload("member.quota-backend-bytes = -1"), `"setting":"quota-backend-bytes"`)
	await(t, "etcd_server_quota_backend_bytes -1\n", m.metrics)
}

func TestSighupSwitchesCompactionOn_O05(t *testing.T) {
	t.Parallel()
	m := start(t, "")
	h.Check(t, m.put("k", "1"))
	h.Check(t, m.put("k", "2"))
	m.reload(`clustering.auto-compaction-retention = "200ms"`)
	await(t, "has been compacted", func() string {
		return fmt.Sprint(m.client.Get(t.Context(), "k", clientv3.WithRev(2)))
	})
}

func TestNospaceClearsItself_O06(t *testing.T) {
	t.Parallel()
	m := start(t, "", "--quota-backend-bytes=100000", "--nospace-clear-percent=50")
	large := strings.Repeat("v", 60000)
	h.Check(t, m.put("a", large))
	contains(t, m.put("b", large), "database space exceeded")
	contains(t, m.put("small", ""), "database space exceeded")
	deleted := h.Need(m.client.Delete(t.Context(), "a"))(t)
	h.Need(m.client.Compact(t.Context(), deleted.Header.Revision))(t)
	await(t, "cleared NOSPACE", func() string { return read(m.LogPath()) })
	h.Check(t, m.put("b", large))
}
