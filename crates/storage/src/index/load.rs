//! Builds the index from records that are sorted by key.

use std::cmp::Ordering;

use rusd_proto::ids::Revision;

use super::KeyIndex;
use super::node::NEVER;
use super::tree::{Edit, TreeBuilder};
use crate::revision::RecordRevision;

/// An index that is being loaded.
pub(crate) struct IndexLoader {
    index: KeyIndex,
    tree: TreeBuilder,
    /// The last key, and its slot so far. It is not in the tree yet.
    key: Vec<u8>,
    edit: Option<Edit>,
}

impl IndexLoader {
    /// See [`KeyIndex::with_births`].
    pub(crate) fn new(births_max: usize) -> Self {
        Self {
            index: KeyIndex::with_births(births_max),
            tree: TreeBuilder::new(),
            key: Vec::new(),
            edit: None,
        }
    }

    /// Whether `key` follows all keys so far.
    pub(crate) fn is_new(&self, key: &[u8]) -> bool {
        self.edit.is_none() || *key > *self.key
    }

    /// Adds a record, as [`KeyIndex::restore`] does. Returns whether it is the first of its key. None if it does not
    /// follow the last one, by key and then by revision.
    pub(crate) fn push(
        &mut self,
        key: &[u8],
        revision: RecordRevision,
        alive: Option<(Revision, i64)>,
        record_bytes: usize,
        is_leased: bool,
    ) -> Option<bool> {
        let before = match self.edit.map(|last| (last, key.cmp(&self.key))) {
            None => None,
            Some((last, Ordering::Greater)) => {
                self.tree.push(&self.key, last);
                None
            }
            Some((last, Ordering::Equal)) if last.slot.revision() < revision => Some(last),
            Some(_) => return None,
        };
        if before.is_none() {
            self.key.clear();
            self.key.extend_from_slice(key);
        }
        let (create, version) = alive.unwrap_or((Revision(0), 0));
        let (shared, slot) = (&self.index.view.shared, before.as_ref().map(|it| &it.slot));
        let mut edit = shared.advance(slot, revision, create, version, record_bytes, is_leased);
        let earlier = before.map_or(NEVER, |before| before.garbage_since);
        edit.garbage_since = edit.garbage_since.min(earlier);
        self.edit = Some(edit);
        Some(before.is_none())
    }

    /// The index of a store at the revision `newest`.
    pub(crate) fn finish(mut self, newest: Revision) -> KeyIndex {
        if let Some(last) = self.edit {
            self.tree.push(&self.key, last);
        }
        self.index.view.tree = self.tree.finish();
        // The births and deaths so far are not known in order: a count at an earlier revision walks its range.
        let log = &self.index.view.shared.liveness_log;
        log.push_gap(newest, b"", None);
        self.index
    }
}
