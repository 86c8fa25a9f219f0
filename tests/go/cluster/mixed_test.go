package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"rusd/tests/harness"
)

// TestMixed_O01_O02_C01_C06_M06 moves a cluster from one server to the other
// as an operator would: a member of the other kind joins, gets a vote, leads,
// changes the membership, and hands over again.
func TestMixed_O01_O02_C01_C06_M06(t *testing.T) {
	etcd, rusd := harness.Options{Bin: harness.EtcdBin()}, harness.Options{Bin: harness.SubjectBin()}
	for _, c := range []struct {
		title            string
		founders, joiner harness.Options
	}{
		{"a rusd joins etcd", etcd, rusd},
		{"an etcd joins rusd", rusd, etcd},
	} {
		t.Run(c.title, func(t *testing.T) {
			t.Parallel()
			m := &mixed{T: t}
			m.Cluster = found(t, c.founders)
			m.visit(c.joiner, c.founders)
		})
	}
}

// mixed is a cluster of both kinds. What must succeed ends the test if it
// fails.
type mixed struct {
	*testing.T
	*harness.Cluster
	writes int
}

func (m *mixed) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *mixed) visit(joiner, founder harness.Options) {
	first := m.Members[0]
	kept := m.grant(first, 600)
	for range 20 {
		m.write(first, kept)
	}
	guest := m.join(joiner, first)
	for _, member := range m.Members {
		m.write(member, kept)
		m.renew(member, kept)
	}
	m.same()

	m.must(m.Lead(guest))
	brief := m.grant(first, 1)
	m.write(guest, brief)
	for _, member := range m.Members {
		m.write(member, kept)
		m.renew(member, kept)
	}
	m.expired(first, brief)
	m.compact(guest)
	// At the compacted revision itself each member soon keeps the hash of what
	// it has removed.
	m.write(guest, kept)
	m.same()

	// The guest sends a whole log to a member of the founders' kind.
	fifth := m.join(founder, guest)
	m.write(fifth, kept)
	m.same()
	m.must(m.Remove(fifth, guest))

	// What is written while the guest is away reaches it by the log.
	m.must(m.Lead(first))
	guest.Kill()
	for range 20 {
		m.write(first, kept)
	}
	m.must(guest.Restart())
	m.write(guest, kept)
	m.same()
}

// join adds a learner, starts it, waits until it has the log, and gives it a
// vote.
func (m *mixed) join(kind harness.Options, asked *harness.Member) *harness.Member {
	m.Helper()
	joined, err := m.Reserve(kind)
	m.must(err)
	m.must(m.AddLearner(joined, asked))
	if here, there := m.keys(joined, true), m.keys(asked, true); !proto.Equal(here, there) {
		m.Fatalf("the learner has %v\nnot %v", here, there)
	}
	m.must(m.Promote(joined, asked))
	return joined
}

// write makes a transaction that creates a key, changes it and deletes another,
// and reads the key back.
func (m *mixed) write(at *harness.Member, lease int64) {
	m.Helper()
	ctx, cancel := soon()
	defer cancel()
	m.writes++
	key, last := fmt.Appendf(nil, "k%03d", m.writes), fmt.Appendf(nil, "k%03d", m.writes-3)
	kv := pb.NewKVClient(at.Conn)
	_, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: []byte(at.Name), Lease: lease})
	m.must(err)
	done, err := kv.Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Key: key, Target: pb.Compare_VERSION, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Version{Version: 1},
		}},
		Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: []byte("again"), Lease: lease}}},
			{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: last}}},
		},
	})
	m.must(err)
	got, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
	m.must(err)
	if !done.Succeeded || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "again" {
		m.Fatalf("%s: %v, then %v", at.Name, done, got)
	}
}

func (m *mixed) grant(at *harness.Member, ttl int64) int64 {
	m.Helper()
	ctx, cancel := soon()
	defer cancel()
	granted, err := pb.NewLeaseClient(at.Conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
	m.must(err)
	return granted.ID
}

// renew keeps a lease alive and asks for its time, both of which only the
// leader knows.
func (m *mixed) renew(at *harness.Member, lease int64) {
	m.Helper()
	ctx, cancel := soon()
	defer cancel()
	client := pb.NewLeaseClient(at.Conn)
	stream, err := client.LeaseKeepAlive(ctx)
	m.must(err)
	m.must(stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}))
	kept, err := stream.Recv()
	m.must(err)
	left, err := client.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true})
	m.must(err)
	if kept.TTL != 600 || left.GrantedTTL != 600 || left.TTL < 590 || len(left.Keys) == 0 {
		m.Fatalf("%s: kept alive %v, time to live %v", at.Name, kept, left)
	}
}

