//! Whether a write fits the quotas. Only the key index is read.
//!
//! A write exceeds a quota if it increases the keys or the bytes of the prefix, and the result is above the maximum. A
//! transaction is one write: the puts and deletes of a branch are netted, and both branches must fit.

use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb::{self as pb, request_op};
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::rusdpb::Quota;
use rusd_proto::{Code, EtcdError};
use rusd_storage::{At, Estimate, KeyRange, ReadAt};

use super::{Policies, Request, covering, error, subject};

/// A quota that a write exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Excess {
    /// Its position in [`Policies::quotas`].
    pub quota: usize,
    unit: &'static str,
    max: u64,
    used: u64,
    added: u64,
}

impl Excess {
    /// The response to the write.
    pub fn error(&self, quota: &Quota) -> EtcdError {
        let Self {
            unit,
            max,
            used,
            added,
            ..
        } = self;
        let text = format!(
            "quota exceeded for {}: the limit is {max} {unit}, the usage is {used}, and this write adds {added}; \
             delete keys, or raise the limit with `rusdctl quota set`",
            subject("", &quota.prefix)
        );
        error(Code::ResourceExhausted, &text)
    }
}

/// The live keys of a quota's prefix, and the bytes of their records.
pub fn usage(reader: &impl ReadAt, quota: &Quota) -> Estimate {
    reader.estimate(&KeyRange::prefix(quota.prefix.clone()))
}

/// The quotas that a request exceeds, including those in dry-run mode. The longest prefix of a key comes first.
pub fn exceeded(policies: &Policies, reader: &impl ReadAt, request: Request<'_>) -> Vec<Excess> {
    let quotas = policies.quotas();
    let check = |at: usize, growth| excess(at, &quotas[at], usage(reader, &quotas[at]), growth);
    match request {
        Request::Put(put) => {
            let mut growth = None;
            let covering = covering(quotas, prefix_of, &put.key);
            covering
                .filter_map(|at| {
                    check(
                        at,
                        *growth.get_or_insert_with(|| put_growth(reader, put, false)),
                    )
                })
                .collect()
        }
        Request::Txn(txn) => {
            let growth = |at: usize| txn_growth(reader, &quotas[at].prefix, txn);
            touched(quotas, request)
                .into_iter()
                .filter_map(|at| check(at, growth(at)))
                .collect()
        }
        Request::Range(_) | Request::LeaseGrant => Vec::new(),
    }
}

/// The positions of the quotas under which a request may put a key, descending.
pub(super) fn touched(quotas: &[Quota], request: Request<'_>) -> Vec<usize> {
    let mut found = Vec::new();
    match request {
        Request::Put(put) => found.extend(covering(quotas, prefix_of, &put.key)),
        Request::Txn(txn) => collect_quotas(quotas, txn, &mut found),
        Request::Range(_) | Request::LeaseGrant => {}
    }
    found.sort_unstable_by(|a, b| b.cmp(a));
    found.dedup();
    found
}

fn prefix_of(quota: &Quota) -> &[u8] {
    &quota.prefix
}

fn excess(at: usize, quota: &Quota, usage: Estimate, growth: Growth) -> Option<Excess> {
    let dimensions = [
        ("keys", quota.max_keys, usage.keys, growth.keys),
        ("bytes", quota.max_bytes, usage.bytes, growth.bytes),
    ];
    dimensions.into_iter().find_map(|(unit, max, used, added)| {
        let added = u64::try_from(added).ok().filter(|added| *added > 0)?;
        (max != 0 && used.saturating_add(added) > max).then_some(Excess {
            quota: at,
            unit,
            max,
            used,
            added,
        })
    })
}

/// How a write changes the usage of a prefix.
#[derive(Clone, Copy, Debug, Default)]
struct Growth {
    keys: i64,
    bytes: i64,
}

impl Growth {
    fn plus(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            bytes: self.bytes + other.bytes,
        }
    }

    fn max(self, other: Self) -> Self {
        Self {
            keys: self.keys.max(other.keys),
            bytes: self.bytes.max(other.bytes),
        }
    }
}

