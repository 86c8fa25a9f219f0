//! Hashes of real stores, one of which answers with the hash that it has kept of a compaction.

use rusd_consistency::hashes::Hashed;
use rusd_messages::{Index, RequestId, Term};
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::ids::Revision;
use rusd_proto::request;
use rusd_state::{Entry, EntryKind, StateMachine};
use rusd_storage::engine::Memory;
use rusd_storage::{At, MvccOptions, MvccStore, Views};
use std::sync::Arc;

#[derive(Clone, Copy)]
enum Op {
    Put(&'static str),
    Delete,
    Compact(i64),
}
use Op::{Compact, Delete, Put};

fn flush(machine: &mut StateMachine) {
    machine.seal();
    machine.publish();
    if let Some(sealed) = machine.take_sealed() {
        machine.engine().write(&sealed.batch).unwrap();
        machine.wrote(sealed.seq);
    }
}

fn store_after(ops: &[Op]) -> Views {
    let store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap();
    let mut machine = StateMachine::open(store).unwrap();
    for (op, index) in ops.iter().zip(1..) {
        let mut request = InternalRaftRequest::default();
        match *op {
            Put(value) => {
                let put = request.put.get_or_insert_default();
                (put.key, put.value) = ("k".into(), value.into());
            }
            Delete => request.delete_range.get_or_insert_default().key = "k".into(),
            Compact(revision) => request.compaction.get_or_insert_default().revision = revision,
        }
        let entry = Entry {
            index: Index(index),
            term: Term(1),
            kind: EntryKind::Request,
            data: request::encode(RequestId(index), request),
            wanted: false,
        };
        machine.apply(entry).unwrap();
        flush(&mut machine);
        if let Some(hash) = machine.take_compaction_hash() {
            hash.run().unwrap();
            // A compaction has no hash if the removal of the previous one is unfinished.
            let is_finished = (0..10).any(|_| {
                machine.compact_step(100).unwrap();
                flush(&mut machine);
                machine.compaction_pending().is_none()
            });
            assert!(is_finished);
        }
    }
    machine.views()
}

/// Whether the hashes are equal: by the first response alone, and in the end. None if they cannot be compared.
fn compare(own: &[Op], theirs: &[Op]) -> [Option<bool>; 2] {
    let own = Hashed::from(store_after(own).hash_kv(At::Newest).unwrap());
    let theirs = store_after(theirs);
    let ask = |at| Hashed::from(theirs.hash_kv(at).unwrap());
    let first = ask(At::Revision(Revision(own.hash_revision)));
    let last = match own.doubts(&first) {
        true => own.resolve(first, Some(ask(At::Newest))),
        false => Some(first),
    };
    [Some(first), last].map(|hashed| Some(hashed?.beside(&own)? == own.hash))
}

#[test]
fn o_07_stores_that_are_compacted_at_their_newest_revision_are_compared() {
    let own = [Put("a"), Compact(2)];
    assert_eq!(compare(&own, &own), [None, Some(true)]);
    assert_eq!(compare(&own, &[Put("b"), Compact(2)]), [None, Some(false)]);
}

#[test]
fn o_07_the_kept_hash_of_a_member_that_is_ahead_is_no_difference() {
    let log = [Put("a"), Compact(2), Delete, Compact(3)];
    assert_eq!(compare(&log[..3], &log), [Some(false), None]);
}

#[test]
fn o_07_a_difference_stands_if_the_other_member_has_only_written_since() {
    let found = compare(&[Put("a")], &[Put("b"), Put("c")]);
    assert_eq!(found, [Some(false), Some(false)]);
}

#[test]
fn o_07_a_difference_stands_if_the_second_request_fails() {
    let hash = |value| Hashed::from(store_after(&[Put(value)]).hash_kv(At::Newest).unwrap());
    let (own, theirs) = (hash("a"), hash("b"));
    assert!(own.doubts(&theirs));
    assert_eq!(own.resolve(theirs, None), Some(theirs));
}
