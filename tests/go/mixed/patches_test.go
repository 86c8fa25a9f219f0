package mixed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	h "rusd/tests/harness"
)

// TestInPlacePatches sends the requests that etcd's patches apply differently to
// an etcd member, before and after members are adopted and reverted.
func TestInPlacePatches(t *testing.T) {
	t.Parallel()
	for _, etcd := range adoptable {
		if testing.Short() && etcd != etcd365 {
			continue
		}
		inPlace(t, string(etcd), etcd, func(t *testing.T) {
			v := newMover(t, etcd, move{secure: true, killed: true})
			v.found()
			first, second, stays := v.present[0], v.present[1], v.present[2]
			addUser(t, stays, "alice")
			writeOnly := &authpb.Permission{PermType: authpb.Permission_WRITE, Key: []byte("write-only")}
			insist(t, pb.NewAuthClient(stays.Conn).RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "alice", Perm: writeOnly})
			for _, m := range []*h.Member{first, second} {
				v.exchange(m, rusd, false)
				v.sendPatchSensitive(stays)
			}
			// The rules must outlast a time without any etcd member.
			v.exchange(stays, rusd, false)
			v.exchange(first, etcd, false)
			v.sendPatchSensitive(first)
		})
	}
}

func putOf(put *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func nested(op *pb.RequestOp) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{op}}}}
}

// sendPatchSensitive checks each answer of an etcd member against its patch, and
// that all members have applied the requests alike.
func (v *mover) sendPatchSensitive(at *h.Member) {
	t, kv := v.t, pb.NewKVClient(at.Conn)
	h.Check(t, v.Lead(at))
	isOld := v.etcd == etcd3521 || v.etcd == etcd365
	send := func(ctx context.Context, op *pb.RequestOp, isApplied bool, refusal error) {
		var err error
		h.Check(t, h.Until(h.Patience, func() error {
			if _, err = kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{op}}); isTransient(err) {
				return err
			}
			return nil
		}))
		if isApplied && err != nil || !isApplied && !errors.Is(err, refusal) {
			t.Errorf("%s answers %v to %v", v.etcd, err, op)
		}
	}

	lease := insist(t, pb.NewLeaseClient(at.Conn).LeaseGrant, &pb.LeaseGrantRequest{TTL: lastingTTL}).ID
	insist(t, kv.Put, &pb.PutRequest{Key: []byte("roots"), Lease: lease})
	token := insist(t, pb.NewAuthClient(at.Conn).Authenticate, &pb.AuthenticateRequest{Name: "alice", Password: password}).Token
	alice := metadata.AppendToOutgoingContext(within(t, h.Patience), "token", token)
	for _, op := range []*pb.RequestOp{
		nested(putOf(&pb.PutRequest{Key: []byte("forbidden")})),
		putOf(&pb.PutRequest{Key: []byte("write-only"), PrevKv: true}),
		putOf(&pb.PutRequest{Key: []byte("write-only"), Lease: lease}),
	} {
		send(alice, op, isOld, rpctypes.ErrGRPCPermissionDenied)
	}

	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: at.ID, Alarm: pb.AlarmType_NOSPACE}
	insist(t, pb.NewMaintenanceClient(at.Conn).Alarm, alarm)
	send(within(t, h.Patience), nested(putOf(&pb.PutRequest{Key: []byte("full")})), isOld || v.etcd == etcd370, rpctypes.ErrGRPCNoSpace)
	alarm.Action = pb.AlarmRequest_DEACTIVATE
	insist(t, pb.NewMaintenanceClient(at.Conn).Alarm, alarm)

	v.updateLearner(at, isOld)
	sameState(t, v.present)
}

// updateLearner changes the URL of a learner that never starts. Older patches list it as a voter afterwards.
func (v *mover) updateLearner(at *h.Member, becomesVoter bool) {
	t, cluster := v.t, pb.NewClusterClient(at.Conn)
	// etcd derives the ID from the URL and the current second, and refuses the ID of a removed member.
	v.learners++
	add := &pb.MemberAddRequest{PeerURLs: []string{fmt.Sprint("https://10.0.1.254:", 100+v.learners)}, IsLearner: true}
	id := h.Need(cluster.MemberAdd(within(t, h.Patience), add))(t).Member.ID
	insist(t, cluster.MemberUpdate, &pb.MemberUpdateRequest{ID: id, PeerURLs: []string{"https://10.0.1.254:2"}})
	for _, m := range v.present {
		listed := insist(t, pb.NewClusterClient(m.Conn).MemberList, &pb.MemberListRequest{Linearizable: true}).Members
		updated := listed[slices.IndexFunc(listed, func(member *pb.Member) bool { return member.ID == id })]
		if got, want := fmt.Sprint(updated.PeerURLs, updated.IsLearner), fmt.Sprint("[https://10.0.1.254:2] ", !becomesVoter); got != want {
			t.Errorf("%s (%s) lists the learner as %s, not %s", m.Name, v.kinds[m], got, want)
		}
	}
	h.Need(cluster.MemberRemove(within(t, h.Patience), &pb.MemberRemoveRequest{ID: id}))(t)
}
