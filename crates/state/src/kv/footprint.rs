//! The memory that a request needs beyond its own size, estimated from the key index before it is carried out.

use bytes::Bytes;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_storage::{At, KeyRange, ReadAt};

use super::range::{estimate, limit};
use super::size::RECORD_OVERHEAD_BYTES;

/// A guess at the size of a key, which the index does not sum.
const KEY_BYTES: u64 = 64;

/// The stored records that a request reads into memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Those in its response.
    pub reply_bytes: u64,
    /// Those that puts with `ignore_value` write again, on every member.
    pub rewritten_bytes: u64,
}

impl Footprint {
    fn of_reply(reply_bytes: u64) -> Self {
        Self {
            reply_bytes,
            rewritten_bytes: 0,
        }
    }

    /// For a range at an older revision, it counts the keys that are alive now.
    pub fn of_range(reader: &impl ReadAt, request: &pb::RangeRequest) -> Self {
        if request.range_end.is_empty() {
            return Self::of_reply(match request.count_only || request.keys_only {
                true => 0,
                false => record_bytes(reader, &request.key, At::from_wire(request.revision)),
            });
        }
        let cost = estimate(reader, request);
        let returned = cost.keys.min(limit(request) as u64);
        let each = cost.bytes.checked_div(cost.records).unwrap_or(KEY_BYTES);
        Self::of_reply(returned.saturating_mul(each + RECORD_OVERHEAD_BYTES))
    }

    /// Nothing is looked up for a plain put.
    pub fn of_put(reader: &impl ReadAt, request: &pb::PutRequest) -> Self {
        let old_bytes_if = |is_read| match is_read {
            true => record_bytes(reader, &request.key, At::Newest),
            false => 0,
        };
        Self {
            reply_bytes: old_bytes_if(request.prev_kv),
            rewritten_bytes: old_bytes_if(request.ignore_value),
        }
    }

    /// Nothing is looked up without `prev_kv`.
    pub fn of_delete(reader: &impl ReadAt, request: &pb::DeleteRangeRequest) -> Self {
        if !request.prev_kv {
            return Self::default();
        }
        let deleted = reader.estimate(&KeyRange::from_wire(
            request.key.clone(),
            request.range_end.clone(),
        ));
        Self::of_reply(deleted.bytes + deleted.keys * RECORD_OVERHEAD_BYTES)
    }

    /// That of the larger branch. It looks at `ops_left` operations at most, and recurses no deeper than the decoder
    /// let the request nest.
    pub fn of_txn(reader: &impl ReadAt, request: &pb::TxnRequest, ops_left: &mut usize) -> Self {
        let mut of_branch = |ops: &[pb::RequestOp]| {
            let mut sum = Self::default();
            for op in ops {
                let Some(left) = ops_left.checked_sub(1) else {
                    break;
                };
                *ops_left = left;
                let one = match &op.request {
                    Some(Request::RequestRange(range)) => Self::of_range(reader, range),
                    Some(Request::RequestPut(put)) => Self::of_put(reader, put),
                    Some(Request::RequestDeleteRange(delete)) => Self::of_delete(reader, delete),
                    Some(Request::RequestTxn(nested)) => Self::of_txn(reader, nested, ops_left),
                    None => Self::default(),
                };
                sum = sum.combine(one, u64::saturating_add);
            }
            sum
        };
        of_branch(&request.success).combine(of_branch(&request.failure), u64::max)
    }

    fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            reply_bytes: by(self.reply_bytes, other.reply_bytes),
            rewritten_bytes: by(self.rewritten_bytes, other.rewritten_bytes),
        }
    }
}

fn record_bytes(reader: &impl ReadAt, key: &Bytes, at: At) -> u64 {
    let meta = reader.get(key, at).ok().flatten();
    meta.map_or(0, |meta| meta.record_bytes.into())
}
