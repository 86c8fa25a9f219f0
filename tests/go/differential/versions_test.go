package differential

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

func TestKeysOnlyHasTheLeaseBefore37_KVR07(t *testing.T) {
	needsRusd(t)
	for version, hasLease := range map[string]bool{"3.5.21": true, "3.6.14": true, "3.7.1": false} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			member := h.Need(h.Start(h.Options{Bin: h.SubjectBin(), Flags: []string{"--report-version=" + version}}))(t)
			defer member.Close()
			checkKeysOnly(t, h.Connect(t, member, "").Client, hasLease)
		})
	}
}

func checkKeysOnly(t *testing.T, client *clientv3.Client, hasLease bool) {
	ctx, keysOnly, all := t.Context(), clientv3.WithKeysOnly(), clientv3.WithPrefix()
	lease := h.Need(client.Grant(ctx, 600))(t).ID
	revision := h.Need(client.Put(ctx, "k", "v", clientv3.WithLease(lease)))(t).Header.Revision
	expect := func(what string, got *clientv3.GetResponse, value string, hasLease bool) {
		t.Helper()
		want := fmt.Sprint("k=", value, " ", hasLease)
		if kv := got.Kvs[0]; fmt.Sprintf("%s=%s %t", kv.Key, kv.Value, kv.Lease == int64(lease)) != want {
			t.Errorf("%s: got %v, want %s", what, kv, want)
		}
	}
	expect("one key", h.Need(client.Get(ctx, "k", keysOnly))(t), "", hasLease)
	newestFirst := clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)
	expect("sorted", h.Need(client.Get(ctx, "k", all, keysOnly, newestFirst))(t), "", hasLease)
	reads := []clientv3.Op{clientv3.OpGet("k", keysOnly), clientv3.OpGet("k")}
	read := h.Need(client.Txn(ctx).Then(reads...).Commit())(t)
	expect("a reading transaction", (*clientv3.GetResponse)(read.Responses[0].GetResponseRange()), "", hasLease)
	absent := []clientv3.Cmp{clientv3.Compare(clientv3.Version("k"), "=", 0)}
	written := h.Need(client.Txn(ctx).Then(clientv3.OpTxn(absent, nil, reads), clientv3.OpPut("k", "w")).Commit())(t)
	nested := written.Responses[0].GetResponseTxn().Responses
	expect("a writing transaction", (*clientv3.GetResponse)(nested[0].GetResponseRange()), "", hasLease)
	expect("its other range", (*clientv3.GetResponse)(nested[1].GetResponseRange()), "v", true)
	expect("an old revision", h.Need(client.Get(ctx, "k", all, keysOnly, clientv3.WithRev(revision)))(t), "", hasLease)
}
