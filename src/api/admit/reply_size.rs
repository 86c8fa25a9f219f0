//! Estimates the size of a response before its request is carried out.

use crate::api::Api;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_state::kv::range;

impl Api {
    /// About how large the reply to a Range will be. Nothing is looked up for a single key.
    pub fn range_bytes(&self, request: &pb::RangeRequest) -> usize {
        if request.range_end.is_empty() {
            return 0;
        }
        let cost = range::estimate(&**self.context.views.peek(), request);
        usize::try_from(cost.bytes).unwrap_or(0)
    }

    /// About how large a message of a RangeStream will be.
    pub fn chunk_bytes(&self, request: &pb::RangeRequest) -> usize {
        if !range::is_plain(request) {
            // It is read as a whole, and cut then.
            return self.range_bytes(request);
        }
        let bytes_max = 2 * self.context.limits.max_request_bytes;
        self.range_bytes(request).min(bytes_max)
    }

    /// About how large the reply to a transaction will be: that of its larger branch. It looks at as many operations as
    /// a valid one can have.
    pub fn txn_bytes(&self, request: &pb::TxnRequest) -> usize {
        let mut ops_left = 2 * self.context.limits.tunable.load().max_txn_ops;
        self.branches_bytes(request, &mut ops_left)
    }

    fn branches_bytes(&self, request: &pb::TxnRequest, ops_left: &mut usize) -> usize {
        let mut branch = |ops: &[pb::RequestOp]| {
            let mut bytes = 0_usize;
            for op in ops {
                if *ops_left == 0 {
                    break;
                }
                *ops_left -= 1;
                bytes = bytes.saturating_add(match &op.request {
                    Some(Request::RequestRange(range)) => self.range_bytes(range),
                    Some(Request::RequestTxn(txn)) => self.branches_bytes(txn, ops_left),
                    _ => 0,
                });
            }
            bytes
        };
        branch(&request.success).max(branch(&request.failure))
    }
}
