//! Revisions with bulk deletes. Their events are made only if a watch overlaps their keys, by the reader of history.

use super::Core;
use super::outbox::{BulkRevision, Outbox};
use bytes::Bytes;
use rusd_messages::cells::watch_demand::KeySpan;
use rusd_proto::ids::Revision;
use rusd_storage::{Change, ReadAt};

impl Core {
    /// A bulk delete holds its keys until its tombstones are written. Compacting them earlier would only add memory.
    pub(super) fn compaction_awaits_bulk_delete(&self) -> bool {
        let revision = Revision(self.bulk_revision);
        revision <= self.machine.keys().compacted_revision()
            && !self.machine.store().bulk_deletes(revision).is_empty()
    }

    pub(super) fn note_bulk_revision(
        &self,
        revision: Revision,
        listed: &[Change],
        outbox: &mut Outbox,
    ) {
        let bulk_deletes = self.machine.store().bulk_deletes(revision);
        // The last key of each bulk delete is listed.
        let keys = listed.iter().map(|change| change.key.clone());
        let keys = keys.chain(bulk_deletes.iter().map(|bulk| bulk.start()));
        // Copied, because a key shares the memory of its record.
        let copy = |key: Option<Bytes>| Bytes::copy_from_slice(&key.unwrap_or_default());
        let after = outbox.revisions.is_some().then(Vec::new);
        outbox.bulk.push(BulkRevision {
            newest_before: outbox.newest_revision.take(),
            before: std::mem::replace(&mut outbox.revisions, after),
            span: KeySpan {
                revision: revision.0,
                first: copy(keys.clone().min()),
                last: copy(keys.max()),
            },
        });
    }
}
