package harness

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Record is what clients asked and were told, as tests/history/src/recorded
// describes it.
type Record struct {
	Calls   []*Call
	Watches []*Watch
	History []*mvccpb.Event
}

// Call is one request and its outcome.
type Call struct {
	Member                   string
	Request                  *pb.InternalRaftRequest
	StartUs, EndUs, Revision int64
	// Reply is nil if the call failed.
	Reply *pb.ResponseOp
}

// Watch is one watch and all that it received.
type Watch struct {
	Member     string
	Request    *pb.WatchCreateRequest
	Responses  []*pb.WatchResponse
	ReceivedUs []int64
}

// Make sends the request once, and fills in the times and the outcome.
func (c *Call) Make(ctx context.Context, conn *grpc.ClientConn, nowUs func() int64) error {
	r := c.Request
	c.StartUs = nowUs()
	kv, leases := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	var answer interface{ GetHeader() *pb.ResponseHeader }
	var err error
	reply := &pb.ResponseOp{}
	switch {
	case r.Range != nil:
		answer, err = kv.Range(ctx, r.Range)
		reply.Response = &pb.ResponseOp_ResponseRange{ResponseRange: answer.(*pb.RangeResponse)}
	case r.Put != nil:
		answer, err = kv.Put(ctx, r.Put)
		reply.Response = &pb.ResponseOp_ResponsePut{ResponsePut: answer.(*pb.PutResponse)}
	case r.DeleteRange != nil:
		answer, err = kv.DeleteRange(ctx, r.DeleteRange)
		reply.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: answer.(*pb.DeleteRangeResponse)}
	case r.Txn != nil:
		answer, err = kv.Txn(ctx, r.Txn)
		reply.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: answer.(*pb.TxnResponse)}
	case r.Compaction != nil:
		answer, err = kv.Compact(ctx, r.Compaction)
	case r.LeaseGrant != nil:
		answer, err = leases.LeaseGrant(ctx, r.LeaseGrant)
	default:
		answer, err = leases.LeaseRevoke(ctx, r.LeaseRevoke)
	}
	if err == nil {
		header := answer.GetHeader()
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
		c.EndUs, c.Revision, c.Reply = nowUs(), header.Revision, reply
	}
	return err
}

// Check names the first guarantee that is broken.
func (r *Record) Check() error {
	cmd := exec.Command(HistoryBin())
	cmd.Stdin = bytes.NewReader(r.Encode())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s%w", out, err)
	}
	return nil
}

// Encode returns the input of the checker.
func (r *Record) Encode() []byte {
	var all fields
	for _, c := range r.Calls {
		one := fields{}.bytes(1, []byte(c.Member)).message(2, c.Request).number(3, c.StartUs)
		if c.Reply != nil {
			one = one.number(4, c.EndUs).number(5, c.Revision).message(6, c.Reply)
		}
		all = all.bytes(1, one)
	}
	for _, w := range r.Watches {
		one := fields{}.bytes(1, []byte(w.Member)).message(2, w.Request)
		for i, response := range w.Responses {
			one = one.message(3, response).number(4, w.ReceivedUs[i])
		}
		all = all.bytes(2, one)
	}
	for _, event := range r.History {
		all = all.message(3, event)
	}
	return all
}

// fields is a protobuf message in the making.
type fields []byte

func (f fields) number(tag protowire.Number, value int64) fields {
	return protowire.AppendVarint(protowire.AppendTag(f, tag, protowire.VarintType), uint64(value))
}

func (f fields) bytes(tag protowire.Number, value []byte) fields {
	return protowire.AppendBytes(protowire.AppendTag(f, tag, protowire.BytesType), value)
}

func (f fields) message(tag protowire.Number, value proto.Message) fields {
	return f.bytes(tag, Must(proto.Marshal(value)))
}
