//! The key index: from key to revisions, in memory.
//!
//! ```text
//!   KeyIndex (the writer)                     IndexView (any number, any thread)
//!     tree: B+tree, copied on write    ---->    tree as it was
//!       key -> newest revision, create revision, version, record size, where its older revisions are
//!     older_revisions: by key                 <--->    the same table, filtered by revision
//!     liveness_log: recent births and deaths <--->    the same ring, filtered by revision
//! ```
//!
//! The rules are those of etcd's generations. A put on a key that is not alive starts a generation: create revision
//! is its own, version 1. A tombstone ends one. A key is alive at revision R if the newest of its revisions not
//! above R is not a tombstone. Compaction at C removes, per key, everything older than the newest revision not
//! above C, and that one too if it is a tombstone below C.
//!
//! Getting a key and counting a range at the newest revision is O(log n). Counting at a past revision takes as many
//! steps as keys were born or died since then while the ring remembers, and a walk of the range beyond. Compaction
//! visits only subtrees that hold something to remove. Deleting a range takes O(log n) time and memory (`deleted`).
//! The size of a range, with its history, is O(log n) too (`sizes`). So is the first key of a range in another order
//! (`sorted`).
//!
//! What a million keys take, by [`KeyIndex::heap_bytes`]: 93 bytes each for 20 random bytes, 82 for paths of 40 bytes
//! put in random order, 57 for the same in ascending order; every older revision that is retained adds 40 or more.
//! A delete adds nothing (`covered`).
#![deny(clippy::disallowed_methods)]

mod check;
mod covered;
mod deleted;
mod extremes;
mod fields;
mod garbage;
mod liveness_log;
mod load;
mod node;
mod older_revisions;
mod packed;
mod sizes;
mod sorted;
mod tree;

use std::ops::ControlFlow;
use std::sync::Arc;

use rusd_proto::ids::Revision;

use deleted::Deletion;
use fields::{Older, Sub};
use liveness_log::LivenessLog;
use node::{NEVER, Slot};
use older_revisions::{OlderRevision, OlderRevisions};
use tree::{Edit, Fate, Tree};

pub(crate) use deleted::Selection;
pub(crate) use load::IndexLoader;
pub(crate) use older_revisions::Removed;
pub use sizes::{ChildSize, Children, RangeSize};
pub use sorted::{Filter, SortBy, SortedWalk};

use crate::budget::Budget;
use crate::key_range::KeyRange;
use crate::revision::{At, RecordRevision};

/// A revision above all others: an [`IndexView`] read at it returns the newest state.
pub const NEWEST: i64 = i64::MAX;

/// How many births and deaths are remembered unless told otherwise.
pub const BIRTHS_MAX: usize = 65_536;

/// What is known about a key that is alive at the revision asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyMeta {
    /// The revision of its record.
    pub mod_revision: RecordRevision,
    /// The revision that created it.
    pub create_revision: Revision,
    /// How many times it was put since then.
    pub version: i64,
    /// The size of its marshalled record.
    pub record_bytes: u32,
}

/// The index as its one writer holds it.
///
/// ```
/// use rusd_proto::ids::Revision;
/// use rusd_storage::{At, KeyIndex, KeyRange, RecordRevision};
///
/// let at = |main| RecordRevision { main: Revision(main), sub: 0 };
/// let mut index = KeyIndex::new();
/// index.put(b"pod", at(2), |_, _| 100);
/// let before = index.view().clone();
/// index.put(b"pod", at(3), |create, version| {
///     assert_eq!((create, version), (Revision(2), 2));
///     120
/// });
/// index.tombstone(b"pod", at(4), 8);
///
/// assert_eq!(index.view().get(b"pod", At::Newest), None);
/// assert_eq!(index.view().get(b"pod", At::from(Revision(3))).map(|meta| meta.version), Some(2));
/// assert_eq!(before.get(b"pod", At::Newest).map(|meta| meta.version), Some(1));
/// assert_eq!(index.view().count(&KeyRange::all(), At::from(Revision(2)), Revision(4)), 1);
/// ```
#[derive(Debug)]
pub struct KeyIndex {
    view: IndexView,
}

/// What never changes when the index goes on: a tree of its own, and tables that it reads up to its revision.
///
/// Reads at a past revision are right only while compaction has not gone beyond it; whoever compacts has to tell
/// readers how far it went.
#[derive(Clone, Debug)]
pub struct IndexView {
    tree: Tree,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    older_revisions: OlderRevisions,
    liveness_log: LivenessLog,
}

impl Default for KeyIndex {
    fn default() -> Self {
        Self::new()
    }
}

impl KeyIndex {
    /// An empty index.
    pub fn new() -> Self {
        Self::with_births(BIRTHS_MAX)
    }

