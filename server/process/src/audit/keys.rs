//! Which keys a request names, and for what.

use bytes::Bytes;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_storage::KeyRange;
use std::any::Any;

/// A key or a range in a request.
#[derive(Clone, Debug)]
pub struct KeyUse {
    /// `get`, `put`, `delete`, `compare` or `watch`.
    pub(super) op: &'static str,
    /// The branch of the outermost transaction that it stands in: `success` or `failure`.
    pub(super) branch: Option<&'static str>,
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
}

impl KeyUse {
    /// Whether any key that it names begins with `prefix`.
    pub(super) fn meets(&self, prefix: &[u8]) -> bool {
        self.key.starts_with(prefix)
            || KeyRange::from_wire(self.key.clone(), self.range_end.clone()).contains(prefix)
    }
}

/// The keys of any request; most kinds have none.
pub fn keys_of(request: &dyn Any) -> Vec<KeyUse> {
    let mut keys = Vec::new();
    collect(request, None, &mut keys);
    keys
}

/// Recurses no deeper than decoding the request did.
fn collect(request: &dyn Any, branch: Option<&'static str>, keys: &mut Vec<KeyUse>) {
    // Copies: a slice of the request would keep its values in memory.
    let mut add = |op, key: &[u8], range_end: &[u8]| {
        let [key, range_end] = [key, range_end].map(Bytes::copy_from_slice);
        keys.push(KeyUse {
            op,
            branch,
            key,
            range_end,
        });
    };
    if let Some(range) = request.downcast_ref::<pb::RangeRequest>() {
        add("get", &range.key, &range.range_end);
    } else if let Some(put) = request.downcast_ref::<pb::PutRequest>() {
        add("put", &put.key, &[]);
    } else if let Some(delete) = request.downcast_ref::<pb::DeleteRangeRequest>() {
        add("delete", &delete.key, &delete.range_end);
    } else if let Some(watch) = request.downcast_ref::<pb::WatchCreateRequest>() {
        add("watch", &watch.key, &watch.range_end);
    } else if let Some(txn) = request.downcast_ref::<pb::TxnRequest>() {
        for compare in &txn.compare {
            add("compare", &compare.key, &compare.range_end);
        }
        for (name, ops) in [("success", &txn.success), ("failure", &txn.failure)] {
            for op in ops.iter().filter_map(|op| op.request.as_ref()) {
                let op: &dyn Any = match op {
                    Request::RequestRange(range) => range,
                    Request::RequestPut(put) => put,
                    Request::RequestDeleteRange(delete) => delete,
                    Request::RequestTxn(txn) => txn as &pb::TxnRequest,
                };
                collect(op, branch.or(Some(name)), keys);
            }
        }
    }
}
