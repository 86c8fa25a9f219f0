//! Replies to writes that say more of the keys than is read while the log is applied.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common;

use common::Node;
use rusd_model::Model;
use rusd_proto::ApplyResult;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_state::{Applied, EntryKind};
use rusd_storage::Budget;
use rusd_storage::budget::RECORD_NS;

/// More than is read at once.
const KEYS: usize = 2_000;

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..pb::PutRequest::default()
    }
}

fn proposal(request: Request) -> InternalRaftRequest {
    let mut proposal = InternalRaftRequest::default();
    match request {
        Request::RequestPut(put) => proposal.put = Some(put),
        Request::RequestDeleteRange(delete) => proposal.delete_range = Some(delete),
        Request::RequestTxn(txn) => proposal.txn = Some(txn),
        Request::RequestRange(range) => proposal.range = Some(range),
    }
    proposal
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn everything() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..pb::RangeRequest::default()
    }
}

fn delete(key: &str, range_end: &str) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        prev_kv: true,
    })
}

/// Applies put number `n` of [`KEYS`]. The short form checks the whole state only after every hundredth.
fn apply_put(node: &mut Node, n: usize, put: &InternalRaftRequest) -> Applied {
    let data = prost::Message::encode_to_vec(put).into();
    let applied = node.apply_unchecked(EntryKind::Request, data).unwrap();
    if (n + 1).is_multiple_of(rusd_kit::test_size(100, 1)) {
        node.machine.check();
    }
    applied
}

/// A node and the model of it, with many keys.
fn filled() -> (Node, Model) {
    let (mut node, mut model) = (Node::new(), Model::new());
    for n in 0..KEYS {
        let put = proposal(Request::RequestPut(put(&format!("key {n:04}"), "before")));
        apply_put(&mut node, n, &put);
        let _reply = model.apply(&put);
    }
    (node, model)
}

/// Reads what a reply lacks, a little at a time.
fn completed(applied: Applied) -> ApplyResult {
    let mut reply = applied.result?;
    let mut unread = applied.unread.expect("everything was read at once");
    let mut slices = 1;
    while !unread
        .step(&mut reply, &Budget::of_ns(100 * RECORD_NS))
        .unwrap()
    {
        slices += 1;
    }
    assert!(slices > KEYS / 100, "it was read in {slices} slices");
    Ok(reply)
}

/// Writes everywhere, and lets compaction remove what it may.
fn go_on(node: &mut Node) {
    for n in 0..KEYS {
        let put = put(&format!("key {n:04}"), "after");
        let applied = apply_put(node, n, &proposal(Request::RequestPut(put)));
        let revision = applied.revision.unwrap().0;
        if n % 500 == 0 {
            node.flush();
            let compaction = pb::CompactionRequest {
                revision,
                physical: false,
            };
            let compact = InternalRaftRequest {
                compaction: Some(compaction),
                ..InternalRaftRequest::default()
            };
            node.apply(compact).unwrap();
            node.flush();
            while node.machine.compact_step(1_000).unwrap().removed > 0 {
                node.flush();
            }
        }
    }
}

#[test]
fn kv_t06_a_reply_that_is_read_later_says_what_the_transaction_saw() {
    let (mut node, mut model) = filled();
    let nested = pb::TxnRequest {
        success: vec![
            op(Request::RequestPut(put("key 0000", "within"))),
            op(Request::RequestRange(everything())),
        ],
        ..pb::TxnRequest::default()
    };
    let txn = proposal(Request::RequestTxn(pb::TxnRequest {
        success: vec![
            op(Request::RequestRange(everything())),
            op(delete("key 1", "key 18")),
            op(Request::RequestTxn(nested)),
            op(Request::RequestRange(everything())),
        ],
        ..pb::TxnRequest::default()
    }));
    let expected = model.apply(&txn);
    let applied = node.apply(txn).unwrap();
    go_on(&mut node);
    assert_eq!(completed(applied), expected);
}

#[test]
fn kv_d03_what_a_delete_removed_is_read_later_and_not_if_nobody_waits() {
    let (mut node, mut model) = filled();
    let delete = proposal(delete("\0", "\0"));
    let expected = model.apply(&delete);
    let applied = node.apply(delete).unwrap();
    go_on(&mut node);
    assert_eq!(completed(applied), expected);
}
