package mixed

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
)

// Of the two kinds of leases, the one expires and the other outlasts any test.
const briefTTL, lastingTTL = 2, 1_000_000

type request = pb.InternalRaftRequest

// client makes one call at a time, on so few keys that clients keep meeting.
type client struct {
	*traffic
	at       *target
	patience time.Duration
	// lease is the lasting one that it holds, or 0.
	lease int64
}

var steps = []struct {
	name    string
	percent int
	take    func(*client) error
}{
	{"put", 22, (*client).put},
	{"delete", 8, (*client).delete},
	{"compare and swap", 14, (*client).compareAndSwap},
	{"transaction", 10, (*client).transact},
	{"list", 20, (*client).list},
	{"lease", 12, (*client).useLease},
	{"brief lease", 3, (*client).abandonLease},
	{"hash", 7, (*client).hash},
	{"compact", 2, (*client).compact},
	{"defragment", 1, (*client).defragment},
	{"snapshot", 1, (*client).snapshot},
}

// inexcusable are the errors that no fault explains.
var inexcusable = []codes.Code{codes.InvalidArgument, codes.DataLoss, codes.Unimplemented, codes.Unauthenticated}

func (c *client) step() {
	dice := rand.N(100)
	for _, step := range steps {
		if dice -= step.percent; dice >= 0 {
			continue
		}
		// A member may change its kind during the call.
		isRusd := c.at.isRusd.Load()
		outcome, err := step.name, step.take(c)
		isRusd = isRusd && c.at.isRusd.Load()
		if err != nil {
			outcome = status.Code(err).String()
		}
		if isRusd {
			c.locked(func() { c.tally[outcome]++ })
		}
		// A user may have been added while the call was under way.
		if isRusd && slices.Contains(inexcusable, status.Code(err)) && !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
			c.t.Errorf("%s at %s: %v", step.name, c.at.name, err)
		}
		if err != nil || rand.N(10) == 0 {
			c.at = c.anyTarget()
		}
		return
	}
}

// ask makes a call and records it.
func (c *client) ask(r *request) (*h.Call, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), c.patience)
	defer cancel()
	made := &h.Call{Member: c.at.name, Request: r}
	err := made.Make(ctx, c.at.conn, c.nowUs)
	c.locked(func() { c.record.Calls = append(c.record.Calls, made) })
	return made, err
}

func (c *client) do(r *request) error {
	_, err := c.ask(r)
	return err
}

func key(n int) []byte { return fmt.Appendf(nil, "key/%d", n) }

func anyKey() []byte { return key(rand.N(8)) }

func everything(revision int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Revision: revision}
}

// recent is a revision that the chronicler has seen.
func (tr *traffic) recent() int64 { return max(1, tr.chronicler.reached.Load()-rand.Int64N(60)) }

func (c *client) putOp(key []byte, lease int64) *pb.RequestOp {
	put := &pb.PutRequest{Key: key, Value: fmt.Append(nil, c.unique.Add(1)), Lease: lease, PrevKv: true}
	if rand.N(20) == 0 {
		// More than a page of etcd's file.
		put.Value = append(put.Value, bytes.Repeat([]byte("."), 5000)...)
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func (c *client) put() error { return c.do(&request{Put: c.putOp(anyKey(), 0).GetRequestPut()}) }

func (c *client) delete() error {
	return c.do(&request{DeleteRange: &pb.DeleteRangeRequest{Key: anyKey(), PrevKv: true}})
}

// compareAndSwap is how Kubernetes writes.
func (c *client) compareAndSwap() error {
	get := &pb.RangeRequest{Key: anyKey()}
	read, err := c.ask(&request{Range: get})
	if err != nil {
		return err
	}
	seen := &pb.Compare_ModRevision{}
	for _, kv := range read.Reply.GetResponseRange().Kvs {
		seen.ModRevision = kv.ModRevision
	}
	return c.do(&request{Txn: &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: get.Key, Target: pb.Compare_MOD, TargetUnion: seen}},
		Success: []*pb.RequestOp{c.putOp(get.Key, 0)},
		Failure: []*pb.RequestOp{rangeOp(get)},
	}})
}

