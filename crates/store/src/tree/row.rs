//! The cells of one level that are not in a node yet, and where to cut them.
//!
//! Nodes are filled to the brim. But the last full one is held back, so that it can share with a small remainder.

use std::ops::Range;

use crate::block::PAGE_BYTES;
use crate::page::node::{self, Cell};

/// Less than this joins its right neighbour. A key is shorter, so a branch with one child does too.
const NODE_BYTES_MIN: usize = PAGE_BYTES * 2 / 5;

struct Span {
    start: usize,
    key_bytes: usize,
    overflows: bool,
}

#[derive(Default)]
pub(super) struct Row {
    bytes: Vec<u8>,
    spans: Vec<Span>,
    /// How many cells make up the node that is held back. Those behind them fit into one node too.
    held: usize,
}

impl Row {
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    pub fn cell(&self, at: usize) -> Cell<'_> {
        let span = &self.spans[at];
        let (key, payload) = self.bytes[span.start..self.start(at + 1)].split_at(span.key_bytes);
        Cell {
            key,
            payload,
            overflows: span.overflows,
        }
    }

    /// Returns how many cells from the front now have to be made a node and [removed](Self::remove); mostly none.
    pub fn push(&mut self, cell: Cell) -> usize {
        self.spans.push(Span {
            start: self.bytes.len(),
            key_bytes: cell.key.len(),
            overflows: cell.overflows,
        });
        self.bytes.extend_from_slice(cell.key);
        self.bytes.extend_from_slice(cell.payload);
        let open = self.held..self.len();
        if self.size_with(open.clone(), 0) <= PAGE_BYTES || self.size(open.clone()) <= PAGE_BYTES {
            return 0;
        }
        std::mem::replace(&mut self.held, open.end - 1)
    }

    pub fn remove(&mut self, count: usize) {
        let bytes = self.start(count);
        self.bytes.drain(..bytes);
        self.spans.drain(..count);
        self.spans.iter_mut().for_each(|span| span.start -= bytes);
        self.held = self.held.saturating_sub(count);
    }

    pub fn is_underfull(&self) -> bool {
        self.len() > 0 && self.size(0..self.len()) < NODE_BYTES_MIN
    }

    /// Moves the cut until the two nodes are about the same size.
    pub fn balance(&mut self) {
        while self.held > 1 && self.size(self.held - 1..self.len()) <= self.size(0..self.held - 1) {
            self.held -= 1;
        }
    }

    /// How many cells each of the two last nodes gets; either may get none.
    pub fn remainder(&self) -> [usize; 2] {
        [self.held, self.len() - self.held]
    }

    pub fn prefix(&self, cells: Range<usize>) -> &[u8] {
        let first = self.cell(cells.start).key;
        &first[..common_bytes(first, self.cell(cells.end - 1).key)]
    }

    fn size(&self, cells: Range<usize>) -> usize {
        self.size_with(cells.clone(), self.prefix(cells).len())
    }

    fn size_with(&self, cells: Range<usize>, prefix_bytes: usize) -> usize {
        node::size(
            cells.len(),
            self.start(cells.end) - self.start(cells.start),
            prefix_bytes,
        )
    }

    fn start(&self, at: usize) -> usize {
        self.spans
            .get(at)
            .map_or(self.bytes.len(), |span| span.start)
    }
}

pub(super) fn common_bytes(left: &[u8], right: &[u8]) -> usize {
    left.iter()
        .zip(right)
        .take_while(|(left, right)| left == right)
        .count()
}
