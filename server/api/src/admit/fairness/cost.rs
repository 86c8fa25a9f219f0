//! What a write costs the cluster, in bytes of payload.

use crate::admit::costly::COSTLY_NS;
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use std::num::NonZeroU64;

/// Replicating and applying one more entry takes about as long as this many more bytes.
pub(super) const KEY_COST: u64 = 2 << 10;
/// The same for each further put of a transaction, which shares the call and the entry.
const FURTHER_PUT_COST: u64 = 512;
/// The apply time that counts as one byte, in the nominal nanoseconds of [`rusd_state::kv::cost`].
const APPLY_NS_PER_BYTE: u64 = 10;

/// What the scheduler needs to know of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weight {
    /// Its share of the window.
    pub(super) cost: u64,
    /// The apply time of its deletes and compares, if it must also wait in [`costly`](crate::admit::costly).
    pub(super) costly_ns: Option<NonZeroU64>,
    /// Whether it adds data. Other writes are accepted even when memory has run out.
    pub(super) grows: bool,
}

impl Weight {
    fn new(bytes: usize, keys: u64, apply_ns: u64, grows: bool) -> Self {
        // Costly writes have a limit of their own. Their apply time would close the window to everybody else.
        let (costly_ns, apply_cost) = match apply_ns > COSTLY_NS {
            true => (NonZeroU64::new(apply_ns), 0),
            false => (None, apply_ns / APPLY_NS_PER_BYTE),
        };
        Self {
            cost: bytes as u64 + KEY_COST + keys.saturating_sub(1) * FURTHER_PUT_COST + apply_cost,
            costly_ns,
            grows,
        }
    }

    /// Adds bytes that the write stores without carrying them.
    pub(crate) fn plus(self, bytes: u64) -> Self {
        Self {
            cost: self.cost.saturating_add(bytes),
            ..self
        }
    }

    pub(crate) const LEASE_GRANT: Self = Self {
        cost: KEY_COST,
        costly_ns: None,
        grows: true,
    };

    pub(crate) const LEASE_REVOKE: Self = Self {
        grows: false,
        ..Self::LEASE_GRANT
    };

    pub(crate) fn of_put(request: &pb::PutRequest) -> Self {
        Self::new(request.key.len() + request.value.len(), 1, 0, true)
    }

    pub(crate) fn of_delete(request: &pb::DeleteRangeRequest, apply_ns: u64) -> Self {
        let bytes = request.key.len() + request.range_end.len();
        Self::new(bytes, 1, apply_ns, false)
    }

    /// All of a transaction goes into the log, but only one branch is applied.
    pub(crate) fn of_txn(request: &pb::TxnRequest, apply_ns: u64) -> Self {
        let puts = puts(request);
        Self::new(request.encoded_len(), puts, apply_ns, puts > 0)
    }
}

/// The puts of the branch that has most. It recurses no deeper than the decoder let the request nest.
fn puts(txn: &pb::TxnRequest) -> u64 {
    let of_operation = |operation: &pb::RequestOp| match &operation.request {
        Some(Request::RequestPut(_)) => 1,
        Some(Request::RequestTxn(nested)) => puts(nested),
        _ => 0,
    };
    let of_branch = |branch: &[pb::RequestOp]| branch.iter().map(of_operation).sum::<u64>();
    of_branch(&txn.success).max(of_branch(&txn.failure))
}