    /// An empty index that remembers about `entries_max` births and deaths.
    pub fn with_births(entries_max: usize) -> Self {
        let shared = Shared {
            older_revisions: OlderRevisions::new(),
            liveness_log: LivenessLog::new(entries_max),
        };
        Self {
            view: IndexView {
                tree: Tree::new(),
                shared: Arc::new(shared),
            },
        }
    }

    /// The index as it is now, for readers.
    pub fn view(&self) -> &IndexView {
        &self.view
    }

    /// Puts a key. `record_bytes` is told its create revision and version and returns the size of the record.
    /// Returns the revision it replaces, if the key was alive.
    pub fn put(
        &mut self,
        key: &[u8],
        revision: impl Into<RecordRevision>,
        record_bytes: impl FnOnce(Revision, i64) -> usize,
    ) -> Option<RecordRevision> {
        self.put_record(key, revision.into(), false, record_bytes)
    }

    /// As [`put`](Self::put), for a record that may have a lease.
    pub(crate) fn put_record(
        &mut self,
        key: &[u8],
        revision: RecordRevision,
        is_leased: bool,
        record_bytes: impl FnOnce(Revision, i64) -> usize,
    ) -> Option<RecordRevision> {
        let shared = &self.view.shared;
        let mut record_bytes = Some(record_bytes);
        let mut replaced = None;
        self.view.tree.upsert(key, &mut |before| {
            debug_assert!(before.is_none_or(|slot| slot.revision() < revision));
            let alive = before.filter(|slot| slot.is_alive());
            replaced = alive.map(Slot::revision);
            let (create, version) =
                alive.map_or((revision.main, 1), |slot| (slot.create, slot.version + 1));
            let size = record_bytes
                .take()
                .map_or(0, |record_bytes| record_bytes(create, version));
            shared.advance(before, revision, create, version, size, is_leased)
        });
        if replaced.is_none() {
            shared.liveness_log.push(revision.main, key, true);
        }
        replaced
    }

    /// Deletes a key. Returns the revision it replaces; `None`, and nothing changes, if the key was not alive.
    pub fn tombstone(
        &mut self,
        key: &[u8],
        revision: impl Into<RecordRevision>,
        record_bytes: usize,
    ) -> Option<RecordRevision> {
        let revision = revision.into();
        let replaced = self
            .view
            .tree
            .get(key)
            .filter(|slot| slot.is_alive())?
            .revision();
        let shared = &self.view.shared;
        self.view.tree.upsert(key, &mut |before| {
            shared.advance(before, revision, Revision(0), 0, record_bytes, false)
        });
        shared.liveness_log.push(revision.main, key, false);
        Some(replaced)
    }

    /// Deletes the selected keys in order, the first at the revision `first`. Returns the revision after the last,
    /// and the bytes of the tombstones.
    pub(crate) fn tombstone_all(
        &mut self,
        selection: Selection<'_>,
        first: RecordRevision,
    ) -> (RecordRevision, u64) {
        let bytes_before = self.view.tree.summary().tombstone_bytes;
        let mut deletion = Deletion {
            next: first,
            shared: Arc::clone(&self.view.shared),
        };
        self.view.tree.delete(&mut deletion, selection);
        let (start, last) = match selection {
            Selection::Between(start, end) => (start, end),
            Selection::Listed(keys) => (
                keys.first().map(|key| &key[..]),
                keys.last().map(|key| &key[..]),
            ),
        };
        let log = &self.view.shared.liveness_log;
        log.push_gap(first.main, start.unwrap_or_default(), last);
        (
            deletion.next,
            bytes_before - self.view.tree.summary().tombstone_bytes,
        )
    }

    /// Adds a revision read back from storage, in ascending order; `alive` has its create revision and version, or
    /// is `None` for a tombstone.
    pub fn restore(
        &mut self,
        key: &[u8],
        revision: impl Into<RecordRevision>,
        alive: Option<(Revision, i64)>,
        record_bytes: usize,
    ) {
        self.restore_record(key, revision.into(), alive, record_bytes, false);
    }

    /// As [`restore`](Self::restore), for a record that may have a lease.
    pub(crate) fn restore_record(
        &mut self,
        key: &[u8],
        revision: RecordRevision,
        alive: Option<(Revision, i64)>,
        record_bytes: usize,
        is_leased: bool,
    ) {
        let shared = &self.view.shared;
        // The empty records of raises have no version. Each follows the one before, as it did when it was written.
        let raised = key.is_empty().then(|| self.view.tree.get(key)).flatten();
        let raised = raised.filter(|slot| slot.is_alive() && alive.is_some());
        let alive = (raised.map(|slot| (slot.create, slot.version + 1))).or(alive);
        let (create, version) = alive.unwrap_or((Revision(0), 0));
        self.view.tree.upsert(key, &mut |before| {
            shared.advance(before, revision, create, version, record_bytes, is_leased)
        });
        if version <= 1 {
            shared.liveness_log.push(revision.main, key, version == 1);
        }
    }

