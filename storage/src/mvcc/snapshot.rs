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
use super::{LogPosition, MvccStore, PinnedView, Sizes, meta};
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

/// See the module. Physical compaction of later revisions waits while it lives.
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
        let view = &*self.view;
        let (found, is_last) = self.read(&from.key, bytes_max)?;
        let key = found.last().map(|(key, _)| [key, &[0][..]].concat());
        let mut hash = PartialHash::new(view.revision, view.kept_at(view.revision));
        hash.hash = from.hash.unwrap_or(hash.hash);
        let mut records = Vec::with_capacity(found.len());
        for (key, value) in found {
            if key.starts_with(&[Tree::KvRev.prefix()]) {
                let (revision, tombstone) =
                    RecordRevision::from_engine_key(&key).ok_or_else(|| damaged_key(&key))?;
                let of = &value[Fields::read(&value)?.key];
                if revision.main < view.compacted && !view.holds(of, revision, view.compacted) {
                    continue;
                }
                hash.add(view, revision, tombstone, &value)?;
            }
            records.push((key, value));
        }
        let next = Cursor {
            key: key.unwrap_or_default(),
            hash: Some(hash.hash),
        };
        Ok(SnapshotPage {
            records,
            next,
            is_last,
        })
    }

    /// The records from a key on, superseded or not, and whether these are the last.
    fn read(&self, from: &[u8], bytes_max: usize) -> StorageResult<(Vec<(Bytes, Bytes)>, bool)> {
        let first = self.small_trees.partition_point(|(key, _)| key < from);
        let (start, _) = Tree::KvRev.range();
        let end = RecordRevision::engine_floor(self.view.revision.next());
        let start = from.clamp(&start[..], &end[..]);
        let read = |engine: &dyn Engine| {
            let (mut records, mut bytes) = (Vec::new(), 0);
            let mut take = |key: &[u8], value: &[u8]| {
                bytes += key.len() + value.len();
                records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                match bytes < bytes_max {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            };
            let mut small = self.small_trees[first..].iter();
            if small
                .try_for_each(|(key, value)| take(key, value))
                .is_continue()
            {
                engine.scan(start, &end, Direction::Forward, &mut take)?;
            }
            Ok((records, bytes < bytes_max))
        };
        match self.engine.upgrade().map(|engine| read(&*engine)) {
            None | Some(Err(EngineError::Closed { .. })) => self.view.shared.with_engine(read),
            Some(found) => Ok(found?),
        }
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
        self.published = Arc::clone(&older.published);
        self.bulk_keys_min = older.bulk_keys_min;
        let ring_bytes = older.shared.ring.read().bytes_max;
        self.limit_ring(ring_bytes);
        older.shared.last_read.get_or_init(|| last_read);
        self.publish();
    }
}
