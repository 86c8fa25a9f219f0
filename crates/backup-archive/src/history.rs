//! Reads keys and their changes from a replayed store, in memory that does not grow with other keys.

use prost::Message;
use rusd_proto::ids::Revision;
use rusd_proto::mvccpb::KeyValue;
use rusd_state::Applied;
use rusd_storage::{
    At, ChangeKind, KeyRange, MvccStore, ReadAt, ReadView, RecordRevision, StorageResult,
};
use std::ops::ControlFlow;

const PAGE_BYTES: usize = 1 << 20;

/// Receives whether a change is a delete, and its marshalled `KeyValue`.
type Tell<'a> = &'a mut dyn FnMut(bool, &[u8]);

/// Visits the keys of a range in key order, until the visitor returns false.
pub(crate) fn records_at(
    view: &ReadView,
    range: &KeyRange,
    at: At,
    visit: &mut dyn FnMut(KeyValue) -> bool,
) -> StorageResult<()> {
    let mut revisions = Vec::new();
    view.walk(range, at, &mut |_, meta| {
        revisions.push(meta.mod_revision);
        ControlFlow::Continue(())
    })?;
    for revision in revisions {
        if !visit(view.record(revision, at)?.decode()?) {
            break;
        }
    }
    Ok(())
}

/// The changes that a base still has: the versions that its last compaction kept, and all after that.
pub(crate) fn retained_history(
    view: &ReadView,
    range: &KeyRange,
    tell: Tell<'_>,
) -> StorageResult<()> {
    let main = view.compacted_revision().max(Revision(1));
    records_at(view, range, At::Revision(main), &mut |kv| {
        if kv.mod_revision < main.0 {
            tell(false, &kv.encode_to_vec());
        }
        true
    })?;
    let wanted = |key: &[u8]| !key.is_empty() && range.contains(key);
    let mut from = RecordRevision { main, sub: 0 };
    while from.main <= view.revision() {
        let (changes, next) =
            view.history_part(from, view.revision(), PAGE_BYTES, false, &wanted)?;
        for change in changes {
            tell(change.kind == ChangeKind::Delete, &change.record);
        }
        from = next;
    }
    Ok(())
}

/// The changes of the entry that `store` has just applied, with those of its bulk deletes.
pub(crate) fn applied_history(
    applied: &Applied,
    store: &MvccStore,
    range: &KeyRange,
    tell: Tell<'_>,
) {
    let Some(revision) = applied.revision else {
        return;
    };
    let bulk_deletes = store.bulk_deletes(revision);
    for change in &applied.changes {
        if let Some(bulk) = bulk_deletes.iter().find(|it| it.end() == change.revision) {
            bulk.for_each_key(&mut |key| {
                if range.contains(key) {
                    let tombstone = KeyValue {
                        key: key.to_vec().into(),
                        mod_revision: revision.0,
                        ..KeyValue::default()
                    };
                    tell(true, &tombstone.encode_to_vec());
                }
            });
        }
        if range.contains(&change.key) {
            tell(change.kind == ChangeKind::Delete, &change.record);
        }
    }
}
