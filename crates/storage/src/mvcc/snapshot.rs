//! All that a store holds as of one view, read a page at a time while the store goes on; and how a store that was
//! filled with such pages takes the place of another.
//!
//! Records of `kv_rev` never change, so they are read from the live engine: no second copy is made. The other trees are
//! small and do change: they are copied at once. What compaction has superseded is left out by the view's index, and
//! not by whether the engine still has it: a reader that found a put, and came too late for its tombstone, would bring
//! the key back to life.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use rusd_proto::ids::Revision;

use super::hash::PartialHash;
use super::shared::damaged_key;
use super::{LogPosition, MvccStore, PinnedView, Sizes, SlowReader, meta};
use crate::engine::{Direction, Engine, EngineError, Tree, WriteBatch};
use crate::error::{StorageError, StorageResult};
use crate::record::Fields;
use crate::revision::RecordRevision;

/// Where the reading of a [`Snapshot`] goes on; the default is its beginning. The reader keeps it, so that any number
/// of them read one snapshot, and each page can be asked for again.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cursor {
    /// The first key of the engine that has not been looked at.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// HashKV of what lies before.
    #[prost(fixed32, optional, tag = "2")]
    pub hash: Option<u32>,
}

/// A part of a [`Snapshot`].
#[derive(Debug)]
pub struct SnapshotPage {
    /// Keys and values of the engine, ascending.
    pub records: Vec<(Bytes, Bytes)>,
    /// Where the next page begins; behind the last one, it has the HashKV of all.
    pub next: Cursor,
    /// Whether nothing comes behind it.
    pub is_last: bool,
}

/// Where a store stands: what its records alone do not say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The last entry of the log that is part of it.
    pub applied: LogPosition,
    /// The newest revision.
    pub revision: Revision,
    /// The compacted revision, if there is one.
    pub compacted: Option<Revision>,
}

impl Standing {
    /// Notes it for an engine that no store has open. The next one removes what the compaction has superseded.
    pub fn write(self, batch: &mut WriteBatch) {
        meta::put_format(batch);
        meta::put_applied(batch, self.applied, self.revision);
        if let Some(compacted) = self.compacted {
            meta::put_compact_scheduled(batch, compacted);
        }
    }
}

/// See the module. Physical compaction of later revisions waits while it lives, unless the store's writer ends its pin.
pub struct Snapshot {
    view: PinnedView,
    /// All records below `kv_rev`, which is the last tree.
    small_trees: Vec<(Bytes, Bytes)>,
    /// The one that has all the others. Just after a defragmentation the store's may still be the one before, which
    /// lacks the newest; once this one is closed, the store has a later one.
    engine: Weak<dyn Engine>,
}

impl Snapshot {
    /// Of a view with [all its history](MvccStore::pin_history). `engine` has to hold exactly what was sealed then.
    pub fn new(view: PinnedView, engine: &Arc<dyn Engine>) -> StorageResult<Self> {
        let mut small_trees = Vec::new();
        let (end, _) = Tree::KvRev.range();
        engine.scan(b"", &end, Direction::Forward, &mut |key, value| {
            small_trees.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            ControlFlow::Continue(())
        })?;
        Ok(Self {
            view,
            small_trees,
            engine: Arc::downgrade(engine),
        })
    }

    /// Says who reads it. That decides how early its pin is ended.
    #[must_use]
    pub fn for_reader(mut self, reader: SlowReader) -> Self {
        self.view = self.view.for_reader(reader);
        self
    }

    /// Whether its pin was ended. Every read then fails with [`Superseded`](StorageError::Superseded).
    pub fn is_ended(&self) -> bool {
        self.view.check().is_err()
    }

    /// The last entry of the log that is part of it.
    pub fn applied(&self) -> LogPosition {
        self.view.applied
    }

    /// Where the store stood.
    pub fn standing(&self) -> Standing {
        Standing {
            applied: self.view.applied,
            revision: self.view.revision,
            compacted: Some(self.view.compacted).filter(|at| *at >= Revision(0)),
        }
    }

    /// The records of a tree other than `kv_rev`, their keys without its prefix.
    pub fn small_tree(&self, tree: Tree) -> impl Iterator<Item = (&[u8], &[u8])> {
        let records = self.small_trees.iter();
        records
            .filter_map(move |(key, value)| Some((key.strip_prefix(&[tree.prefix()])?, &value[..])))
    }

    /// How large it is, at most.
    pub fn sizes(&self) -> Sizes {
        self.view.sizes
    }