func (c *client) transact() error {
	n := rand.N(5)
	two := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key(n + 1), RangeEnd: key(n + 3)}}
	ops := []*pb.RequestOp{c.putOp(key(n+3), 0), {Request: two}, rangeOp(everything(0)), c.putOp(key(n), 0)}
	return c.do(&request{Txn: &pb.TxnRequest{Success: ops}})
}

func (c *client) list() error {
	list := everything(0)
	list.Limit, list.Serializable = rand.Int64N(2)*4, rand.N(4) == 0
	if rand.N(4) == 0 {
		list.Revision = c.recent()
	}
	return c.do(&request{Range: list})
}

func (c *client) grant(ttl int64) (int64, error) {
	id := c.unique.Add(1)
	if err := c.do(&request{LeaseGrant: &pb.LeaseGrantRequest{ID: id, TTL: ttl}}); err != nil {
		return 0, err
	}
	return id, c.attach(id)
}

func (c *client) attach(lease int64) error {
	puts := []*pb.RequestOp{c.putOp(fmt.Append(nil, "lease/", lease), lease), c.putOp(anyKey(), lease)}
	return c.do(&request{Txn: &pb.TxnRequest{Success: puts}})
}

func (c *client) abandonLease() error {
	_, err := c.grant(briefTTL)
	return err
}

func (c *client) useLease() (err error) {
	switch {
	case c.lease == 0:
		c.lease, err = c.grant(lastingTTL)
	case rand.N(2) == 0:
		err = c.attach(c.lease)
	default:
		c.lease, err = 0, c.do(&request{LeaseRevoke: &pb.LeaseRevokeRequest{ID: c.lease}})
	}
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		c.t.Errorf("%s has lost a lease", c.at.name)
	}
	return err
}

func (c *client) compact() error {
	return c.do(&request{Compaction: &pb.CompactionRequest{Revision: c.recent()}})
}

// hash asks two members, whatever they are going through. All that have
// compacted alike have to say the same.
func (c *client) hash() error {
	revision := c.chronicler.reached.Load()
	for _, at := range []*target{c.at, c.anyTarget()} {
		got, err := pb.NewMaintenanceClient(at.conn).HashKV(within(c.t, c.patience), &pb.HashKVRequest{Revision: revision})
		if err != nil {
			return err
		}
		c.locked(func() {
			span := [2]int64{revision, got.CompactRevision}
			if other, known := c.hashes[span]; known && other != got.Hash {
				c.t.Errorf("%s has %v; before it was hash %d", at.name, got, other)
			}
			c.hashes[span] = got.Hash
		})
	}
	return nil
}

func (c *client) defragment() error {
	_, err := pb.NewMaintenanceClient(c.at.conn).Defragment(within(c.t, c.patience), &pb.DefragmentRequest{})
	return err
}

func (c *client) snapshot() error {
	stream, err := pb.NewMaintenanceClient(c.at.conn).Snapshot(within(c.t, c.patience), &pb.SnapshotRequest{})
	var file []byte
	for err == nil {
		var part *pb.SnapshotResponse
		part, err = stream.Recv()
		file = append(file, part.GetBlob()...)
	}
	if err != io.EOF {
		return err
	}
	if sum := sha256.Sum256(file[:max(0, len(file)-sha256.Size)]); !bytes.HasSuffix(file, sum[:]) {
		c.t.Errorf("the snapshot of %s, of %d bytes, does not end in its hash", c.at.name, len(file))
	}
	return nil
}

// ballast writes a large value, outside of what is listed.
func (tr *traffic) ballast(m *h.Member) error {
	c := &client{traffic: tr, at: &target{name: m.Name, conn: m.Conn}, patience: time.Second}
	return c.do(&request{Put: &pb.PutRequest{Key: []byte("0"), Value: fmt.Appendf(nil, "%65536d", c.unique.Add(1))}})
}
