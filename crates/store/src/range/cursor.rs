//! A walk over a range of one tree, which pins one page of each level.
//!
//! The bounds are looked up once in each node, so no key is compared with them and nothing beyond them is read. The
//! cursor moves only after a page has arrived, so a step that fails or is dropped can be taken again.

use std::ops::Range;

use super::{Bounds, Direction};
use crate::cache::{Access, Cache, Frame};
use crate::error::Result;
use crate::page::meta::Root;
use crate::page::node::Node;
use crate::page::overflow::Overflow;
use crate::tree::{Tree, value_pages};
use crate::value::Value;

/// The cells of a node that are still to be visited.
#[derive(Clone)]
struct Cells(Range<usize>, Direction);

impl Iterator for Cells {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        match self.1 {
            Direction::Forward => self.0.next(),
            Direction::Backward => self.0.next_back(),
        }
    }
}

struct Visit {
    root: Root,
    frame: Frame,
    cells: Cells,
}

impl Visit {
    fn next_child(&mut self) -> Option<Root> {
        self.cells
            .next()
            .map(|at| self.root.child(Node::new(&self.frame), at))
    }

    fn later_children(&self) -> impl Iterator<Item = Root> {
        self.cells
            .clone()
            .map(|at| self.root.child(Node::new(&self.frame), at))
    }
}

/// How many pages a miss reads: more each time, as a scan that has been long is likely to go on.
#[derive(Default)]
struct Window(usize);

impl Window {
    fn widen(&mut self, cache: &Cache) -> usize {
        self.0 = (self.0 * 4).max(2).min(cache.window_pages());
        self.0
    }
}

#[derive(Default)]
pub(super) struct Cursor {
    pub access: Access,
    branches: Vec<Visit>,
    /// The subtree to enter next, when it has been chosen.
    entering: Option<Root>,
    /// `None` before the start and at the end.
    leaf: Option<Visit>,
    window: Window,
    key: Vec<u8>,
    payload: Range<usize>,
    overflow: Option<Overflow>,
}

impl Cursor {
    pub fn new(tree: &Tree) -> Self {
        Self {
            entering: tree.meta.root,
            ..Self::default()
        }
    }

    #[inline]
    pub fn key(&self) -> Option<&[u8]> {
        self.leaf.as_ref().map(|_| &self.key[..])
    }

    #[inline]
    pub fn payload(&self) -> &[u8] {
        self.leaf
            .as_ref()
            .map_or(&[], |leaf| &leaf.frame[self.payload.clone()])
    }

    #[inline]
    pub fn overflow(&self) -> Option<Overflow> {
        self.overflow
    }

    /// Moves to the next record of the same leaf, if there is one.
    #[inline]
    pub fn step(&mut self) -> bool {
        let Some((at, frame)) = self
            .leaf
            .as_mut()
            .and_then(|leaf| Some((leaf.cells.next()?, &leaf.frame)))
        else {
            return false;
        };
        let node = Node::new(frame);
        node.complete_key(at, &mut self.key);
        self.payload = node.payload_span(at);
        self.overflow = node.overflow(at);
        true
    }

    /// Moves in front of the next leaf, if there is one.
    pub async fn next_leaf(&mut self, tree: &Tree, cache: &Cache, bounds: &Bounds) -> Result<bool> {
        self.leaf = None;
        while let Some(root) = self.choose() {
            let frame = match cache.get_at_once(root.wanted(), self.access)? {
                Some(frame) => frame,
                None => {
                    let count = if root.level == 0 {
                        self.window.widen(cache)
                    } else {
                        1
                    };
                    let siblings = self
                        .branches
                        .last()
                        .into_iter()
                        .flat_map(Visit::later_children);
                    let pages = [root]
                        .into_iter()
                        .chain(siblings)
                        .take(count)
                        .map(Root::wanted)
                        .collect();
                    cache.load_first(pages, self.access, &tree.lease).await?
                }
            };
            self.entering = None;
            let node = Node::new(&frame);
            let start = if root.level == 0 {
                node.rank(&bounds.start)
            } else {
                node.route(&bounds.start)
            };
            let end = bounds.end.as_ref().map_or(node.len(), |end| node.rank(end));
            let visit = Visit {
                root,
                frame,
                cells: Cells(start..end, bounds.direction),
            };
            if root.level == 0 {
                let leaf = Node::new(&visit.frame);
                leaf.prefetch(visit.cells.clone());
                leaf.prefix().clone_into(&mut self.key);
                self.leaf = Some(visit);
                return Ok(true);
            }
            self.branches.push(visit);
        }
        Ok(false)
    }

    fn choose(&mut self) -> Option<Root> {
        while self.entering.is_none() {
            self.entering = self.branches.last_mut()?.next_child();
            if self.entering.is_none() {
                self.branches.pop();
            }
        }
        self.entering
    }

    pub async fn read(&mut self, overflow: Overflow, tree: &Tree, cache: &Cache) -> Result<Value> {
        let ahead = || match &self.leaf {
            Some(leaf) => value_pages(
                Node::new(&leaf.frame),
                leaf.cells.clone(),
                self.window.widen(cache),
            ),
            None => Vec::new(),
        };
        tree.value(cache, overflow, self.access, ahead).await
    }
}