    /// Looks at `bytes_max` from a cursor on, and at the rest of the record that they end in.
    pub fn page(&self, from: &Cursor, bytes_max: usize) -> StorageResult<SnapshotPage> {
        let mut records = Vec::new();
        let (next, is_last) = self.visit(from, bytes_max, |key, value| {
            records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            Ok::<_, StorageError>(())
        })?;
        Ok(SnapshotPage {
            records,
            next,
            is_last,
        })
    }

    /// As [`page`](Self::page), but lends each record to `take` instead of copying it. Returns the next cursor, and
    /// whether these were the last records. `take` runs within a scan of the engine, so it must not wait.
    pub fn visit<E: From<StorageError>>(
        &self,
        from: &Cursor,
        bytes_max: usize,
        mut take: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(Cursor, bool), E> {
        let view = &*self.view;
        let mut hash = PartialHash::new(view.revision, view.kept_at(view.revision));
        hash.hash = from.hash.unwrap_or(hash.hash);
        let (mut bytes, mut taken) = (0, Ok(()));
        let key = self.scan(&from.key, |key, value| {
            bytes += key.len() + value.len();
            taken = match self.hash_if_kept(&mut hash, key, value) {
                Ok(true) => take(key, value),
                Ok(false) => Ok(()),
                Err(error) => Err(error.into()),
            };
            match taken.is_ok() && bytes < bytes_max {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        self.view.check()?;
        let hash = Some(hash.hash);
        taken.map(|()| (Cursor { key, hash }, bytes < bytes_max))
    }

    /// False if a compaction has superseded the record.
    fn hash_if_kept(
        &self,
        hash: &mut PartialHash,
        key: &[u8],
        value: &[u8],
    ) -> StorageResult<bool> {
        if key.starts_with(&[Tree::KvRev.prefix()]) {
            let view = &*self.view;
            let (revision, tombstone) =
                RecordRevision::from_engine_key(key).ok_or_else(|| damaged_key(key))?;
            if revision.main < view.compacted
                && !view.holds(&value[Fields::read(value)?.key], revision, view.compacted)
            {
                return Ok(false);
            }
            hash.add(view, revision, tombstone, value)?;
        }
        Ok(true)
    }

    /// Visits the records from a key on, superseded or not. Returns the key after the last one, or an empty key.
    fn scan(
        &self,
        from: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> StorageResult<Vec<u8>> {
        let (start, _) = Tree::KvRev.range();
        let end = RecordRevision::engine_floor(self.view.revision.next());
        let (mut next, mut flow) = (Vec::new(), ControlFlow::Continue(()));
        // If the engine is replaced during the scan, its successor continues after the last record that was visited.
        let mut read = |engine: &dyn Engine| {
            if flow.is_break() {
                return Ok(());
            }
            let from = from.max(&next[..]).to_vec();
            let mut take = |key: &[u8], value: &[u8]| {
                key.clone_into(&mut next);
                next.push(0);
                flow = visit(key, value);
                flow
            };
            let first = self.small_trees.partition_point(|(key, _)| key < &from);
            let mut small = self.small_trees[first..].iter();
            if small
                .try_for_each(|(key, value)| take(key, value))
                .is_break()
            {
                return Ok(());
            }
            let start = from.as_slice().clamp(&start[..], &end[..]);
            engine.scan(start, &end, Direction::Forward, &mut take)
        };
        match self.engine.upgrade().map(|engine| read(&*engine)) {
            None | Some(Err(EngineError::Closed { .. })) => self.view.shared.with_engine(read)?,
            Some(scanned) => scanned?,
        }
        Ok(next)
    }
}

impl MvccStore {
    /// The store as it is, with all the history that can be read. Seal first.
    pub fn pin_history(&self) -> StorageResult<PinnedView> {
        let guard = self.shared.pins.pin(self.compacted.max(Revision(0)));
        let guard = guard.ok_or(StorageError::Superseded)?;
        Ok(PinnedView::new(Arc::new(self.view()), guard))
    }

    /// Notes in the engine that what it holds came as a snapshot, and not from the log beside it.
    pub fn mark_installed(&self) -> StorageResult<()> {
        let mut batch = WriteBatch::new();
        meta::put_installed(&mut batch, self.applied.index);
        Ok(self.engine().write(&batch)?)
    }

    /// Whether it was [marked](Self::mark_installed), and nothing has been applied since.
    pub fn is_as_installed(&self) -> StorageResult<bool> {
        Ok(meta::installed(&*self.engine())? == Some(self.applied.index))
    }

    /// Takes the place of `older`: its readers find this store's views from now on. Those who hold a view of it go on
    /// reading its engine; `last_read` is dropped when the last of them is done.
    pub fn succeed(&mut self, older: &Self, last_read: Box<dyn Send + Sync>) {
        older.shared.last_read.get_or_init(|| last_read);
        self.inherit(older);
    }
}
