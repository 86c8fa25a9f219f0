//! DeleteRange: every key of a range, in key order, at one revision (KV-D01).

use rusd_proto::etcdserverpb as pb;
use rusd_storage::{KeyRange, ReadAt, WriteTxn};

use super::header;
use super::unread::ReplyReads;
use crate::error::KvError;

/// Deletes. What was there is only put into the reply if somebody waits for it; `place` says where in the reply.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    request: &pb::DeleteRangeRequest,
    reads: &mut ReplyReads,
    place: impl FnOnce() -> Vec<usize>,
) -> Result<pb::DeleteRangeResponse, KvError> {
    let prev_kvs = if request.prev_kv {
        let range = pb::RangeRequest {
            key: request.key.clone(),
            range_end: request.range_end.clone(),
            ..pb::RangeRequest::default()
        };
        reads.range(txn, &range, place)?.kvs
    } else {
        Vec::new()
    };
    let keys = KeyRange::from_wire(request.key.clone(), request.range_end.clone());
    let deleted = txn.delete_range(&keys)?.cast_signed();
    Ok(pb::DeleteRangeResponse {
        header: header(txn.revision()),
        deleted,
        prev_kvs,
    })
}
