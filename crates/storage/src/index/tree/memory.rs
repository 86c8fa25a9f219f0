//! Estimates the memory of a tree from a few paths, because a walk would visit every leaf.

use super::{Child, Inner, Node, Tree, node_heap_bytes};

/// Paths from the root to a leaf. They are spread evenly.
const PATHS: u64 = 64;

impl Tree {
    /// Its bytes and its slots. A node on a path stands for as many as the fan-outs above it multiply to.
    pub(in crate::index) fn estimate(&self) -> (u64, u64) {
        let (mut bytes, mut slots) = (0, 0);
        for path in 0..PATHS {
            // A fraction of 2^32. Each level takes its leading digit, and the odd offset varies the last ones.
            let mut position = (path << 32) / PATHS + path * 0x9e37_79b9 % ((1 << 32) / PATHS);
            let (mut node, mut weight) = (&self.root, 1);
            loop {
                match node {
                    Node::Deleted(deleted) => node = &deleted.below,
                    Node::Inner(inner) => {
                        let children = inner.children.capacity() * size_of::<Child>();
                        let own = size_of::<Inner>() + inner.separators.heap_bytes() + children;
                        bytes += weight * own as u64;
                        let count = inner.children.len() as u64;
                        let Some(child) = inner.children.get(((position * count) >> 32) as usize)
                        else {
                            break;
                        };
                        (node, weight) = (&child.node, weight * count);
                        position = position * count % (1 << 32);
                    }
                    Node::Leaf(leaf) => {
                        bytes += weight * node_heap_bytes(node) as u64;
                        slots += weight * leaf.keys.len() as u64;
                        break;
                    }
                }
            }
        }
        (bytes / PATHS, slots / PATHS)
    }
}
