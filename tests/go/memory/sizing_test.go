package memory

import (
	"crypto/sha256"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// dataSet has keys of 49 bytes that arrive in random order, as the names of Kubernetes objects do.
type dataSet struct{ keys, leased, olderRevisions int }

// manyOps lets a member take the transactions of write.
const manyOps = "--max-txn-ops=1000"

func (d dataSet) write(t *testing.T, m *harness.Member) {
	lease := harness.Need(pb.NewLeaseClient(m.Conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 7200}))(t).ID
	for first := 0; first < d.keys+d.olderRevisions; first += 1000 {
		txn := &pb.TxnRequest{}
		for i := range 1000 {
			n := (first + i) % d.keys
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "/registry/events/default/%.12x", sha256.Sum256(keyOf("", n))), Value: valueOf(n, 100)}
			if n < d.leased {
				put.Lease = lease
			}
			txn.Success = append(txn.Success, putOp(put))
		}
		harness.Check(t, harness.Until(harness.Patience, func() error { return errorOf(pb.NewKVClient(m.Conn).Txn(t.Context(), txn)) }))
	}
}

// predicted is the rule of docs/guides/operating.md.
func (d dataSet) predicted(limit int) int {
	return 25_000_000 + 110*(d.keys-d.leased) + 330*d.leased + 50*d.olderRevisions + min(limit/6, 180_000_000)
}

func TestTheSizingRulePredictsThePeak(t *testing.T) {
	if testing.Short() {
		t.Skip("millions of keys need an optimized build")
	}
	for _, c := range []struct {
		limitMiB int
		dataSet
	}{
		{128, dataSet{keys: 300_000}},
		{256, dataSet{keys: 1_000_000}},
		{256, dataSet{keys: 300_000, leased: 300_000}},
		{512, dataSet{keys: 300_000, olderRevisions: 1_500_000}},
		{1024, dataSet{keys: 1_000_000, leased: 500_000, olderRevisions: 500_000}},
		{4096, dataSet{keys: 3_000_000}},
	} {
		t.Run(fmt.Sprintf("%dMiB,%+v", c.limitMiB, c.dataSet), func(t *testing.T) {
			m := start(t, harness.Options{Bin: harness.SubjectBin(), Flags: []string{manyOps, fmt.Sprint("--memory-limit=", c.limitMiB<<20)}}).Members[0]
			restart, sampled := sample(t, m)
			peak, client := 0, pb.NewMaintenanceClient(m.Conn)
			note := func(phase string, err error) {
				harness.Check(t, err)
				own := int(sampled.Swap(0))
				peak = max(peak, own)
				t.Logf("%-10s peak %d MB, then %d MB", phase, own/1e6, harness.Anonymous(m.Pid())/1e6)
			}
			c.write(t, m)
			note("write", nil)
			index := harness.Need(harness.ScrapeSeries(m.ClientURL+"/metrics", "rusd_memory_index_bytes"))(t)
			note("hash", errorOf(client.HashKV(t.Context(), &pb.HashKVRequest{})))
			note("save", drain(client.Snapshot(t.Context(), &pb.SnapshotRequest{})))
			note("defragment", errorOf(client.Defragment(t.Context(), &pb.DefragmentRequest{})))
			m.Kill()
			sampled.Store(0)
			restart()
			note("restart", m.WaitReady(harness.Patience))
			predicted := c.predicted(c.limitMiB << 20)
			t.Logf("the rule gives %d MB, %d%% of the peak; the index reports %.0f MB", predicted/1e6, 100*predicted/peak, index/1e6)
			if predicted < peak*8/10 || predicted > peak*12/10 {
				t.Errorf("the rule is more than 20%% off")
			}
		})
	}
}
