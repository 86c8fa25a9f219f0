//! Write transactions.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use rusd_proto::ids::LeaseId;
use rusd_proto::ids::Revision;

use super::bulk::{BulkDelete, DeletedKeys};
use super::read::{Readable, Reading};
use super::{MvccStore, PinnedView, ReadView};
use crate::error::{StorageError, StorageResult};
use crate::index::Selection;
use crate::key_range::KeyRange;
use crate::record::{Encoded, Record, encode_put, encode_tombstone, tombstone_bytes};
use crate::revision::{At, REVISION_KEY_BYTES, RecordRevision};

/// Put or delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The key was written.
    Put,
    /// The key was deleted.
    Delete,
}

/// One change of one key: what an event is made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key, sharing the memory of `record`.
    pub key: Bytes,
    /// Put or delete.
    pub kind: ChangeKind,
    /// The `KeyValue` of the event, marshalled. Of a delete: key and mod_revision only (W-11).
    pub record: Bytes,
    /// Where the change stands.
    pub revision: RecordRevision,
    /// The record it replaced, if the key was alive: the source of prev_kv. Read it at `revision.main.previous()`.
    pub previous: Option<RecordRevision>,
}

impl Change {
    /// What the engine stores of it.
    pub(super) fn stored(&self) -> Bytes {
        match self.kind {
            ChangeKind::Put => self.record.clone(),
            ChangeKind::Delete => self.record.slice(..tombstone_bytes(&self.key)),
        }
    }
}

/// What a transaction did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnEnd {
    /// Its revision; `None` if it changed nothing.
    pub revision: Option<Revision>,
    /// Its changes, in order, without those of [bulk deletes](MvccStore::bulk_deletes). The last change is always
    /// listed, and its sub revision counts all changes before it.
    pub changes: Vec<Change>,
}

/// A write transaction: sees its own writes, moves the revision by exactly 1 if it changes anything (KV-T06).
///
/// Dropping it without [`end`](WriteTxn::end) takes everything back.
///
/// ```
/// use rusd_proto::ids::{LeaseId, Revision};
/// use rusd_storage::engine::Memory;
/// use rusd_storage::{At, KeyRange, MvccOptions, MvccStore, ReadAt};
/// use std::sync::Arc;
///
/// let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
/// let mut txn = store.begin();
/// txn.put(b"a", b"1", LeaseId::NONE);
/// txn.put(b"b", b"2", LeaseId::NONE);
/// assert_eq!(txn.delete(&KeyRange::One("a".into()))?.len(), 1);
/// let end = txn.end();
/// assert_eq!((end.revision, end.changes.len()), (Some(Revision(2)), 3));
///
/// let mut txn = store.begin();
/// txn.put(b"c", b"3", LeaseId::NONE);
/// drop(txn);
/// assert_eq!(store.begin().end().revision, None);
/// assert_eq!(store.count(&KeyRange::all(), At::Newest)?, 1);
/// # Ok::<(), rusd_storage::StorageError>(())
/// ```
pub struct WriteTxn<'a> {
    store: &'a mut MvccStore,
    /// The revision the changes get.
    main: Revision,
    changes: Vec<Change>,
    /// Each is followed by a change in `changes`.
    bulk_deletes: Vec<Arc<BulkDelete>>,
    /// How many tombstones they have.
    bulk_keys: u64,
}

impl<'a> WriteTxn<'a> {
    pub(super) fn new(store: &'a mut MvccStore) -> Self {
        let main = store.revision.next();
        Self {
            store,
            main,
            changes: Vec::new(),
            bulk_deletes: Vec::new(),
            bulk_keys: 0,
        }
    }

    /// Puts a key. The bytes are copied into the record, once.
    pub fn put(&mut self, key: &[u8], value: &[u8], lease: impl Into<LeaseId>) -> &Change {
        let lease = lease.into();
        let revision = self.next_revision();
        let mut encoded = None;
        let (index, is_leased) = (&mut self.store.index, lease != LeaseId::NONE);
        let previous = index.put_record(key, revision, is_leased, |create, version| {
            let record = encode_put(key, create.0, revision.main.0, version, value, lease.0);
            encoded.insert(record).stored_bytes
        });
        // The index always asks for the record.
        let encoded = encoded.unwrap_or_else(|| {
            encode_put(key, revision.main.0, revision.main.0, 1, value, lease.0)
        });
        self.push(ChangeKind::Put, encoded, previous)
    }

    /// Deletes the keys alive in the range, in key order; returns the changes.
    pub fn delete(&mut self, range: &KeyRange) -> StorageResult<&[Change]> {
        let first = self.changes.len();
        let mut doomed = Vec::new();
        self.store
            .index
            .view()
            .walk(range, At::Newest, &mut |key, _| {
                doomed.push(encode_tombstone(key, self.main.0));
                ControlFlow::Continue(())
            });
        for encoded in doomed {
            let key = &encoded.event[encoded.key.clone()];
            let previous =
                self.store
                    .index
                    .tombstone(key, self.next_revision(), encoded.stored_bytes);
            self.push(ChangeKind::Delete, encoded, previous);
        }
        Ok(&self.changes[first..])
    }

    /// As [`delete`](Self::delete), in bulk if that is [enabled](MvccStore::enable_bulk_deletes) and the keys are many.
    /// Returns how many keys were deleted.
    pub fn delete_range(&mut self, range: &KeyRange) -> StorageResult<u64> {
        let index = self.store.index.view();
        if !matches!(range, KeyRange::One(_))
            && let (count, bytes) = index.measure(range)
            && self.store.is_bulk(count, bytes)
            && let Some(last) = index.nth_alive(range.start(), count - 1)
        {
            let (start, last) = (Bytes::copy_from_slice(range.start()), Bytes::from(last));
            self.delete_in_bulk(DeletedKeys::Between(index.clone(), start, last.clone()));
            self.delete(&KeyRange::One(last))?;
            return Ok(count);
        }
        Ok(self.delete(range)?.len() as u64)
    }

