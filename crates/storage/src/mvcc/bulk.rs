//! Bulk deletes: deletes of so many keys that nothing may be allocated for each key.
//!
//! The index marks whole subtrees as deleted. A [`BulkDelete`] stands for the tombstones in the ring and in the pending
//! batch, and produces them on demand. The last key is deleted like any other, so the last change of a transaction
//! always has the highest sub revision.
//!
//! The tombstones reach the engine in several writes ([`SealedBatch::write_in_parts`]):
//!
//! ```text
//!   first part   m unfinished, records
//!   ...          records
//!   last part    records, all other changes, m applied, and the removal of m unfinished
//! ```
//!
//! After a crash between two parts, the engine has `unfinished` and records above its applied revision. The next open
//! removes both, and the log replays the delete.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{MvccStore, SealedBatch, meta};
use crate::engine::{Deferred, Op, Tree, WriteBatch};
use crate::index::IndexView;
use crate::key_range::KeyRange;
use crate::reclaim::free_in_background;
use crate::record::put_tombstone;
use crate::revision::{At, MainRevision, RecordRevision};

/// The size of a delete from which a state machine uses [bulk deletes](MvccStore::enable_bulk_deletes).
pub const BULK_KEYS_MIN: u64 = 10_000;
/// Each so many bytes of a delete count as a key, because a few long keys take as much memory as many short ones.
const BYTES_PER_KEY: u64 = 4 << 10;
/// The bytes of tombstones in one write to the engine. The engine's layers need about ten times as much meanwhile.
const PART_BYTES: usize = 128 << 10;

/// The tombstones of keys that were deleted together, at consecutive sub revisions.
pub struct BulkDelete {
    pub(super) first: RecordRevision,
    pub(super) count: u64,
    /// The size of all tombstones, without their engine keys.
    pub(super) bytes: u64,
    pub(super) keys: DeletedKeys,
}

pub(super) enum DeletedKeys {
    /// The keys from the first on and below the second that were alive in the index before the delete.
    Between(IndexView, Bytes, Bytes),
    /// In ascending order.
    Listed(Vec<Bytes>),
}

impl Drop for BulkDelete {
    fn drop(&mut self) {
        if let DeletedKeys::Listed(keys) = &mut self.keys {
            free_in_background(keys.len(), std::mem::take(keys));
        }
    }
}

impl std::fmt::Debug for BulkDelete {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} tombstones from revision {}", self.count, self.first)
    }
}

impl BulkDelete {
    /// How many keys it deletes.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The revision of the change that follows its last tombstone.
    pub fn end(&self) -> RecordRevision {
        RecordRevision {
            sub: self.first.sub + self.count.cast_signed(),
            ..self.first
        }
    }

    /// No key that it deletes is below this one.
    pub fn start(&self) -> Bytes {
        match &self.keys {
            DeletedKeys::Between(_, start, _) => start.clone(),
            DeletedKeys::Listed(keys) => keys.first().cloned().unwrap_or_default(),
        }
    }

    /// Whether it deletes `key`, given that the key was alive before.
    pub fn deletes(&self, key: &[u8]) -> bool {
        match &self.keys {
            DeletedKeys::Between(_, start, end) => &start[..] <= key && key < &end[..],
            DeletedKeys::Listed(keys) => keys.binary_search_by(|one| one[..].cmp(key)).is_ok(),
        }
    }

    /// Visits its keys in order.
    pub fn for_each_key(&self, visit: &mut dyn FnMut(&[u8])) {
        let _complete = self.visit(0, &mut |_, key| {
            visit(key);
            ControlFlow::Continue(())
        });
    }

