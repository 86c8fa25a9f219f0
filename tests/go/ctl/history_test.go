package ctl

import (
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func (g governed) putBytes(key string, size int) error {
	_, err := pb.NewKVClient(g.Members[0].Conn).Put(g.t.Context(), &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)})
	return err
}

func (g governed) deleteAndCompact(key string) {
	g.t.Helper()
	kv := pb.NewKVClient(g.Members[0].Conn)
	deleted := h.Need(kv.DeleteRange(g.t.Context(), &pb.DeleteRangeRequest{Key: []byte(key)}))(g.t)
	h.Need(kv.Compact(g.t.Context(), &pb.CompactionRequest{Revision: deleted.Header.Revision, Physical: true}))(g.t)
}

func TestHistoryOfOnePrefixRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd("--quota-backend-bytes=4MB"))
	g.ctl(g.Members[0], "quota set /a/ --max-bytes 100kB")
	// Together they are twice the cluster's quota, and all are in flight at once.
	results := make(chan error, 400)
	for range cap(results) {
		go func() { results <- g.putBytes("/a/k", 20_000) }()
	}
	for range cap(results) {
		if err := <-results; err != nil && lacks(err, "too many requests") != nil {
			g.exhausted(err, "the history of the prefix")
		}
	}
	var err error
	for n := 0; n < 100 && err == nil; n++ {
		err = g.putBytes("/a/k", 90_000)
	}
	g.exhausted(err, "the history of the prefix")
	// This one does not fit the cluster's quota either.
	g.exhausted(g.putBytes("/a/k", 1_400_000), `quota exceeded for prefix "/a/"`)
	h.Check(t, g.putBytes("/other", 20_000))
	g.deleteAndCompact("/a/k")
	h.Check(t, g.putBytes("/a/k", 90_000))
}

func TestHistoryBoundRefusesAlikeOnEveryRoute(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd())
	m := g.Members[0]
	h.Check(t, g.putBytes("/a/k", 2000))
	g.ctl(m, "quota set /a/ --max-history-bytes 1kB --no-enforce")
	h.Check(t, g.putBytes("/a/k", 2000))
	h.Check(t, lacks(g.ctl(m, "quota set /a/ --max-history-bytes 1kB"), "alreadyover"))
	g.exhausted(g.put(m, "/a/new"), "the limit is 1000 bytes of history")
	// L2EvbA== is /a/l.
	for path, body := range map[string]string{
		"kv/put":            `{"key": "L2EvbA=="}`,
		"lock/lock":         `{"name": "L2EvbA=="}`,
		"election/campaign": `{"name": "L2EvbA=="}`,
		"election/proclaim": `{"leader": {"name": "L2E=", "key": "L2EvbA==", "rev": 2, "lease": 1}}`,
	} {
		response := h.Need(http.Post(m.ClientURL+"/v3/"+path, "application/json", strings.NewReader(body)))(t)
		response.Body.Close()
		if response.StatusCode != http.StatusTooManyRequests {
			t.Errorf("%s: %s", path, response.Status)
		}
	}
	if left := h.Need(pb.NewLeaseClient(m.Conn).LeaseLeases(t.Context(), &pb.LeaseLeasesRequest{}))(t); len(left.Leases) != 0 {
		t.Errorf("the refusals have left %v", left.Leases)
	}
	const listed = `"max_keys":null,"bytes":2015,"max_bytes":null,"dry_run":false,"exceeded":5,"history_bytes":2015,"max_history_bytes":1000`
	h.Check(t, lacks(g.ctl(m, "quota list -w json"), listed))
	h.Check(t, lacks(fetchAnew(t, m.ClientURL+"/metrics"), `rusd_policy_exceeded_total{kind="quota",mode="enforce"} 5`))
	g.deleteAndCompact("/a/k")
	h.Check(t, g.put(m, "/a/new"))
}

func TestSupportOfAStoppedMemberIsRememberedAcrossARestart(t *testing.T) {
	t.Parallel()
	g := startGoverned(t, ofRusd())
	m, other := g.Members[0], g.addLearner()
	other.Kill()
	m.Kill()
	h.Check(t, m.Restart())
	h.Check(t, m.WaitReady(h.Patience))
	g.ctl(m, "quota set /a/ --max-history-bytes 1MB")
}