    /// Deletes keys, in bulk if that is [enabled](MvccStore::enable_bulk_deletes) and they are many. The keys must
    /// ascend, and must all be alive.
    pub fn delete_keys(&mut self, mut keys: Vec<Bytes>) -> StorageResult<()> {
        let bytes = keys.iter().map(|key| key.len() as u64).sum();
        if self.store.is_bulk(keys.len() as u64, bytes) {
            let index = self.store.index.view();
            debug_assert!(keys.is_sorted_by(|one, next| one < next));
            debug_assert!(keys.iter().all(|key| index.get(key, At::Newest).is_some()));
            let last = keys.split_off(keys.len() - 1);
            self.delete_in_bulk(DeletedKeys::Listed(std::mem::replace(&mut keys, last)));
        }
        for key in keys {
            self.delete(&KeyRange::One(key))?;
        }
        Ok(())
    }

    /// The caller deletes one more key afterwards.
    fn delete_in_bulk(&mut self, keys: DeletedKeys) {
        let first = self.next_revision();
        let selection = match &keys {
            DeletedKeys::Between(_, start, end) => Selection::Between(Some(start), Some(end)),
            DeletedKeys::Listed(keys) => Selection::Listed(keys),
        };
        let (end, bytes) = self.store.index.tombstone_all(selection, first);
        let count = (end.sub - first.sub).cast_unsigned();
        self.bulk_keys += count;
        self.bulk_deletes.push(Arc::new(BulkDelete {
            first,
            count,
            bytes,
            keys,
        }));
    }

    /// What this transaction sees now, to be read at `at` once it has ended: in a reply that says what was there
    /// between two writes.
    pub fn pin(&self, at: At) -> StorageResult<PinnedView> {
        let reading = self.reading();
        let revision = reading.resolve(at)?.or_newest(reading.revision);
        let guard = reading.shared.pins.pin(revision);
        let view = ReadView {
            revision: reading.revision,
            ..self.store.view()
        };
        Ok(PinnedView::new(
            Arc::new(view),
            guard.ok_or(StorageError::Superseded)?,
        ))
    }

    /// The changes so far, without those of bulk deletes.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Ends the transaction. What it changed is visible to the next transaction at once, and to readers once
    /// published.
    pub fn end(mut self) -> TxnEnd {
        let changes = std::mem::take(&mut self.changes);
        if changes.is_empty() {
            return TxnEnd::default();
        }
        let bulk_deletes = std::mem::take(&mut self.bulk_deletes);
        for change in &changes {
            if let Some(bulk) = bulk_deletes
                .iter()
                .find(|bulk| bulk.end() == change.revision)
            {
                self.store.write_tombstones(bulk);
            }
            self.store.write_record(change);
        }
        let mut ring = self.store.shared.ring.write();
        ring.push(&changes);
        ring.push_bulk_deletes(bulk_deletes);
        drop(ring);
        self.store.revision = self.main;
        TxnEnd {
            revision: Some(self.main),
            changes,
        }
    }

    fn next_revision(&self) -> RecordRevision {
        RecordRevision {
            main: self.main,
            sub: self.changes.len() as i64 + self.bulk_keys.cast_signed(),
        }
    }

    fn push(
        &mut self,
        kind: ChangeKind,
        encoded: Encoded,
        previous: Option<RecordRevision>,
    ) -> &Change {
        let revision = self.next_revision();
        let at = self.changes.len();
        self.changes.push(Change {
            key: encoded.key(),
            kind,
            record: encoded.event,
            revision,
            previous,
        });
        &self.changes[at]
    }
}

impl Readable for WriteTxn<'_> {
    fn reading(&self) -> Reading<'_> {
        let mut reading = self.store.reading();
        if !self.changes.is_empty() {
            reading.revision = self.main;
        }
        reading
    }

    /// The record of a change of this transaction.
    fn unpublished(&self, revision: RecordRevision) -> Option<Record> {
        if revision.main != self.main {
            return None;
        }
        let found = self
            .changes
            .binary_search_by_key(&revision, |change| change.revision);
        let change = &self.changes[found.ok()?];
        Some(Record {
            bytes: change.record.clone(),
        })
    }
}

impl Drop for WriteTxn<'_> {
    fn drop(&mut self) {
        for change in self.changes.iter().rev() {
            self.store.index.undo(&change.key);
            if let Some(bulk) = self
                .bulk_deletes
                .pop_if(|bulk| bulk.end() == change.revision)
            {
                bulk.for_each_key(&mut |key| self.store.index.undo(key));
            }
        }
    }
}

impl MvccStore {
    /// Adds the tombstones of a bulk delete to the pending batch.
    fn write_tombstones(&mut self, bulk: &Arc<BulkDelete>) {
        self.logical_bytes += bulk.bytes + bulk.count * (REVISION_KEY_BYTES as u64 + 1);
        self.records += bulk.count;
        self.pending.defer(bulk.clone());
    }

    /// Adds the record of a change to the pending batch.
    pub(super) fn write_record(&mut self, change: &Change) {
        let (key, length) = change
            .revision
            .engine_key(change.kind == ChangeKind::Delete);
        // Engine keys are cut from one buffer: an allocation for hundreds of records instead of one each.
        self.key_buffer.reserve(length);
        self.key_buffer.put_slice(&key[..length]);
        let key = self.key_buffer.split().freeze();
        let stored = change.stored();
        self.logical_bytes += (length + stored.len()) as u64;
        self.records += 1;
        self.pending.put(key, stored);
    }
}
