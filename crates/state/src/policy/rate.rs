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
/// The reads of one request cost at most so many seconds of the rate, so that one large list causes no long outage.
const READ_SECONDS_MAX: u64 = 10;

/// The positions in [`Policies::limits`] of the limits that a request counts against, ascending. A range counts against
/// every prefix that it overlaps. A conditional delete counts against none. `users` are the stored names of the
/// client's limits.
pub fn applicable<'a>(
    policies: &Policies,
    users: impl IntoIterator<Item = &'a str>,
    request: Request<'_>,
) -> Vec<usize> {
    let limits = policies.limits();
    let of_prefixes = &limits[..limits.partition_point(|it| it.user.is_empty())];
    let mut found = Vec::new();
    let mut spans = Vec::new();
    let mut add = |key: &[u8], range_end: &[u8]| {
        found.extend(covering(of_prefixes, prefix_of, key));
        spans.extend(starting_within(of_prefixes, key, range_end));
    };
    match request {
        Request::Range(range) => add(&range.key, &range.range_end),
        Request::Put(put) => add(&put.key, b""),
        Request::Txn(txn) => {
            let mut operations = Operations::default();
            operations.collect(txn, &mut add);
            if operations.only_deletes() {
                return Vec::new();
            }
        }
        Request::LeaseGrant => {}
    }
    // Spans are merged first, because each range of a transaction may enclose every limit.
    spans.sort_unstable();
    let mut next = 0;
    for (start, end) in spans {
        found.extend(start.max(next)..end);
        next = next.max(end);
    }
    found.extend(
        users
            .into_iter()
            .filter_map(|user| policies.find_limit(user, b"").ok()),
    );
    found.sort_unstable();
    found.dedup();
    found
}

/// The first position and the end of the limits whose prefix is itself in a range.
fn starting_within(limits: &[Limit], key: &[u8], range_end: &[u8]) -> Option<(usize, usize)> {
    let position = |key: &[u8]| limits.partition_point(|it| prefix_of(it) < key);
    let end = match range_end {
        [] => return None,
        [0] => limits.len(),
        end => position(end),
    };
    let start = position(key);
    (start < end).then_some((start, end))
}

fn prefix_of(limit: &Limit) -> &[u8] {
    &limit.prefix
}

/// The operations of a transaction, in all of its branches.
#[derive(Default)]
struct Operations<'a> {
    has_put: bool,
    ranges: Vec<&'a pb::RangeRequest>,
    deleted: Vec<&'a [u8]>,
}

impl<'a> Operations<'a> {
    /// Visits the ranges that are compared, read or put. Recurses no deeper than the decoder let the request nest.
    fn collect(&mut self, txn: &'a pb::TxnRequest, visit: &mut dyn FnMut(&[u8], &[u8])) {
        for compare in &txn.compare {
            visit(&compare.key, &compare.range_end);
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(request_op::Request::RequestRange(range)) => {
                    self.ranges.push(range);
                    visit(&range.key, &range.range_end);
                }
                Some(request_op::Request::RequestPut(put)) => {
                    self.has_put = true;
                    visit(&put.key, b"");
                }
                Some(request_op::Request::RequestDeleteRange(delete)) => {
                    self.deleted.push(&delete.key)
                }
                Some(request_op::Request::RequestTxn(nested)) => self.collect(nested, visit),
                None => {}
            }
        }
    }

    /// Whether it is a conditional delete: it puts nothing, and reads only single keys that it may delete.
    fn only_deletes(mut self) -> bool {
        self.deleted.sort_unstable();
        let is_deleted = |it: &&pb::RangeRequest| {
            it.range_end.is_empty() && self.deleted.binary_search(&&it.key[..]).is_ok()
        };
        !self.has_put && !self.deleted.is_empty() && self.ranges.iter().all(is_deleted)
    }
}

/// The bytes of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    written: u64,
    /// As the key index estimates them.
    read: u64,
    /// How many ranges read them.
    ranges: u64,
}

impl Cost {
    /// A transaction costs as much as its more expensive branch.
    pub fn of(reader: &impl ReadAt, request: Request<'_>) -> Self {
        let (written, read) = match request {
            Request::Range(it) if it.range_end.is_empty() && !it.count_only && !it.keys_only => {
                (0, reader.estimate(&KeyRange::One(it.key.clone())).bytes)
            }
            Request::Range(it) => (0, range::estimate(reader, it).bytes),
            Request::Put(put) => (put.encoded_len() as u64, 0),
            Request::Txn(txn) => {
                let (success, failure) = (
                    Self::of_branch(reader, &txn.success),
                    Self::of_branch(reader, &txn.failure),
                );
                return std::cmp::max_by_key(success, failure, |it| {
                    it.written.saturating_add(it.read)
                });
            }
            Request::LeaseGrant => (0, 0),
        };
        let ranges = u64::from(read > 0);
        Self {
            written,
            read,
            ranges,
        }
    }

    /// What one limit is charged. A range costs a prefix no more than the prefix holds, whatever else it encloses.
    #[must_use]
    pub fn for_limit(mut self, reader: &impl ReadAt, limit: &Limit) -> Self {
        if self.read > 0 && limit.user.is_empty() && limit.bytes_per_second != 0 {
            let held = reader.estimate(&KeyRange::prefix(limit.prefix.clone()));
            self.read = self.read.min(held.bytes.saturating_mul(self.ranges));
        }
        self
    }

    fn of_branch(reader: &impl ReadAt, branch: &[pb::RequestOp]) -> Self {
        let mut sum = Self::default();
        for op in branch {
            let request = match &op.request {
                Some(request_op::Request::RequestRange(range)) => Request::Range(range),
                Some(request_op::Request::RequestPut(put)) => Request::Put(put),
                Some(request_op::Request::RequestTxn(nested)) => Request::Txn(nested),
                Some(request_op::Request::RequestDeleteRange(_)) | None => continue,
            };
            let cost = Self::of(reader, request);
            sum.written = sum.written.saturating_add(cost.written);
            sum.read = sum.read.saturating_add(cost.read);
            sum.ranges += cost.ranges;
        }
        sum
    }

    fn charged_to(self, limit: &Limit) -> u64 {
        let read_max = limit.bytes_per_second.saturating_mul(READ_SECONDS_MAX);
        self.written.saturating_add(self.read.min(read_max))
    }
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
    pub fn take(&mut self, limit: &Limit, cost: Cost, now_ms: u64) -> Result<(), Throttled> {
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
        self.add(limit, cost, UNIT);
        Ok(())
    }

    /// Returns the charge for a request that another limit has throttled.
    pub fn refund(&mut self, limit: &Limit, cost: Cost) {
        self.add(limit, cost, -UNIT);
    }

    fn add(&mut self, limit: &Limit, cost: Cost, factor: i128) {
        let costs = Self::rates(limit)
            .into_iter()
            .zip([1, cost.charged_to(limit)]);
        for (spent, ((_, rate), cost)) in self.spent.iter_mut().zip(costs) {
            if rate != 0 {
                *spent = (*spent + i128::from(cost) * factor).max(0);
            }
        }
    }
}
