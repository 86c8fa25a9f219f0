package neighbours

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	h "rusd/tests/harness"
)

func then(operations ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: operations} }

func putOp(put *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

// deepest is a put in as many transactions as etcd allows.
func deepest() *pb.TxnRequest {
	deep := then(putOp(&pb.PutRequest{Key: []byte("deep")}))
	for range 127 {
		deep = then(&pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: deep}})
	}
	return deep
}

func TestPermissionsOnOneKeyStandInEtcdsOrder_A13(t *testing.T) {
	s := found(t, etcd())
	m, auth, dice := s.join(rusd()), pb.NewAuthClient(s.leader.Conn), rand.New(rand.NewPCG(1, 2))
	for keys := 2; keys <= 20; keys += h.Size(3, 1) {
		role := fmt.Sprint("on ", keys, " keys")
		call(s, auth.RoleAdd, &pb.AuthRoleAddRequest{Name: role})
		for range 60 {
			granted := &authpb.Permission{Key: []byte{byte(1 + dice.IntN(keys))}, RangeEnd: []byte{byte(100 + dice.IntN(20))}}
			call(s, auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: granted})
		}
	}
	s.agrees(m)
}

func TestALeaderTakesWhatEtcdForwards_C06_L01(t *testing.T) {
	const slow = "--election-timeout=4000"
	s := found(t, rusd(slow))
	m := s.join(etcd(slow))
	h.Check(t, s.Promote(m, s.leader))
	granted := call(s, pb.NewLeaseClient(m.Conn).LeaseGrant, &pb.LeaseGrantRequest{TTL: 1})
	left := call(s, pb.NewLeaseClient(s.leader.Conn).LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: granted.ID})
	if granted.TTL != 6 || left.GrantedTTL != 6 {
		t.Errorf("etcd grants %v, and rusd keeps %v", granted, left)
	}
	call(s, pb.NewKVClient(m.Conn).Txn, deepest())
	_, err := try(s, pb.NewClusterClient(m.Conn).MemberPromote, &pb.MemberPromoteRequest{ID: m.ID})
	s.mustSay(fmt.Sprint(err), "can only promote a learner")
}

func TestWhatOnlyEtcdProposesIsAppliedAlike(t *testing.T) {
	// The log begins with the entries of 3.5.
	server := filepath.Join(t.TempDir(), "etcd")
	h.Check(t, os.Symlink(older("3.5").Bin, server))
	s := found(t, h.Options{Bin: server})
	h.Check(t, s.leader.Terminate(h.Patience))
	h.Check(t, os.Remove(server))
	h.Check(t, os.Symlink(older("3.6").Bin, server))
	h.Check(t, s.leader.Restart())
	m := s.join(rusd(asRoot...))

	call(s, pb.NewKVClient(s.leader.Conn).Txn, deepest())
	s.enableAuth()
	for _, method := range []string{"UserGet", "UserAdd", "RoleAdd", "RoleDelete"} {
		err := s.leader.Conn.Invoke(t.Context(), "/etcdserverpb.Auth/"+method, wrapperspb.Bytes([]byte{0xff}), &emptypb.Empty{})
		s.mustSay(fmt.Sprint(err), "user name is empty")
	}
	s.agrees(m)
}

// PP-55.
func TestWhatEtcdWouldDieOfOrApplyOtherwiseIsNotProposed(t *testing.T) {
	s := found(t, rusd("--report-version=3.6.14"))
	s.join(older("3.6"))
	kv, key := pb.NewKVClient(s.leader.Conn), []byte("key")
	s.put("key", "first")
	refused := func(_ any, err error) string { return fmt.Sprint(err) }

	wipe := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte{0}}}
	keep := putOp(&pb.PutRequest{Key: key, IgnoreValue: true})
	s.mustSay(refused(try(s, kv.Txn, then(&pb.RequestOp{Request: wipe}, keep))), "while the cluster has members of etcd")
	call(s, kv.Txn, &pb.TxnRequest{Success: []*pb.RequestOp{keep}, Failure: []*pb.RequestOp{{Request: wipe}}})
	long := &pb.AuthRoleAddRequest{Name: strings.Repeat("n", 32_769)}
	s.mustSay(refused(try(s, pb.NewAuthClient(s.leader.Conn).RoleAdd, long)), "32768 bytes")
	odd := &pb.MemberUpdateRequest{ID: s.leader.ID, PeerURLs: []string{"unix://a:b"}}
	s.mustSay(refused(try(s, pb.NewClusterClient(s.leader.Conn).MemberUpdate, odd)), "URLs are invalid")
	unknown := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: 7}
	s.mustSay(refused(try(s, pb.NewMaintenanceClient(s.leader.Conn).Alarm, unknown)), "unknown alarm")

	writeAndRead := func(revision int64) *pb.TxnRequest {
		read := &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, Revision: revision}}
		return then(putOp(&pb.PutRequest{Key: key}), &pb.RequestOp{Request: read})
	}
	s.mustSay(refused(try(s, kv.Txn, writeAndRead(1000))), "future revision")
	s.mustSay(call(s, kv.Txn, writeAndRead(2)).Responses[1].GetResponseRange().String(), "first")
	s.agrees(s.leader)
}
