//! How long a write holds up all others while it is applied, in the nominal time of a
//! [`Budget`](rusd_storage::Budget), estimated before it is proposed.
//!
//! The log is applied in one order, by one thread. What a client can make long there are deletes of many keys and
//! compares over many keys; what a write reads for its reply is read [elsewhere](super::unread).

use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::compare::CompareTarget;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_storage::budget::{KEY_NS, RECORD_NS};
use rusd_storage::{KeyRange, ReadAt};

use super::compare::COMPARE_NS;

/// What it costs to delete a key.
const DELETE_NS: u64 = 2_000;
/// What the compares of a transaction may cost. Deletes have no such bound: whoever wants keys gone must be able to
/// delete them.
pub(crate) const COMPARES_NS_MAX: u64 = 300_000_000;

/// The cost of a delete.
pub fn delete_ns(reader: &impl ReadAt, request: &pb::DeleteRangeRequest) -> u64 {
    keys(reader, &request.key, &request.range_end).saturating_mul(DELETE_NS)
}

/// The cost of a transaction, whichever branches it takes. An error if its compares look at too many keys.
pub fn txn_ns(reader: &impl ReadAt, request: &pb::TxnRequest) -> Result<u64, EtcdError> {
    let mut cost = Cost::default();
    cost.add(reader, request);
    if cost.compares_ns > COMPARES_NS_MAX {
        return Err(EtcdError::TooManyOps);
    }
    Ok(cost.compares_ns.saturating_add(cost.deletes_ns))
}

#[derive(Default)]
struct Cost {
    compares_ns: u64,
    deletes_ns: u64,
}

impl Cost {
    /// Recurses no deeper than the decoder let the request nest.
    fn add(&mut self, reader: &impl ReadAt, request: &pb::TxnRequest) {
        let compares = compares_ns(reader, &request.compare);
        self.compares_ns = self.compares_ns.saturating_add(compares);
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(Request::RequestDeleteRange(delete)) => {
                    let delete = delete_ns(reader, delete);
                    self.deletes_ns = self.deletes_ns.saturating_add(delete);
                }
                Some(Request::RequestTxn(nested)) => self.add(reader, nested),
                _ => {}
            }
        }
    }
}

/// All of them are looked at in one pass: each key, and each record, is read once.
fn compares_ns(reader: &impl ReadAt, compares: &[pb::Compare]) -> u64 {
    let (mut compared, mut read) = (0, 0);
    for compare in compares {
        // A single key costs nothing to speak of.
        if compare.range_end.is_empty() {
            continue;
        }
        let keys = keys(reader, &compare.key, &compare.range_end);
        compared += keys;
        let target = CompareTarget::try_from(compare.target);
        if matches!(target, Ok(CompareTarget::Value | CompareTarget::Lease)) {
            read += keys;
        }
    }
    if compared == 0 {
        return 0;
    }
    let all = reader.estimate(&KeyRange::all());
    let record_ns = RECORD_NS + all.bytes / all.keys.max(1);
    compared * COMPARE_NS + compared.min(all.keys) * KEY_NS + read.min(all.keys) * record_ns
}

fn keys(reader: &impl ReadAt, key: &bytes::Bytes, range_end: &bytes::Bytes) -> u64 {
    if range_end.is_empty() {
        return 1;
    }
    let range = KeyRange::from_wire(key.clone(), range_end.clone());
    reader.estimate(&range).keys
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::ids::LeaseId;
    use rusd_storage::engine::Memory;
    use rusd_storage::{MvccOptions, MvccStore};
    use std::sync::Arc;

    const KEYS: u64 = 1_000;

    fn store() -> MvccStore {
        let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap();
        let mut txn = store.begin();
        for n in 0..KEYS {
            txn.put(format!("{n:04}").as_bytes(), b"", LeaseId::NONE);
        }
        txn.end();
        store
    }

    fn compare(target: CompareTarget) -> pb::Compare {
        pb::Compare {
            key: "\0".into(),
            range_end: "\0".into(),
            target: target as i32,
            ..pb::Compare::default()
        }
    }

    fn txn(compares: usize, target: CompareTarget) -> pb::TxnRequest {
        pb::TxnRequest {
            compare: vec![compare(target); compares],
            ..pb::TxnRequest::default()
        }
    }

    #[test]
    fn compares_over_the_same_keys_look_at_each_key_once() {
        let store = store();
        let cost = |compares, target| txn_ns(&store, &txn(compares, target)).unwrap();
        let one = cost(1, CompareTarget::Version);
        assert_eq!(one, KEYS * (KEY_NS + COMPARE_NS));
        assert_eq!(cost(128, CompareTarget::Mod), one + 127 * KEYS * COMPARE_NS);
        let records = cost(128, CompareTarget::Value) - cost(128, CompareTarget::Mod);
        assert!(records < 2 * KEYS * RECORD_NS);
    }

    #[test]
    fn kv_t08_compares_over_too_many_keys_are_too_many_operations() {
        let store = store();
        let nested = |count| pb::TxnRequest {
            success: (0..count)
                .map(|_| pb::RequestOp {
                    request: Some(Request::RequestTxn(txn(1, CompareTarget::Version))),
                })
                .collect(),
            ..pb::TxnRequest::default()
        };
        let enough = COMPARES_NS_MAX / (KEYS * (KEY_NS + COMPARE_NS));
        assert!(txn_ns(&store, &nested(enough)).is_ok());
        assert_eq!(
            txn_ns(&store, &nested(enough + 1)),
            Err(EtcdError::TooManyOps)
        );
    }
}
