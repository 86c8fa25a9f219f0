//! Rate limits: which of them a request counts against, what it costs, and the token buckets. The buckets belong to
//! one member and are not replicated. Time is an argument.

use prost::Message;
use rusd_proto::etcdserverpb::{self as pb, request_op};
use rusd_proto::rusdpb::Limit;
use rusd_proto::{Code, EtcdError};
use rusd_storage::{KeyRange, ReadAt};

use super::{Policies, Request, covering, error, subject};
use crate::kv::range;

/// A bucket counts in thousandths, so that each millisecond adds a whole number.
const UNIT: i128 = 1_000;

/// The positions in [`Policies::limits`] of the limits that a request counts against, ascending. A range counts against
/// the prefixes of its first key. A transaction that deletes and has no put counts against none.
pub fn applicable(policies: &Policies, user: Option<&str>, request: Request<'_>) -> Vec<usize> {
    let limits = policies.limits();
    let of_prefixes = &limits[..limits.partition_point(|it| it.user.is_empty())];
    let mut found = Vec::new();
    let mut add = |key: &[u8]| found.extend(covering(of_prefixes, prefix_of, key));
    match request {
        Request::Range(range) => add(&range.key),
        Request::Put(put) => add(&put.key),
        Request::Txn(txn) => {
            let mut writes = Writes::default();
            visit_keys(txn, &mut writes, &mut add);
            if writes.has_delete && !writes.has_put {
                return Vec::new();
            }
        }
        Request::LeaseGrant => {}
    }
    found.extend(user.and_then(|user| policies.find_limit(user, b"").ok()));
    found.sort_unstable();
    found.dedup();
    found
}

fn prefix_of(limit: &Limit) -> &[u8] {
    &limit.prefix
}

#[derive(Default)]
struct Writes {
    has_put: bool,
    has_delete: bool,
}

/// Visits the keys that are compared, read or put. Recurses no deeper than the decoder let the request nest.
fn visit_keys(txn: &pb::TxnRequest, writes: &mut Writes, visit: &mut dyn FnMut(&[u8])) {
    for compare in &txn.compare {
        visit(&compare.key);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(request_op::Request::RequestRange(range)) => visit(&range.key),
            Some(request_op::Request::RequestPut(put)) => {
                writes.has_put = true;
                visit(&put.key);
            }
            Some(request_op::Request::RequestDeleteRange(_)) => writes.has_delete = true,
            Some(request_op::Request::RequestTxn(nested)) => visit_keys(nested, writes, visit),
            None => {}
        }
    }
}

/// The bytes that a request writes, and those that the key index expects it to read. A transaction costs as much as
/// its more expensive branch.
pub fn cost_bytes(reader: &impl ReadAt, request: Request<'_>) -> u64 {
    match request {
        Request::Range(it) if it.range_end.is_empty() && !it.count_only && !it.keys_only => {
            reader.estimate(&KeyRange::One(it.key.clone())).bytes
        }
        Request::Range(it) => range::estimate(reader, it).bytes,
        Request::Put(put) => put.encoded_len() as u64,
        Request::Txn(txn) => {
            branch_bytes(reader, &txn.success).max(branch_bytes(reader, &txn.failure))
        }
        Request::LeaseGrant => 0,
    }
}

fn branch_bytes(reader: &impl ReadAt, branch: &[pb::RequestOp]) -> u64 {
    let requests = branch.iter().filter_map(|op| match op.request.as_ref()? {
        request_op::Request::RequestRange(range) => Some(Request::Range(range)),
        request_op::Request::RequestPut(put) => Some(Request::Put(put)),
        request_op::Request::RequestTxn(nested) => Some(Request::Txn(nested)),
        request_op::Request::RequestDeleteRange(_) => None,
    });
    requests.fold(0, |sum: u64, it| sum.saturating_add(cost_bytes(reader, it)))
}

/// A request that a limit does not admit now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throttled {
    unit: &'static str,
    rate: u64,
    wait_ms: u64,
}

impl Throttled {
    /// The response to the request.
    pub fn error(&self, limit: &Limit) -> EtcdError {
        let Self {
            unit,
            rate,
            wait_ms,
        } = self;
        let text = format!(
            "rate limit exceeded for {}: the limit is {rate} {unit} per second; retry in {wait_ms} ms, or raise the \
             limit with `rusdctl limit set`",
            subject(&limit.user, &limit.prefix)
        );
        error(Code::ResourceExhausted, &text)
    }
}

/// The token buckets of one limit. Each holds one second of its rate, and starts full.
///
/// A request is admitted while each bucket holds a token, and may overdraw it. So a request that is larger than the
/// bucket can pass, and the following ones wait until it is paid for.
#[derive(Clone, Debug, Default)]
pub struct Buckets {
    /// What is missing from the buckets of requests and of bytes, in thousandths.
    spent: [i128; 2],
    updated_ms: u64,
}

impl Buckets {
    fn rates(limit: &Limit) -> [(&'static str, u64); 2] {
        [
            ("requests", limit.requests_per_second),
            ("bytes", limit.bytes_per_second),
        ]
    }

    /// Charges a request, unless it is throttled.
    pub fn take(&mut self, limit: &Limit, bytes: u64, now_ms: u64) -> Result<(), Throttled> {
        // Threads read the clock before they get their turn, so it may seem to go back.
        let elapsed_ms = i128::from(now_ms.saturating_sub(self.updated_ms));
        self.updated_ms = self.updated_ms.max(now_ms);
        let mut longest: Option<Throttled> = None;
        for (spent, (unit, rate)) in self.spent.iter_mut().zip(Self::rates(limit)) {
            let per_ms = i128::from(rate);
            *spent = spent
                .saturating_sub(elapsed_ms.saturating_mul(per_ms))
                .max(0);
            let lacking = *spent + UNIT - per_ms * UNIT;
            if rate != 0 && lacking > 0 {
                let wait_ms = u64::try_from((lacking + per_ms - 1) / per_ms).unwrap_or(u64::MAX);
                if longest.is_none_or(|it| it.wait_ms < wait_ms) {
                    longest = Some(Throttled {
                        unit,
                        rate,
                        wait_ms,
                    });
                }
            }
        }
        longest.map_or(Ok(()), Err)?;
        self.add(limit, bytes, UNIT);
        Ok(())
    }

    /// Returns the charge for a request that another limit has throttled.
    pub fn refund(&mut self, limit: &Limit, bytes: u64) {
        self.add(limit, bytes, -UNIT);
    }

    fn add(&mut self, limit: &Limit, bytes: u64, factor: i128) {
        let costs = Self::rates(limit).into_iter().zip([1, bytes]);
        for (spent, ((_, rate), cost)) in self.spent.iter_mut().zip(costs) {
            if rate != 0 {
                *spent = (*spent + i128::from(cost) * factor).max(0);
            }
        }
    }
}
