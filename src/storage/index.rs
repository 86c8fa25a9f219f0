//! The store's key index, for a program's own use.

use std::ops::ControlFlow;

use rusd_storage::KeyRange;

pub use rusd_storage::Revision;

/// An ordered map in memory from each key to its revisions. A read at revision 0 is at the newest revision.
#[derive(Debug)]
pub struct KeyIndex {
    index: rusd_storage::KeyIndex,
    keys: usize,
}

impl KeyIndex {
    /// An empty index.
    pub fn new() -> Self {
        // Only counts use the log of births, and it would need all revisions in order.
        let index = rusd_storage::KeyIndex::with_births(0);
        Self { index, keys: 0 }
    }

    /// Records a put. `revision.sub` is clamped to 31 bits.
    pub fn put(&mut self, key: &[u8], revision: Revision) {
        self.insert(key, revision, true);
    }

    /// Records a delete. It does nothing if the key does not exist before `revision`.
    pub fn tombstone(&mut self, key: &[u8], revision: Revision) {
        self.insert(key, revision, false);
    }

    /// The last put of the key, if the key exists at `revision`.
    pub fn get(&self, key: &[u8], revision: i64) -> Option<Revision> {
        Some(self.index.view().get(key, revision)?.mod_revision.into())
    }

    /// The keys of a [range](super::MvccStore) that exist at `revision`, in order, each with its last put.
    pub fn range(&self, start: &[u8], end: &[u8], revision: i64) -> Vec<(Vec<u8>, Revision)> {
        let range = KeyRange::from_wire(start.to_vec().into(), end.to_vec().into());
        let mut found = Vec::new();
        self.index.view().walk(&range, revision, &mut |key, meta| {
            found.push((key.to_vec(), meta.mod_revision.into()));
            ControlFlow::Continue(())
        });
        found
    }

    /// Removes the revisions that no read at `revision` or later needs. A key that was deleted below it is removed.
    pub fn compact(&mut self, revision: i64) {
        self.index.compact_fully(revision.into());
        self.keys = 0;
        self.index.for_each_key(|_| self.keys += 1);
    }

    /// The number of puts and deletes that the index has of a key.
    pub fn count_revisions(&self, key: &[u8]) -> usize {
        self.index.count_revisions(key)
    }

    /// The number of [`keys`](Self::keys).
    pub fn len(&self) -> usize {
        self.keys
    }

    /// Whether it has no [`keys`](Self::keys).
    pub fn is_empty(&self) -> bool {
        self.keys == 0
    }

    /// All keys that have a revision, in order. A deleted key stays among them until a compaction removes it.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        self.index.for_each_key(|key| keys.push(key.to_vec()));
        keys
    }

    /// Removes all keys.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// The index only appends to a key. So later revisions are taken off first, and an equal one is replaced.
    fn insert(&mut self, key: &[u8], revision: Revision, is_put: bool) {
        let sub = revision.sub.clamp(0, i32::MAX.into());
        let revision = rusd_storage::RecordRevision::from(Revision { sub, ..revision });
        self.keys -= usize::from(self.index.newest(key).is_some());
        let mut later = Vec::new();
        while let Some(newest) = self.index.newest(key).filter(|it| it.0 >= revision) {
            self.index.undo(key);
            later.extend((newest.0 > revision).then_some(newest));
        }
        for (revision, is_put) in [(revision, is_put)]
            .into_iter()
            .chain(later.into_iter().rev())
        {
            match is_put {
                true => self.index.put(key, revision, |_, _| 0),
                false => self.index.tombstone(key, revision, 0),
            };
        }
        self.keys += usize::from(self.index.newest(key).is_some());
    }
}

impl Default for KeyIndex {
    fn default() -> Self {
        Self::new()
    }
}
