//! Sums over the keys below a bound, history included.

use super::{Node, Summary, Tree};

impl Tree {
    /// The summary of all keys below `key`.
    pub(in crate::index) fn summary_below(&self, key: &[u8]) -> Summary {
        summary_below(&self.root, key)
    }
}

fn summary_below(node: &Node, key: &[u8]) -> Summary {
    match node {
        Node::Leaf(leaf) => leaf.summary_of_first(leaf.keys.search(key).unwrap_or_else(|at| at)),
        Node::Inner(inner) => {
            let at = inner.child_of(key);
            let mut summary = summary_below(&inner.children[at].node, key);
            for child in &inner.children[..at] {
                summary.add(&child.summary);
            }
            summary
        }
        Node::Deleted(deleted) => summary_below(&deleted.below, key).deleted_at(deleted.main()),
    }
}
