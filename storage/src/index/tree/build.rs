//! Builds a tree from keys in ascending order, from the leaves up and without a search.

use std::sync::Arc;

use super::{Edit, Tree};
use crate::index::node::{Child, Inner, Leaf, NEVER, Node};
use crate::index::packed::separator;

/// The nodes of one level, each after the separator that precedes it. The first separator is not used.
type Level = Vec<(Vec<u8>, Child)>;

pub(in crate::index) struct TreeBuilder {
    leaves: Level,
    /// The leaf that is being filled, and the separator before it.
    leaf: Leaf,
    between: Vec<u8>,
}

impl TreeBuilder {
    pub(in crate::index) fn new() -> Self {
        Self {
            leaves: Vec::new(),
            leaf: Leaf::empty(),
            between: Vec::new(),
        }
    }

    /// Adds a key above all earlier ones.
    pub(in crate::index) fn push(&mut self, key: &[u8], edit: Edit) {
        let at = self.leaf.keys.len();
        self.leaf.insert(at, key, edit.slot);
        if self.leaf.is_overfull() {
            let mut next = self.leaf.split_off(at);
            next.garbage_since = NEVER;
            let mut last = Vec::new();
            self.leaf.keys.read(at - 1, &mut last);
            let full = std::mem::replace(&mut self.leaf, next);
            let between = std::mem::replace(&mut self.between, separator(&last, key));
            self.leaves
                .push((between, child(Node::Leaf(Arc::new(full)))));
        }
        self.leaf.garbage_since = self.leaf.garbage_since.min(edit.garbage_since);
    }

    pub(in crate::index) fn finish(self) -> Tree {
        let mut level = self.leaves;
        level.push((self.between, child(Node::Leaf(Arc::new(self.leaf)))));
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
