//! What a compaction would remove from each key, without removing it.

use std::ops::ControlFlow;

use rusd_proto::ids::Revision;

use super::IndexView;
use super::node::{Node, Slot};
use super::older_revisions::{OlderRevision, OlderRevisions};
use crate::record::tombstone_bytes;
use crate::revision::REVISION_KEY_BYTES;

/// So many older revisions of a key cost as much time as one key.
const REVISIONS_PER_KEY: usize = 8;

/// The size of the records that a compaction removes from one key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Garbage {
    pub record_bytes: u64,
    pub engine_key_bytes: u64,
}

/// A put or a tombstone.
#[derive(Clone, Copy)]
struct Record {
    main: Revision,
    is_tombstone: bool,
    bytes: u64,
}

impl Record {
    fn of(revision: &OlderRevision) -> Self {
        Self {
            main: revision.main,
            is_tombstone: revision.version == 0,
            bytes: revision.record_bytes.into(),
        }
    }
}

impl Garbage {
    /// `records` are those of one key, the oldest first.
    fn among(records: impl Iterator<Item = Record>, limit: Revision) -> Self {
        let mut garbage = Self::default();
        let mut records = records.take_while(|it| it.main <= limit).peekable();
        while let Some(record) = records.next() {
            if records.peek().is_some() || record.is_tombstone && record.main < limit {
                garbage.record_bytes += record.bytes;
                garbage.engine_key_bytes +=
                    REVISION_KEY_BYTES as u64 + u64::from(record.is_tombstone);
            }
        }
        garbage
    }
}

struct Walk<'a> {
    older_revisions: &'a OlderRevisions,
    limit: Revision,
    keys_left: usize,
    key: Vec<u8>,
    visit: &'a mut dyn FnMut(&[u8], Garbage),
}

impl IndexView {
    /// Visits the keys from `from` on that may have records which a compaction at `limit` removes. After about
    /// `keys_max` keys, it returns the key at which to continue.
    pub(crate) fn visit_garbage(
        &self,
        limit: Revision,
        from: &[u8],
        keys_max: usize,
        visit: &mut dyn FnMut(&[u8], Garbage),
    ) -> Option<Vec<u8>> {
        let mut walk = Walk {
            older_revisions: &self.shared.older_revisions,
            limit,
            keys_left: keys_max.max(1),
            key: Vec::new(),
            visit,
        };
        let flow = walk.node(self.tree.root(), Some(from), None);
        flow.is_break().then_some(walk.key)
    }
}

impl Walk<'_> {
    /// `deleted_at` is the revision of a bulk delete of this subtree, if that is not above the limit.
    fn node(
        &mut self,
        node: &Node,
        from: Option<&[u8]>,
        deleted_at: Option<Revision>,
    ) -> ControlFlow<()> {
        match node {
            Node::Leaf(leaf) => {
                let first = from.map_or(0, |from| leaf.keys.search(from).unwrap_or_else(|at| at));
                for (at, slot) in leaf.slots().iter().enumerate().skip(first) {
                    if self.keys_left == 0 {
                        leaf.keys.read(at, &mut self.key);
                        return ControlFlow::Break(());
                    }
                    self.keys_left -= 1;
                    if slot.may_hold_garbage() || deleted_at.is_some() {
                        leaf.keys.read(at, &mut self.key);
                        self.slot(slot, deleted_at);
                    }
                }
            }
            Node::Inner(inner) => {
                let first = from.map_or(0, |from| inner.child_of(from));
                for (at, child) in inner.children.iter().enumerate().skip(first) {
                    if child.summary.garbage_since <= self.limit || deleted_at.is_some() {
                        self.node(&child.node, from.filter(|_| at == first), deleted_at)?;
                    }
                }
            }
            Node::Deleted(deleted) => {
                let deleted_at = Some(deleted.main()).filter(|it| *it <= self.limit);
                self.node(&deleted.below, from, deleted_at)?;
            }
        }
        ControlFlow::Continue(())
    }

    fn slot(&mut self, slot: &Slot, deleted_at: Option<Revision>) {
        let newest = slot.covered().into_iter().chain([*slot]);
        let newest = newest.map(|it| Record::of(&OlderRevision::of(&it)));
        let tombstone = deleted_at.filter(|_| slot.is_alive()).map(|main| Record {
            main,
            is_tombstone: true,
            bytes: tombstone_bytes(&self.key) as u64,
        });
        let (garbage, revisions) = self.older_revisions.read(slot.older, |older| {
            let records = older.iter().map(Record::of).chain(newest).chain(tombstone);
            (Garbage::among(records, self.limit), older.len())
        });
        self.keys_left = self.keys_left.saturating_sub(revisions / REVISIONS_PER_KEY);
        (self.visit)(&self.key, garbage);
    }
}
