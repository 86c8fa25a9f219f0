//! The scans of several shards, merged.

use crate::Result;
use crate::error::of_shard;

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

/// Records in the order of their keys. They are lent from the shards' pages, until the next [`advance`](Self::advance).
pub struct Scan {
    /// Each with the number of its shard. No key is in two of them.
    scans: Vec<(usize, store::Scan)>,
    /// Places in `scans` of those that are at a record not yet shown. The last one is next.
    waiting: Vec<usize>,
    shown: Option<usize>,
    direction: Direction,
}

impl Scan {
    /// Merges scans that are at their first records.
    pub(crate) fn new(scans: Vec<(usize, store::Scan)>, direction: Direction) -> Self {
        let mut merged = Self {
            waiting: Vec::with_capacity(scans.len()),
            scans,
            shown: None,
            direction,
        };
        (0..merged.scans.len()).for_each(|place| merged.enqueue(place));
        merged
    }

    fn enqueue(&mut self, place: usize) {
        let key = |place: usize| self.scans[place].1.key();
        let later = self.waiting.partition_point(|other| match self.direction {
            Direction::Forward => key(*other) > key(place),
            Direction::Backward => key(*other) < key(place),
        });
        self.waiting.insert(later, place);
    }

    /// Goes to the next record, or at first to the first; false if there is none.
    pub async fn advance(&mut self) -> Result<bool> {
        if let Some(place) = self.shown {
            let (shard, scan) = &mut self.scans[place];
            if scan.advance().await.map_err(of_shard(*shard))? {
                self.enqueue(place);
            }
        }
        self.shown = self.waiting.pop();
        Ok(self.shown.is_some())
    }

    /// The key of the record; empty before the first and after the last.
    pub fn key(&self) -> &[u8] {
        self.shown.map_or(&[], |place| self.scans[place].1.key())
    }

    /// Its value.
    pub fn value(&self) -> &[u8] {
        self.shown.map_or(&[], |place| self.scans[place].1.value())
    }
}
