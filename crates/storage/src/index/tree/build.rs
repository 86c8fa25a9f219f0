//! Builds a tree from keys in ascending order, from the leaves up and without a search.

use std::sync::Arc;

use rusd_proto::ids::Revision;

use super::{Edit, Tree};
use crate::index::node::{
    Child, Inner, LEAF_KEYS_MAX, Leaf, NEVER, NODE_KEY_BYTES_MAX, Node, Slot,
};
use crate::index::packed::{PackedKeys, common_length, separator};

/// The nodes of one level, each after the separator that precedes it. The first separator is not used.
type Level = Vec<(Vec<u8>, Child)>;

pub(in crate::index) struct TreeBuilder {
    leaves: Level,
    /// The separator before the leaf that is being filled.
    between: Vec<u8>,
    /// Its keys, one after the other. They are packed once, when their common prefix is known.
    bytes: Vec<u8>,
    ends: Vec<usize>,
    slots: Vec<Slot>,
    garbage_since: Revision,
}

impl TreeBuilder {
    pub(in crate::index) fn new() -> Self {
        Self {
            leaves: Vec::new(),
            between: Vec::new(),
            bytes: Vec::new(),
            ends: Vec::new(),
            slots: Vec::new(),
            garbage_since: NEVER,
        }
    }

    /// Adds a key above all earlier ones.
    pub(in crate::index) fn push(&mut self, key: &[u8], edit: Edit) {
        if let [.., _, start, end] = self.ends[..]
            && !self.has_room_for(key)
        {
            self.end_leaf(separator(&self.bytes[start..end], key));
        }
        self.bytes.extend_from_slice(key);
        self.ends.push(self.bytes.len());
        self.slots.push(edit.slot);
        self.garbage_since = self.garbage_since.min(edit.garbage_since);
    }

    fn has_room_for(&self, key: &[u8]) -> bool {
        let (keys, bytes) = (self.ends.len(), self.bytes.len() + key.len());
        let shared = || common_length(&self.bytes[..self.ends[0]], key);
        keys < LEAF_KEYS_MAX
            && (bytes <= NODE_KEY_BYTES_MAX || bytes - keys * shared() <= NODE_KEY_BYTES_MAX)
    }

    /// `between` precedes the next leaf.
    fn end_leaf(&mut self, between: Vec<u8>) {
        let keys = PackedKeys::of_sorted(&self.bytes, &self.ends);
        let garbage_since = std::mem::replace(&mut self.garbage_since, NEVER);
        let leaf = Node::Leaf(Arc::new(Leaf::new(keys, &self.slots, garbage_since)));
        let before = std::mem::replace(&mut self.between, between);
        self.leaves.push((before, child(leaf)));
        self.bytes.clear();
        self.ends.clear();
        self.slots.clear();
    }

    pub(in crate::index) fn finish(mut self) -> Tree {
        self.end_leaf(Vec::new());
        let mut level = self.leaves;
        while level.len() > 1 {
            level = parents(level);
        }
        level.pop().map_or_else(Tree::new, |(_, root)| Tree {
            root: root.node,
            summary: root.summary,
        })
    }
}

fn child(node: Node) -> Child {
    let summary = node.summary();
    Child { node, summary }
}

fn parents(level: Level) -> Level {
    let (mut parents, mut inner, mut before) = (Level::new(), Inner::default(), Vec::new());
    for (between, next) in level {
        let at = inner.children.len();
        if at > 0 {
            inner.separators.insert(at - 1, &between);
        }
        inner.children.push(next);
        if inner.is_overfull() {
            let (between, right) = inner.split_off(at);
            let full = child(Node::Inner(Arc::new(std::mem::replace(&mut inner, right))));
            parents.push((std::mem::replace(&mut before, between), full));
        }
    }
    parents.push((before, child(Node::Inner(Arc::new(inner)))));
    parents
}
