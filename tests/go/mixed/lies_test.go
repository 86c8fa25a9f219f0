package mixed

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	h "rusd/tests/harness"
)

// TestLiesAreFound records a few calls to the real etcd, and alters the record
// as a broken store would.
func TestLiesAreFound(t *testing.T) {
	t.Parallel()
	truth := shortRecord(t)
	const put, read, grant, revoke, lastPut = 0, 1, 2, 4, 5
	e := truth.History
	// Revision 2 is a put, 3 attaches two keys, 4 revokes them, 5 is a put.
	events := func(events ...*mvccpb.Event) *pb.WatchResponse { return &pb.WatchResponse{Events: events} }
	progress := func(revision int64) *pb.WatchResponse {
		return &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: revision}}
	}
	shows := func(responses ...*pb.WatchResponse) func(*h.Record) {
		return func(r *h.Record) {
			r.Watches = []*h.Watch{{Request: truth.Watches[0].Request, Responses: responses, ReceivedUs: make([]int64, len(responses))}}
		}
	}
	before := func(kv *mvccpb.KeyValue) *mvccpb.Event {
		return &mvccpb.Event{Type: e[3].Type, Kv: e[3].Kv, PrevKv: kv}
	}
	for _, lie := range []struct {
		title, breaks string
		tell          func(*h.Record)
	}{
		{"the truth", "", func(*h.Record) {}},
		{"the truth in parts", "", shows(events(e[0]), progress(2), events(e[1:]...), progress(5))},
		{"answers that never came", "", func(r *h.Record) { r.Calls[put].Reply, r.Calls[revoke].Reply = nil, nil }},
		{"a write that nobody made", "Asked", func(r *h.Record) { r.Calls = r.Calls[:lastPut] }},
		{"a doubled write", "Asked", func(r *h.Record) {
			again := proto.CloneOf(e[5])
			again.Kv.ModRevision++
			again.Kv.Version++
			r.Calls[lastPut].Reply, r.History = nil, append(r.History, again)
		}},
		{"a key that outlives its lease", "Asked", func(r *h.Record) { r.History = slices.Delete(r.History, 3, 4) }},
		{"a lost write", "Answered", func(r *h.Record) { r.History = e[:5] }},
		{"a wrong value", "Answered", func(r *h.Record) { r.Calls[read].Reply.GetResponseRange().Kvs[0].Value = nil }},
		{"a stale read", "RealTime", func(r *h.Record) { r.Calls[read].StartUs, r.Calls[read].EndUs = 1e12, 1e12 }},
		{"a lease that ends early", "RealTime", func(r *h.Record) { r.Calls = slices.Delete(r.Calls, revoke, revoke+1) }},
		{"a lease that was never granted", "Asked", func(r *h.Record) { r.Calls = slices.Delete(r.Calls, grant, grant+1) }},
		{"events out of order", "Ordered", shows(events(e[1], e[2], e[0]))},
		{"an event twice", "Unique", shows(events(e[0]), events(e...))},
		{"half a revision", "Atomic", shows(events(e[:2]...), events(e[2:]...))},
		{"a late beginning", "Resumable", shows(events(e[1:]...))},
		{"a compaction that never was", "Resumable", shows(&pb.WatchResponse{Canceled: true, CompactRevision: 4})},
		{"a gap", "Reliable", shows(events(e[0]), events(e[3:]...))},
		{"no previous value", "PrevKv", shows(events(e[:3]...), events(before(nil), e[4]))},
		{"another previous value", "PrevKv", shows(events(e[:3]...), events(before(e[0].Kv), e[4]))},
		{"progress ahead of events", "Progress", shows(events(e[0]), progress(3))},
		{"progress backwards", "Progress", shows(events(e...), progress(4))},
		{"progress beyond the store", "Progress", shows(events(e...), progress(6))},
	} {
		told := &h.Record{Watches: truth.Watches, History: slices.Clone(e)}
		for _, c := range truth.Calls {
			own := *c
			own.Reply = proto.CloneOf(c.Reply)
			told.Calls = append(told.Calls, &own)
		}
		lie.tell(told)
		if err := told.Check(); (err == nil) != (lie.breaks == "") || !strings.HasPrefix(fmt.Sprint(err), lie.breaks) {
			t.Errorf("%s breaks %q, but the verdict is: %v", lie.title, lie.breaks, err)
		}
	}
}

func shortRecord(t *testing.T) *h.Record {
	cluster := h.Need(h.StartCluster([]h.Options{etcd37.options()}))(t)
	defer cluster.Close()
	tr := newTraffic(t)
	c := &client{traffic: tr, at: &target{conn: cluster.Members[0].Conn}, patience: h.Patience}
	h.Check(t, errors.Join(c.put(), c.do(&request{Range: everything(0)})))
	lease := h.Need(c.grant(lastingTTL))(t)
	h.Check(t, errors.Join(c.do(&request{LeaseRevoke: &pb.LeaseRevokeRequest{ID: lease}}), c.put()))
	tr.chronicle.Go(func() { tr.chronicler.watch(tr.chronicle.ctx, c.at) })
	h.Check(t, tr.chronicler.await(5))
	tr.chronicle.stop()
	return &tr.record
}
