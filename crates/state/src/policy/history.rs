//! Whether the history of a prefix leaves room for a put. A request without a put always passes.
//!
//! A quota may bound its history outright. Near the cluster's quota, every quota bounds it, so that one prefix cannot
//! raise NOSPACE for all.

use prost::Message;
use rusd_proto::etcdserverpb::{self as pb, request_op};
use rusd_proto::rusdpb::{HistoryBoundEntry, Quota};
use rusd_proto::{Code, EtcdError};
use rusd_storage::{At, RangeSize, ReadAt, ReadView};

use super::quota::{requests, touched};
use super::{Policies, Request, error, subject};
use crate::kv::quota::put_cost;

/// From this percentage of the cluster's quota on, a prefix may have this multiple of its own quota as history.
const ALLOWANCES: [(u64, u64); 2] = [(90, 1), (80, 4)];
/// The largest valid bound.
const BOUND_MAX: u64 = i64::MAX as u64;

/// A quota as it is proposed and stored. Release 2ff4538 rejects a quota without a bound that it knows, so one that
/// bounds only history gets an unreachable number of keys.
pub fn stored(mut quota: Quota, max_history_bytes: u64) -> Result<Quota, EtcdError> {
    if max_history_bytes > BOUND_MAX {
        let text = format!("max_history_bytes is {max_history_bytes}: give at most {BOUND_MAX}");
        return Err(error(Code::InvalidArgument, &text));
    }
    if max_history_bytes != 0 && (quota.max_bytes, quota.max_keys) == (0, 0) {
        quota.max_keys = BOUND_MAX;
    }
    Ok(quota)
}

/// Undoes [`stored`].
pub fn shown(mut quota: Quota, max_history_bytes: u64) -> Quota {
    if max_history_bytes != 0 && (quota.max_bytes, quota.max_keys) == (0, BOUND_MAX) {
        quota.max_keys = 0;
    }
    quota
}

/// The bytes to append to the [entry](super::entry) that sets a quota. There are none for 0.
pub fn entry(max_history_bytes: u64) -> Vec<u8> {
    HistoryBoundEntry { max_history_bytes }.encode_to_vec()
}

/// The bound in the data of a log entry, or 0.
pub(crate) fn bound_in(data: &[u8]) -> u64 {
    HistoryBoundEntry::decode(data).map_or(0, |it| it.max_history_bytes)
}

/// How full the cluster is before a write.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// The cluster's quota.
    pub quota_bytes: u64,
    /// The stored data, and the writes in flight.
    pub used_bytes: u64,
    /// The writes in flight to the prefix. They may all become history.
    pub in_flight_bytes: u64,
}

/// What the puts of a request write under one quota. A transaction counts with its larger branch.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// The position in [`Policies::quotas`].
    pub quota: usize,
    /// What they add to the database.
    pub bytes: u64,
    /// The records that become history.
    superseded_bytes: u64,
}

/// One for each quota under which a request may put a key. The longest prefix of a key comes first.
pub fn writes(policies: &Policies, reader: &impl ReadAt, request: Request<'_>) -> Vec<Write> {
    let quotas = policies.quotas();
    let write = |quota: usize| {
        let (bytes, superseded_bytes) = measure(reader, &quotas[quota].prefix, request);
        Write {
            quota,
            bytes,
            superseded_bytes,
        }
    };
    touched(quotas, request).into_iter().map(write).collect()
}

/// The bytes written and superseded. Recurses no deeper than the decoder let the request nest.
fn measure(reader: &impl ReadAt, prefix: &[u8], request: Request<'_>) -> (u64, u64) {
    let of_branch = |branch: &[pb::RequestOp]| {
        let parts = requests(branch).map(|request| match request {
            request_op::Request::RequestPut(put) => measure(reader, prefix, Request::Put(put)),
            request_op::Request::RequestTxn(txn) => measure(reader, prefix, Request::Txn(txn)),
            _ => (0, 0),
        });
        parts.fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1))
    };
    match request {
        Request::Put(put) if put.key.starts_with(prefix) => {
            // A lookup at the newest revision cannot fail.
            let old = reader.get(&put.key, At::Newest).ok().flatten();
            let old_bytes = old.map_or(0, |old| u64::from(old.record_bytes));
            let copied_bytes = if put.ignore_value { old_bytes } else { 0 };
            (put_cost(put) + copied_bytes, old_bytes)
        }
        Request::Txn(txn) => {
            let (success, failure) = (of_branch(&txn.success), of_branch(&txn.failure));
            (success.0.max(failure.0), success.1.max(failure.1))
        }
        _ => (0, 0),
    }
}

impl Write {
    /// Checks it also for a quota in dry-run mode. `space` is None if the cluster has no quota.
    pub fn check(
        &self,
        policies: &Policies,
        view: &ReadView,
        space: Option<Space>,
    ) -> Result<(), EtcdError> {
        let quota = &policies.quotas()[self.quota];
        let size = || view.counted_size(&quota.prefix);
        let cause = self.over_bound(policies.max_history_bytes(&quota.prefix), size);
        let Some(cause) = cause.or_else(|| self.over_allowance(quota, space?, size)) else {
            return Ok(());
        };
        let text = format!("quota exceeded for {}: {cause}", subject("", &quota.prefix));
        Err(error(Code::ResourceExhausted, &text))
    }

    fn over_bound(&self, max: u64, size: impl Fn() -> RangeSize) -> Option<String> {
        let (used, added) = ((max != 0).then(size)?.history_bytes, self.superseded_bytes);
        (used.saturating_add(added) > max).then(|| {
            let remedy = match added > max {
                true => "the records that it replaces exceed the limit alone, so",
                false => "compact the history, or",
            };
            format!(
                "the limit is {max} bytes of history, the usage is {used}, and this write adds {added}; {remedy} raise \
                 --max-history-bytes with `rusdctl quota set`"
            )
        })
    }

    fn over_allowance(
        &self,
        quota: &Quota,
        space: Space,
        size: impl Fn() -> RangeSize,
    ) -> Option<String> {
        let used_bytes = space.used_bytes.saturating_add(self.bytes);
        let percent = used_bytes.saturating_mul(100) / space.quota_bytes.max(1);
        let (_, factor) = ALLOWANCES.into_iter().find(|it| percent >= it.0)?;
        let size = size();
        let base = match quota.max_bytes {
            0 => size.bytes.max(space.quota_bytes / 100),
            max => max,
        };
        let allowed = base.saturating_mul(factor);
        let history = size.history_bytes + space.in_flight_bytes + self.superseded_bytes;
        (history > allowed).then(|| {
            format!(
                "this write brings the database to {percent}% of its quota, and the history of the prefix to \
                 {history} bytes, where {allowed} are allowed; compact the history, or raise --quota-backend-bytes"
            )
        })
    }
}