    /// Whether it has no record of a key.
    pub(crate) fn lacks(&self, key: &[u8]) -> bool {
        self.view.tree.get(key).is_none()
    }

    /// Takes back the newest put or tombstone of a key. Only in the reverse order of what is taken back.
    pub fn undo(&mut self, key: &[u8]) {
        self.view.tree.expand_to(key);
        let shared = &self.view.shared;
        let Some(mut slot) = self.view.tree.get(key).copied() else {
            return;
        };
        if slot.version <= 1 {
            shared.liveness_log.pop();
        }
        let past = slot.covered().or_else(|| {
            let popped = shared.older_revisions.pop(&mut slot.older)?;
            Some(popped.into_slot(slot.older))
        });
        match past {
            Some(past) => {
                let edit = Edit {
                    slot: past,
                    garbage_since: past.main,
                };
                self.view.tree.upsert(key, &mut |_| edit);
            }
            None => {
                shared.older_revisions.release(slot.older);
                self.view.tree.remove(key);
            }
        }
    }

    /// Removes at most about `removed_max` of what nobody can read once the store is compacted at `limit`, and
    /// returns it. Call again until [`garbage_since`](Self::garbage_since) is above `limit`.
    pub(crate) fn compact(&mut self, limit: Revision, removed_max: usize) -> Vec<Removed> {
        let older_revisions = &self.view.shared.older_revisions;
        let mut removed = Vec::new();
        // Leaves in which nothing is removed after all (their bound was too small) cost as well.
        self.view.tree.sweep(limit, removed_max, &mut |_, slot| {
            if let Some(put) = slot.covered() {
                let budget = removed_max.saturating_sub(removed.len());
                let pruned = older_revisions.prune(&put, limit, budget, &mut removed);
                slot.older = pruned.older;
                if pruned.garbage_since <= limit || removed.len() >= removed_max {
                    return Fate::Stop;
                }
                if slot.main > limit {
                    return Fate::Keep(pruned.garbage_since.min(slot.main));
                }
                removed.push(Removed::latest(&put));
                *slot = slot.bare();
            }
            let budget = removed_max.saturating_sub(removed.len());
            if budget == 0 {
                return Fate::Stop;
            }
            let pruned = older_revisions.prune(slot, limit, budget, &mut removed);
            slot.older = pruned.older;
            if pruned.gone {
                Fate::Remove
            } else if pruned.garbage_since <= limit {
                Fate::Stop
            } else {
                Fate::Keep(pruned.garbage_since)
            }
        });
        removed
    }

    /// Removes all revisions that nobody can read once the store is compacted at `limit`.
    pub fn compact_fully(&mut self, limit: Revision) {
        while self.garbage_since() <= limit.min(NEVER.previous()) {
            self.compact(limit.min(NEVER.previous()), 4096);
        }
    }

    /// The newest revision of a key, and whether it is a put.
    pub fn newest(&self, key: &[u8]) -> Option<(RecordRevision, bool)> {
        let slot = self.view.tree.get(key)?;
        Some((slot.revision(), slot.is_alive()))
    }

    /// The number of retained puts and tombstones of a key.
    pub fn count_revisions(&self, key: &[u8]) -> usize {
        let older = |slot: &Slot| self.view.shared.older_revisions.count(slot.older);
        let count = |slot: &Slot| 1 + usize::from(slot.covered().is_some()) + older(slot);
        self.view.tree.get(key).map_or(0, count)
    }

    /// Visits each key that has a revision, alive or not, in key order.
    pub fn for_each_key(&self, mut visit: impl FnMut(&[u8])) {
        self.view.tree.for_each(&mut |key, _, _, _| visit(key));
    }

    /// A compaction below this revision finds nothing to remove.
    pub fn garbage_since(&self) -> Revision {
        self.view.tree.summary().garbage_since
    }

    /// Memory of the index.
    pub fn heap_bytes(&self) -> usize {
        self.view.tree.heap_bytes() + self.view.older_bytes()
    }
}

