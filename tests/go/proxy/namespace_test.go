package proxy

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	election "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	h "rusd/tests/harness"
)

func TestANamespaceCannotBeLeft(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		proxy := start(t, "grpc-proxy", member.Addr, "--namespace=ns/")
		ctx, outside, inside := proxy.ctx, h.Connect(t, member.Server, ""), h.Connect(t, proxy.Server, "").Client
		events := proxy.watch(&pb.WatchCreateRequest{RangeEnd: []byte{0}})
		foreign := h.Need(outside.Client.Grant(ctx, 600))(t).ID
		h.Need(outside.Client.Grant(ctx, 600))(t)
		keys := []string{"", "e/1", "\x00", "/1", "ns", "ns.", "ns0", "\xff\xff"}
		for _, key := range keys[1:] {
			h.Need(outside.Client.Put(ctx, key, "secret", clientv3.WithLease(foreign)))(t)
		}
		before := outside.Keys(t, 0)

		for _, key := range keys {
			for _, end := range []string{"", "\x00", "\xff\xff\xff"} {
				span := clientv3.WithRange(end)
				if got, err := inside.Get(ctx, key, span); err == nil {
					equal(t, got.Count, 0)
				}
				inside.Delete(ctx, key, span)
				ops := []clientv3.Op{clientv3.OpGet(key, span), clientv3.OpDelete(key, span)}
				isSecret := []clientv3.Cmp{clientv3.Compare(clientv3.Value(key), "=", "secret").WithRange(end)}
				got, err := inside.Txn(ctx).Then(clientv3.OpTxn(isSecret, nil, ops)).Commit()
				if equal(t, err != nil, key == ""); err == nil {
					nested := got.Responses[0].GetResponseTxn()
					equal(t, nested.Succeeded || nested.Responses[0].GetResponseRange().Count > 0, false)
				}
			}
		}

		own := h.Need(inside.Grant(ctx, 600))(t).ID
		equal(t, fmt.Sprint(h.Need(inside.Leases(ctx))(t).Leases), fmt.Sprint([]clientv3.LeaseStatus{{ID: own}}))
		equal(t, len(h.Need(inside.TimeToLive(ctx, foreign, clientv3.WithAttachedKeys()))(t).Keys), 0)
		contains(t, errorOf(inside.Revoke(ctx, foreign)), "permission denied")

		locks, elections := lock.NewLockClient(proxy.conn), election.NewElectionClient(proxy.conn)
		stolen := &election.LeaderKey{Name: []byte("e"), Key: []byte("e/1"), Rev: 2, Lease: int64(foreign)}
		contains(t, errorOf(elections.Leader(ctx, &election.LeaderRequest{Name: stolen.Name})), "no leader")
		contains(t, errorOf(elections.Proclaim(ctx, &election.ProclaimRequest{Leader: stolen})), "not leader")
		h.Need(elections.Resign(ctx, &election.ResignRequest{Leader: stolen}))(t)
		h.Need(locks.Unlock(ctx, &lock.UnlockRequest{Key: stolen.Key}))(t)
		// An empty key gets no prefix, so the cluster must refuse it.
		keyless := &election.LeaderKey{Name: stolen.Name, Lease: int64(foreign)}
		equal(t, errorOf(elections.Proclaim(ctx, &election.ProclaimRequest{Leader: keyless})) != nil, true)
		equal(t, errorOf(inside.Txn(ctx).Then(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("", "")}, nil)).Commit()) != nil, true)
		held := h.Need(locks.Lock(ctx, &lock.LockRequest{Lease: int64(own)}))(t)
		equal(t, string(events.next().Events[0].Kv.Key), string(held.Key))
		won := h.Need(elections.Campaign(ctx, &election.CampaignRequest{Name: stolen.Name, Lease: int64(own)}))(t)
		observed := h.Need(h.Need(elections.Observe(ctx, &election.LeaderRequest{Name: stolen.Name}))(t).Recv())(t)
		equal(t, string(observed.Kv.Key), string(won.Leader.Key))
		h.Need(inside.Revoke(ctx, own))(t)

		snapshot := h.Need(pb.NewMaintenanceClient(proxy.conn).Snapshot(ctx, &pb.SnapshotRequest{}))(t)
		contains(t, errorOf(snapshot.Recv()), "--namespace does not serve")
		contains(t, proxy.conn.Invoke(ctx, "/rusdpb.Usage/Sizes", &pb.StatusRequest{}, &pb.StatusRequest{}), "--namespace does not serve")
		equal(t, outside.Keys(t, 0), before)
	})
}
