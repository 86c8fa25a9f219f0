//! The watch event of a change, and the record that it shows as `prev_kv`.

use bytes::Bytes;
use prost::Message;
use rusd_proto::ids::Revision;
use rusd_proto::mvccpb::{self, event::EventType};
use rusd_storage::{At, Change, ChangeKind, ReadAt, RecordRevision, StorageError, StorageResult};

/// The marshalled event of a change, with the marshalled record that it replaced.
pub fn encode(change: &Change, previous: Option<Bytes>) -> Bytes {
    let kind = match change.kind {
        ChangeKind::Put => EventType::Put,
        ChangeKind::Delete => EventType::Delete,
    };
    let event = mvccpb::Event {
        r#type: kind as i32,
        kv: change.record.clone(),
        prev_kv: previous.unwrap_or_default(),
    };
    event.encode_to_vec().into()
}

/// The record that `prev_kv` of a change shows, marshalled: the key's at the revision before the transaction, whatever
/// the transaction itself did to it; None for a change that created the key, or if compaction has removed it (W-10).
pub fn previous(reader: &impl ReadAt, change: &Change) -> StorageResult<Option<Bytes>> {
    let before = At::from(change.revision.main.previous());
    let record = previous_revision(reader, change).and_then(|revision| match revision {
        Some(revision) => reader
            .record(revision, before)
            .map(|record| Some(record.bytes)),
        None => Ok(None),
    });
    match record {
        Err(StorageError::Compacted | StorageError::Superseded) => Ok(None),
        record => record,
    }
}

/// As [`previous`] for each of `changes`, which are in order of revision. The records are read in one batch, so their
/// cache misses overlap.
pub fn previous_of_all(
    reader: &impl ReadAt,
    changes: &[&Change],
) -> StorageResult<Vec<Option<Bytes>>> {
    match read_together(reader, changes) {
        // Compaction has removed some of them.
        Err(StorageError::Compacted | StorageError::Superseded) => changes
            .iter()
            .map(|change| previous(reader, change))
            .collect(),
        records => records,
    }
}

fn read_together(reader: &impl ReadAt, changes: &[&Change]) -> StorageResult<Vec<Option<Bytes>>> {
    let Some(oldest) = changes.first() else {
        return Ok(Vec::new());
    };
    let revisions = changes
        .iter()
        .map(|change| previous_revision(reader, change));
    let revisions = revisions.collect::<StorageResult<Vec<_>>>()?;
    let mut distinct: Vec<_> = revisions.iter().flatten().copied().collect();
    distinct.sort_unstable();
    distinct.dedup();
    let records = reader.records(&distinct, At::from(oldest.revision.main.previous()))?;
    let record = |revision| {
        Some(
            records
                .get(distinct.binary_search(&revision).ok()?)?
                .bytes
                .clone(),
        )
    };
    Ok(revisions
        .into_iter()
        .map(|revision| revision.and_then(record))
        .collect())
}

fn previous_revision(
    reader: &impl ReadAt,
    change: &Change,
) -> StorageResult<Option<RecordRevision>> {
    let before = change.revision.main.previous();
    if before < reader.compacted_revision() {
        return Ok(None);
    }
    let created =
        || mvccpb::KeyValue::decode(change.record.clone()).is_ok_and(|kv| kv.version == 1);
    if change.kind == ChangeKind::Put && (change.previous.is_none() || created()) {
        return Ok(None);
    }
    match change.previous {
        Some(previous) if previous.main <= before => Ok(Some(previous)),
        _ if before < Revision(1) => Ok(None),
        _ => reader
            .get(&change.key, At::from(before))
            .map(|meta| meta.map(|meta| meta.mod_revision)),
    }
}
