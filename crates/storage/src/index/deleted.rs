//! Deleting whole subtrees without visiting them.
//!
//! A delete of many keys changes only the nodes at the edges of its range. Each subtree in between is wrapped in a
//! [`Deleted`] node, which says that all its live keys got a tombstone at one revision:
//!
//! ```text
//!                  inner
//!        /       /       \       \
//!     leaf   Deleted   Deleted   leaf      the two leaves get tombstones key by key
//!               |         |
//!             inner     inner              unchanged, and shared with older views
//! ```
//!
//! A read at or above that revision skips the subtree. A read below it goes through the wrapper. The first write or
//! sweep that enters the subtree expands the wrapper by one level: an inner node gets wrapped children, and a leaf gets
//! the tombstones. Keys are deleted in order, so the live counts give each key its sub revision.

use std::sync::Arc;

use bytes::Bytes;
use rusd_proto::ids::Revision;

use super::Shared;
use super::node::{Inner, Leaf, Node, Summary};
use crate::record::tombstone_bytes;
use crate::revision::RecordRevision;

/// The keys of a subtree that are to be deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Selection<'a> {
    /// The live keys from the first bound on and below the second. None is unbounded.
    Between(Option<&'a [u8]>, Option<&'a [u8]>),
    /// These keys, which ascend and are all alive.
    Listed(&'a [Bytes]),
}

/// A subtree whose live keys are all deleted.
#[derive(Debug)]
pub(super) struct Deleted {
    /// The subtree as it was before the delete. Never a `Deleted` itself.
    pub below: Node,
    /// The summary after the delete.
    pub summary: Summary,
    deletion: Deletion,
}

impl Deleted {
    /// The revision of the delete.
    pub(super) fn main(&self) -> Revision {
        self.deletion.next.main
    }
}

/// A delete in progress, in key order.
#[derive(Clone, Debug)]
pub(super) struct Deletion {
    /// The revision of the next tombstone.
    pub next: RecordRevision,
    pub shared: Arc<Shared>,
}

impl Node {
    /// Replaces a [`Deleted`] node by the node below it, with the delete applied to that level.
    pub(super) fn expand(&mut self) {
        if let Self::Deleted(deleted) = self {
            let mut deletion = deleted.deletion.clone();
            *self = deleted.below.clone();
            deletion.apply(self, Selection::Between(None, None));
        }
    }
}

impl Deletion {
    /// Deletes the selected keys below `node`. The caller updates the summary that it keeps of `node`.
    pub(super) fn apply(&mut self, node: &mut Node, selection: Selection<'_>) {
        match node {
            Node::Leaf(leaf) => self.leaf(Leaf::edit(leaf), selection),
            Node::Inner(inner) => self.inner(Inner::edit(inner), selection),
            Node::Deleted(_) => {}
        }
    }

    fn inner(&mut self, inner: &mut Inner, selection: Selection<'_>) {
        match selection {
            Selection::Between(start, end) => {
                let first = start.map_or(0, |start| inner.child_of(start));
                let last = end.map_or(inner.children.len() - 1, |end| inner.child_of(end));
                for at in first..=last {
                    let (start, end) = (start.filter(|_| at == first), end.filter(|_| at == last));
                    self.child(inner, at, Selection::Between(start, end));
                }
            }
            Selection::Listed(mut keys) => {
                while let Some(first) = keys.first() {
                    let at = inner.child_of(first);
                    let count = keys.partition_point(|key| inner.child_of(key) <= at);
                    let (of_child, rest) = keys.split_at(count);
                    self.child(inner, at, Selection::Listed(of_child));
                    keys = rest;
                }
            }
        }
    }

    fn child(&mut self, inner: &mut Inner, at: usize, selection: Selection<'_>) {
        let child = &mut inner.children[at];
        let live = child.summary.live;
        if live == 0 {
            return;
        }
        let is_whole = match selection {
            Selection::Between(start, end) => start.is_none() && end.is_none(),
            Selection::Listed(keys) => keys.len() as u64 == live,
        };
        if is_whole {
            child.node = Node::Deleted(Arc::new(Deleted {
                below: child.node.clone(),
                summary: child.summary.deleted_at(self.next.main),
                deletion: self.clone(),
            }));
            self.next.sub += live.cast_signed();
        } else {
            self.apply(&mut child.node, selection);
        }
        child.summary = child.node.summary();
    }

    fn leaf(&mut self, leaf: &mut Leaf, selection: Selection<'_>) {
        match selection {
            Selection::Between(start, end) => {
                let place = |key: &[u8]| leaf.keys.search(key).unwrap_or_else(|at| at);
                let mut key = Vec::new();
                for at in start.map_or(0, place)..end.map_or(leaf.keys.len(), place) {
                    leaf.keys.read(at, &mut key);
                    self.slot(leaf, at, &key);
                }
            }
            Selection::Listed(keys) => {
                for key in keys {
                    if let Ok(at) = leaf.keys.search(key) {
                        self.slot(leaf, at, key);
                    }
                }
            }
        }
    }

    fn slot(&mut self, leaf: &mut Leaf, at: usize, key: &[u8]) {
        let before = leaf.slots()[at];
        if before.is_alive() {
            let size = tombstone_bytes(key);
            let edit = self
                .shared
                .advance(Some(&before), self.next, Revision(0), 0, size, false);
            leaf.slots_mut()[at] = edit.slot;
            leaf.garbage_since = leaf.garbage_since.min(edit.garbage_since);
            self.next.sub += 1;
        }
    }
}
