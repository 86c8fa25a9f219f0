//! Scans: the two write buffers and the tree, merged as they are read.

mod cursor;

use std::cmp::Ordering;

use crate::cache::Access;
use crate::error::Result;
use crate::partition::Snapshot;
use crate::value::Value;
use crate::writebuf::{Change, Walk, WriteBuffer};
use cursor::Cursor;

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

struct Bounds {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    direction: Direction,
}

impl Bounds {
    /// `Less` if `left` is visited first.
    fn order(&self, left: &[u8], right: &[u8]) -> Ordering {
        match self.direction {
            Direction::Forward => left.cmp(right),
            Direction::Backward => right.cmp(left),
        }
    }

    fn step(&self, buffer: &WriteBuffer, walk: &mut Walk) -> Option<Change> {
        buffer.step(walk).filter(|change| match self.direction {
            Direction::Forward => self.end.as_deref().is_none_or(|end| change.key() < end),
            Direction::Backward => change.key() >= &self.start[..],
        })
    }
}

/// Where the record is on which a scan stands.
enum Current {
    Nowhere,
    Buffered(Change),
    Inline,
    Overflow(Value),
}

/// The records of a range as they were when the scan began. It is a [`Snapshot`] of its own, holds no lock, and may
/// outlive whatever made it.
pub struct Scan {
    snapshot: Snapshot,
    bounds: Bounds,
    /// For each write buffer, the newer first: the walk over it, and its next change.
    walks: Vec<(Walk, Option<Change>)>,
    /// The next change of all buffers.
    buffered: Option<Change>,
    cursor: Cursor,
    /// Whether the cursor's record has been dealt with.
    is_cursor_spent: bool,
    current: Current,
}

impl Scan {
    pub(crate) fn new(
        snapshot: Snapshot,
        start: &[u8],
        end: Option<&[u8]>,
        direction: Direction,
    ) -> Self {
        let bounds = Bounds {
            start: start.to_vec(),
            end: end.map(<[u8]>::to_vec),
            direction,
        };
        let origin = match direction {
            Direction::Forward => Some(start),
            Direction::Backward => end,
        };
        let walks = snapshot.buffers().map(|(buffer, horizon)| {
            let mut walk = buffer.walk(origin, direction, horizon);
            let first = bounds.step(buffer, &mut walk);
            (walk, first)
        });
        let mut scan = Self {
            walks: walks.collect(),
            buffered: None,
            cursor: Cursor::new(snapshot.tree()),
            is_cursor_spent: true,
            current: Current::Nowhere,
            snapshot,
            bounds,
        };
        scan.buffered = scan.next_buffered();
        scan
    }

    /// Has the cache keep its pages like those of gets, for a range that is read again and again. Otherwise they are
    /// the first to go.
    #[must_use]
    pub fn keep_cached(mut self) -> Self {
        self.cursor.access = Access::Point;
        self
    }

    /// Moves to the next record, at first to the first, and says whether there is one. A call that fails or is dropped
    /// skips nothing.
    #[inline]
    pub async fn advance(&mut self) -> Result<bool> {
        // Most steps go from one record of a leaf to the next.
        if matches!(self.current, Current::Inline) && self.buffered.is_none() && self.cursor.step()
        {
            if self.cursor.overflow().is_none() {
                return Ok(true);
            }
            self.is_cursor_spent = false;
        }
        self.merge_next().await
    }

    async fn merge_next(&mut self) -> Result<bool> {
        self.current = Current::Nowhere;
        loop {
            let (tree, cache) = (self.snapshot.tree(), self.snapshot.cache());
            while self.is_cursor_spent {
                self.is_cursor_spent =
                    !self.cursor.step() && self.cursor.next_leaf(tree, cache, &self.bounds).await?;
            }
            let order = match (self.cursor.key(), &self.buffered) {
                (None, None) => return Ok(false),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(key), Some(change)) => self.bounds.order(key, change.key()),
            };
            if order.is_lt() {
                self.current = match self.cursor.overflow() {
                    Some(overflow) => {
                        Current::Overflow(Box::pin(self.cursor.read(overflow, tree, cache)).await?)
                    }
                    None => Current::Inline,
                };
                self.is_cursor_spent = true;
                return Ok(true);
            }
            self.is_cursor_spent = order.is_eq();
            let next = self.next_buffered();
            if let Some(put) = std::mem::replace(&mut self.buffered, next)
                .filter(|change| change.value().is_some())
            {
                self.current = Current::Buffered(put);
                return Ok(true);
            }
        }
    }

    /// The key of the record; empty unless the last [`advance`](Self::advance) found one.
    #[inline]
    pub fn key(&self) -> &[u8] {
        match &self.current {
            Current::Nowhere => &[],
            Current::Buffered(change) => change.key(),
            Current::Inline | Current::Overflow(_) => self.cursor.key().unwrap_or_default(),
        }
    }

    /// Its value, where it lies in a page or a write buffer.
    #[inline]
    pub fn value(&self) -> &[u8] {
        match &self.current {
            Current::Nowhere => &[],
            Current::Buffered(change) => change.value().unwrap_or_default(),
            Current::Inline => self.cursor.payload(),
            Current::Overflow(value) => value,
        }
    }

    fn next_buffered(&mut self) -> Option<Change> {
        // Of equals `min_by` gives the first, which is the newer.
        let heads = self.walks.iter().filter_map(|(_, head)| head.as_ref());
        let next = heads
            .min_by(|left, right| self.bounds.order(left.key(), right.key()))?
            .clone();
        for ((walk, head), (buffer, _)) in self.walks.iter_mut().zip(self.snapshot.buffers()) {
            if head.as_ref().is_some_and(|head| head.key() == next.key()) {
                *head = self.bounds.step(buffer, walk);
            }
        }
        Some(next)
    }
}