/// An existing key is measured with its old revisions, so that a value of the same length always fits. `is_deleted`
/// says that its old record has been subtracted already.
fn put_growth(reader: &impl ReadAt, put: &pb::PutRequest, is_deleted: bool) -> Growth {
    if put.ignore_value {
        return Growth::default();
    }
    // A lookup at the newest revision cannot fail.
    let old = reader.get(&put.key, At::Newest).ok().flatten();
    let old = old.filter(|_| !is_deleted);
    let next = reader.revision().0 + 1;
    let record = KeyValue {
        key: put.key.clone(),
        create_revision: old.as_ref().map_or(next, |old| old.create_revision.0),
        mod_revision: old.as_ref().map_or(next, |old| old.mod_revision.main.0),
        version: old.as_ref().map_or(1, |old| old.version),
        value: put.value.clone(),
        lease: put.lease,
    };
    Growth {
        keys: old.is_none().into(),
        bytes: record.encoded_len() as i64 - old.map_or(0, |old| i64::from(old.record_bytes)),
    }
}

pub(super) fn requests(branch: &[pb::RequestOp]) -> impl Iterator<Item = &request_op::Request> {
    branch.iter().filter_map(|op| op.request.as_ref())
}

/// Recurses no deeper than the decoder let the request nest.
fn collect_quotas(quotas: &[Quota], txn: &pb::TxnRequest, found: &mut Vec<usize>) {
    for request in requests(&txn.success).chain(requests(&txn.failure)) {
        match request {
            request_op::Request::RequestPut(put) => {
                found.extend(covering(quotas, prefix_of, &put.key))
            }
            request_op::Request::RequestTxn(nested) => collect_quotas(quotas, nested, found),
            _ => {}
        }
    }
}

/// The deletes of nested transactions are not subtracted, because they may not run.
fn txn_growth(reader: &impl ReadAt, prefix: &Bytes, txn: &pb::TxnRequest) -> Growth {
    let net = |branch: &[pb::RequestOp]| {
        let deleted = deleted_ranges(prefix, branch);
        let freed = deleted.iter().map(|range| reader.estimate(range));
        let freed = freed.map(|it| Growth {
            keys: -it.keys.cast_signed(),
            bytes: -it.bytes.cast_signed(),
        });
        freed.fold(puts_growth(reader, prefix, branch, &deleted), Growth::plus)
    };
    net(&txn.success).max(net(&txn.failure))
}

fn puts_growth(
    reader: &impl ReadAt,
    prefix: &[u8],
    branch: &[pb::RequestOp],
    deleted: &[KeyRange],
) -> Growth {
    let growths = requests(branch).map(|request| match request {
        request_op::Request::RequestPut(put) if put.key.starts_with(prefix) => {
            put_growth(reader, put, deleted.iter().any(|it| it.contains(&put.key)))
        }
        request_op::Request::RequestTxn(nested) => puts_growth(
            reader,
            prefix,
            &nested.success,
            deleted,
        )
        .max(puts_growth(reader, prefix, &nested.failure, deleted)),
        _ => Growth::default(),
    });
    growths.fold(Growth::default(), Growth::plus)
}

/// The parts of the prefix that a branch deletes, without overlaps.
fn deleted_ranges(prefix: &Bytes, branch: &[pb::RequestOp]) -> Vec<KeyRange> {
    let deletes = requests(branch).filter_map(|request| match request {
        request_op::Request::RequestDeleteRange(it) => {
            Some(KeyRange::from_wire(it.key.clone(), it.range_end.clone()))
        }
        _ => None,
    });
    let mut deletes: Vec<_> = deletes.map(bounds).collect();
    if deletes.is_empty() {
        return Vec::new();
    }
    deletes.sort_unstable();
    let (mut from, prefix_end) = bounds(KeyRange::prefix(prefix.clone()));
    let mut ranges = Vec::new();
    for (start, end) in deletes {
        let start = start.max(from.clone());
        match end.into_iter().chain(prefix_end.clone()).min() {
            Some(end) if start < end => {
                from = end.clone();
                ranges.push(KeyRange::Between(start, end));
            }
            Some(_) => {}
            None => {
                ranges.push(KeyRange::From(start));
                break;
            }
        }
    }
    ranges
}

/// The first key, and the exclusive end if there is one.
fn bounds(range: KeyRange) -> (Bytes, Option<Bytes>) {
    match range {
        KeyRange::One(key) => (key.clone(), Some([&key[..], &[0]].concat().into())),
        KeyRange::From(key) => (key, None),
        KeyRange::Between(start, end) => (start, Some(end)),
    }
}