impl Shared {
    /// The slot of a key after one more revision, with the one before it covered or moved to the older revisions.
    fn advance(
        &self,
        before: Option<&Slot>,
        revision: RecordRevision,
        create: Revision,
        version: i64,
        size: usize,
        is_leased: bool,
    ) -> Edit {
        let mut slot = Slot {
            main: revision.main,
            create,
            version,
            sub: Sub::new(revision.sub, is_leased),
            record_bytes: u32::try_from(size).unwrap_or(u32::MAX),
            older: before.map_or(Older::NONE, |slot| slot.older),
        };
        if let Some(before) = before {
            let push =
                |older, past: &Slot| self.older_revisions.push(older, OlderRevision::of(past));
            if let Some(put) = before.covered() {
                slot.older = push(slot.older, &put);
            }
            match slot.covering(before) {
                Some(covering) => slot = covering,
                None => slot.older = push(slot.older, before),
            }
        }
        let garbage_since = match before {
            // A tombstone without older revisions goes only once the compaction is above it.
            None if version == 0 => revision.main.next(),
            None => NEVER,
            Some(before) if before.is_alive() => revision.main,
            Some(before) => before.main.next().min(revision.main),
        };
        Edit {
            slot,
            garbage_since,
        }
    }
}

impl IndexView {
    /// The estimated bytes of the tree, and its keys, alive or not.
    pub(crate) fn estimate(&self) -> (u64, u64) {
        self.tree.estimate()
    }

    /// The memory of the older revisions.
    pub(crate) fn older_bytes(&self) -> usize {
        self.shared.older_revisions.heap_bytes()
    }

    /// The key, if alive at `at`.
    pub fn get(&self, key: &[u8], at: impl Into<At>) -> Option<KeyMeta> {
        let at = at.into();
        self.alive_at(self.tree.get_at(key, at)?, at)
    }

    /// The live key that has `skip` live keys between `start` and itself.
    pub(crate) fn nth_alive(&self, start: &[u8], skip: u64) -> Option<Vec<u8>> {
        self.tree.nth_alive(start, skip)
    }

    /// Visits the keys of the range that are alive at `at`, in key order, until the visitor breaks.
    pub fn walk(
        &self,
        range: &KeyRange,
        at: impl Into<At>,
        visit: &mut dyn FnMut(&[u8], &KeyMeta) -> ControlFlow<()>,
    ) {
        self.walk_within(range, at.into(), &Budget::unlimited(), visit);
    }

    /// As [`walk`](Self::walk), until the budget is spent: what is left of the range then, to go on with.
    pub fn walk_within(
        &self,
        range: &KeyRange,
        at: At,
        budget: &Budget,
        visit: &mut dyn FnMut(&[u8], &KeyMeta) -> ControlFlow<()>,
    ) -> Option<KeyRange> {
        let mut rest = None;
        self.tree.walk(range, at, &mut |key, slot| {
            if budget.is_spent() {
                rest = Some(range.rest_from(key));
                return ControlFlow::Break(());
            }
            budget.key();
            match self.alive_at(slot, at) {
                Some(meta) => visit(key, &meta),
                None => ControlFlow::Continue(()),
            }
        });
        rest
    }

    /// As [`count`](Self::count), if that takes no walk and no more than about `births_max` steps.
    pub fn count_within(
        &self,
        range: &KeyRange,
        at: At,
        newest: Revision,
        births_max: u64,
    ) -> Option<u64> {
        let (now, _) = self.tree.measure(range);
        let revision = at.or_newest(newest);
        if revision >= newest {
            return Some(now);
        }
        // Beyond the number of keys a walk is as good.
        let births_max = births_max.min(now.max(CHEAP_BALANCE));
        let log = &self.shared.liveness_log;
        let balance = log.balance(range, revision, newest, births_max)?;
        now.checked_add_signed(-balance)
    }

    /// How many keys of the range are alive at `at`, given that the newest revision of this view is `newest`.
    pub fn count(&self, range: &KeyRange, at: impl Into<At>, newest: impl Into<Revision>) -> u64 {
        let (at, newest) = (at.into(), newest.into());
        if let Some(count) = self.count_within(range, at, newest, u64::MAX) {
            return count;
        }
        let mut count = 0;
        self.walk(range, at, &mut |_, _| {
            count += 1;
            ControlFlow::Continue(())
        });
        count
    }

    /// Keys of the range alive now, and the bytes of their records.
    pub fn measure(&self, range: &KeyRange) -> (u64, u64) {
        self.tree.measure(range)
    }

    fn alive_at(&self, slot: &Slot, at: At) -> Option<KeyMeta> {
        let revision = match at {
            At::Revision(revision) if revision < slot.main => revision,
            _ => return slot.meta(),
        };
        if let Some(put) = slot.covered().filter(|put| put.main <= revision) {
            return put.meta();
        }
        self.shared
            .older_revisions
            .find(slot.older, revision)?
            .into_slot(Older::NONE)
            .meta()
    }
}

/// So many births and deaths are added up whatever the size of the range.
const CHEAP_BALANCE: u64 = 4096;