// expired waits until the leader has revoked the lease.
func (m *mixed) expired(at *harness.Member, lease int64) {
	m.Helper()
	m.must(harness.Until(harness.Patience, func() error {
		ctx, cancel := soon()
		defer cancel()
		left, err := pb.NewLeaseClient(at.Conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease})
		// etcd also reports -1 for a lease whose revocation is a second late.
		if err == nil && (left.TTL != -1 || left.GrantedTTL != 0) {
			err = fmt.Errorf("the lease is still there: %v", left)
		}
		return err
	}))
}

// compact forgets what was before now, on all members.
func (m *mixed) compact(at *harness.Member) {
	m.Helper()
	revision := m.keys(at, false).Header.Revision
	ctx, cancel := soon()
	defer cancel()
	_, err := pb.NewKVClient(at.Conn).Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: true})
	m.must(err)
}

func (m *mixed) keys(at *harness.Member, serializable bool) *pb.RangeResponse {
	m.Helper()
	ctx, cancel := soon()
	defer cancel()
	all, err := pb.NewKVClient(at.Conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: serializable})
	m.must(err)
	all.Header = &pb.ResponseHeader{Revision: all.Header.Revision}
	return all
}

// same compares what the members that run have: keys, their hash, and leases.
func (m *mixed) same() {
	m.Helper()
	var first string
	for _, member := range m.Members {
		if !member.Running() {
			continue
		}
		// A linearizable read waits until the member has all that is committed.
		keys := m.keys(member, false)
		ctx, cancel := soon()
		defer cancel()
		hash, err := pb.NewMaintenanceClient(member.Conn).HashKV(ctx, &pb.HashKVRequest{Revision: keys.Header.Revision})
		m.must(err)
		leases, err := pb.NewLeaseClient(member.Conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		m.must(err)
		has := fmt.Sprint("hash ", hash.Hash, " at ", hash.HashRevision, " from ", hash.CompactRevision, "\n", leases.Leases, "\n", keys)
		if first == "" {
			first = has
		} else if has != first {
			m.Errorf("%s has %s\n%s has %s", m.Members[0].Name, first, member.Name, has)
		}
	}
}

// TestAnEtcdThatRestartsBeforeItsFirstEntryGetsASnapshot has an etcd that knows no peer, and so refuses every stream.
func TestAnEtcdThatRestartsBeforeItsFirstEntryGetsASnapshot(t *testing.T) {
	t.Parallel()
	kind := rusd()
	kind.Flags = []string{"--snapshot-catchup-entries=1", "--engine-persist-interval=100ms", "--checkpoint-interval=0"}
	c := harness.Need(harness.StartCluster([]harness.Options{kind}, quick...))(t)
	defer c.Close()
	leader, joiner := c.Members[0], harness.Need(c.Reserve(etcd()))(t)
	harness.Check(t, harness.Until(harness.Patience, func() error {
		ctx, cancel := soon()
		defer cancel()
		if _, err := pb.NewKVClient(leader.Conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}); err != nil {
			return err
		}
		cut, err := harness.ScrapeSeries(leader.ClientURL+"/metrics", "rusd_raft_log_begins_after_index")
		if err == nil && cut == 0 {
			return errors.New("the log is still complete")
		}
		return err
	}))
	harness.Check(t, leader.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
		_, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{joiner.PeerURL}, IsLearner: true})
		return err
	}))
	// It gets no snapshot while it cannot be dialed.
	port := harness.Need(harness.FreePorts(1))(t)[0]
	c.Flags = []string{fmt.Sprintf("--listen-peer-urls=http://127.0.0.1:%d", port)}
	harness.Check(t, c.Launch(joiner, leader))
	awaitLog(t, joiner.Server, "serving peer traffic")
	joiner.Kill()

	joiner.AddFlags("--listen-peer-urls=" + joiner.PeerURL)
	harness.Check(t, joiner.Restart())
	harness.Check(t, joiner.CatchUp(leader))
}
