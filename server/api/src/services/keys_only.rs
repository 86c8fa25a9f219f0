//! Before etcd 3.7, `keys_only` returns the lease of each key (KV-R07). The index lacks it, so the records are read.

use crate::context::Versions;
use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::response_op::Response;
use rusd_proto::mvccpb::KeyValue;
use rusd_state::KvError;
use rusd_storage::{At, Budget, ReadAt};

/// Whether a member that reports these versions returns the lease.
pub(super) fn has_leases(versions: &Versions) -> bool {
    matches!(versions.storage.as_str(), "3.5.0" | "3.6.0")
}

fn drop_value(record: &mut Bytes) {
    if let Ok(mut kv) = KeyValue::decode(record.clone()) {
        kv.value.clear();
        *record = kv.encode_to_vec().into();
    }
}

/// Adds the leases to the records after the first `done`, until the budget is spent. True when none is left. One value
/// is in memory at a time.
pub(super) fn add_leases(
    reader: &impl ReadAt,
    at: At,
    budget: &Budget,
    records: &mut [Bytes],
    done: &mut usize,
) -> Result<bool, KvError> {
    while let Some(record) = records.get_mut(*done) {
        if budget.is_spent() {
            return Ok(false);
        }
        let key = KeyValue::decode(record.clone()).unwrap_or_default().key;
        if let Some(meta) = reader.get(&key, at)? {
            budget.record(meta.record_bytes);
            *record = reader.record(meta.mod_revision, at)?.bytes;
            drop_value(record);
        }
        *done += 1;
    }
    Ok(true)
}

/// Whether a range of the transaction has `keys_only`.
pub(super) fn is_in(txn: &pb::TxnRequest) -> bool {
    txn.success
        .iter()
        .chain(&txn.failure)
        .any(|op| match &op.request {
            Some(Request::RequestRange(range)) => range.keys_only,
            Some(Request::RequestTxn(nested)) => is_in(nested),
            _ => false,
        })
}

/// Makes all ranges of a transaction read whole records. What a range saw between two writes cannot be read later.
pub(super) fn read_whole(txn: &mut pb::TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Request::RequestRange(range)) => range.keys_only = false,
            Some(Request::RequestTxn(nested)) => read_whole(nested),
            _ => {}
        }
    }
}

/// Removes the values that the client's transaction did not ask for.
pub(super) fn drop_values(asked: &pb::TxnRequest, response: &mut pb::TxnResponse) {
    let ops = if response.succeeded {
        &asked.success
    } else {
        &asked.failure
    };
    for (op, answer) in ops.iter().zip(&mut response.responses) {
        match (&op.request, &mut answer.response) {
            (Some(Request::RequestRange(range)), Some(Response::ResponseRange(found)))
                if range.keys_only =>
            {
                found.kvs.iter_mut().for_each(drop_value);
            }
            (Some(Request::RequestTxn(nested)), Some(Response::ResponseTxn(answers))) => {
                drop_values(nested, answers)
            }
            _ => {}
        }
    }
}