    /// Visits the tombstones after the first `skip`, until the visitor breaks.
    pub(super) fn visit(
        &self,
        skip: u64,
        visit: &mut dyn FnMut(RecordRevision, &[u8]) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut revision = self.first;
        revision.sub += skip.cast_signed();
        let mut next = |key: &[u8]| {
            let flow = visit(revision, key);
            revision.sub += 1;
            flow
        };
        match &self.keys {
            DeletedKeys::Listed(keys) => keys
                .iter()
                .skip(skip as usize)
                .try_for_each(|key| next(key)),
            DeletedKeys::Between(index, start, end) => {
                let mut flow = ControlFlow::Continue(());
                if let Some(start) = index.nth_alive(start, skip) {
                    let rest = KeyRange::Between(start.into(), end.clone());
                    index.walk(&rest, At::Newest, &mut |key, _| {
                        flow = next(key);
                        flow
                    });
                }
                flow
            }
        }
    }
}

impl Deferred for BulkDelete {
    fn produce(&self, skip: u64, bytes_max: usize, batch: &mut WriteBatch) -> Option<u64> {
        let mut buffer = BytesMut::new();
        let mut produced = skip;
        let flow = self.visit(skip, &mut |revision, key| {
            if produced > skip && batch.bytes() >= bytes_max {
                return ControlFlow::Break(());
            }
            let (engine_key, length) = revision.engine_key(true);
            // Records are cut from shared buffers, to save two allocations for each.
            if buffer.capacity() < 2 * length + key.len() {
                buffer = BytesMut::with_capacity(super::KEY_BUFFER_BYTES + key.len());
            }
            buffer.extend_from_slice(&engine_key[..length]);
            let engine_key = buffer.split().freeze();
            put_tombstone(&mut buffer, key);
            batch.put(engine_key, buffer.split().freeze());
            produced += 1;
            ControlFlow::Continue(())
        });
        flow.is_break().then_some(produced)
    }
}

impl SealedBatch {
    /// Passes the batch to `write`: as it is, or in parts of a bounded size if it has bulk deletes. A store that opens
    /// after only some parts were written discards them, so the batch is atomic.
    pub fn write_in_parts<E>(
        &self,
        mut write: impl FnMut(&WriteBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.batch.deferred().is_empty() {
            return write(&self.batch);
        }
        let (mut part, mut others) = (WriteBatch::new(), self.batch.empty_part());
        meta::put_unfinished(&mut part);
        let mut deferred = self.batch.deferred().iter().peekable();
        // `applied` is the last operation, so every deferred record comes before some operation.
        for (at, op) in self.batch.ops().iter().enumerate() {
            while let Some(records) = deferred.next_if(|records| records.before == at) {
                let mut skip = Some(0);
                while let Some(produced) = skip {
                    skip = records.source.produce(produced, PART_BYTES, &mut part);
                    write(&part)?;
                    part.clear();
                }
            }
            match op {
                Op::Put { key, value } if key.starts_with(&[Tree::KvRev.prefix()]) => {
                    part.put(key.clone(), value.clone());
                }
                Op::Put { key, value } => others.put(key.clone(), value.clone()),
                Op::Delete { key } => others.delete(key.clone()),
            }
        }
        debug_assert!(deferred.next().is_none(), "records after `applied`");
        part.append(others);
        meta::delete_unfinished(&mut part);
        write(&part)
    }
}

impl MvccStore {
    /// From now on, [`delete_range`](super::WriteTxn::delete_range) and [`delete_keys`](super::WriteTxn::delete_keys)
    /// delete `keys_min` or more keys in bulk. An earlier, lower number stays. Sealed batches must then be written with
    /// [`write_in_parts`](SealedBatch::write_in_parts).
    pub fn enable_bulk_deletes(&mut self, keys_min: u64) {
        self.bulk_keys_min = keys_min.max(2).min(self.bulk_keys_min);
    }

    /// Whether a delete is done in bulk. `bytes` is at least the size of its keys.
    pub(super) fn is_bulk(&self, keys: u64, bytes: u64) -> bool {
        keys >= 2 && keys.max(bytes / BYTES_PER_KEY) >= self.bulk_keys_min
    }

    /// The bulk deletes of a revision that the engine does not have yet.
    pub fn bulk_deletes(&self, revision: MainRevision) -> Vec<Arc<BulkDelete>> {
        self.shared.ring.read().bulk_deletes(revision)
    }
}
