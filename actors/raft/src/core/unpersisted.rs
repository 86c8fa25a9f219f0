//! The size of the entries that the storage engine has not persisted. They still need their space in the engine, and
//! the log cannot drop them.

use rusd_messages::Index;
use std::collections::VecDeque;

/// Smaller appends share a mark.
const STEP_BYTES: u64 = 64 << 10;

/// An append counts as a whole, at its last entry. Entries from before the start do not count.
#[derive(Default)]
pub(super) struct Unpersisted {
    /// The last entry of an append, and the bytes appended through it.
    marks: VecDeque<(Index, u64)>,
    /// The bytes appended through the last mark that is persisted.
    persisted_bytes: u64,
}

impl Unpersisted {
    /// The entries `first..=last` replace those from `first` on.
    pub(super) fn appended(&mut self, first: Index, last: Index, bytes: usize) {
        let kept = self.marks.partition_point(|(index, _)| *index < first);
        let total = self.total(kept);
        let is_small = kept > 0 && total - self.total(kept - 1) < STEP_BYTES;
        self.marks.truncate(kept - usize::from(is_small));
        self.marks.push_back((last, total + bytes as u64));
    }

    pub(super) fn persisted(&mut self, through: Index) {
        let count = self.count_through(through);
        self.persisted_bytes = self.total(count);
        self.marks.drain(..count);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.total(self.marks.len()) - self.persisted_bytes
    }

    /// Zero once `index` is persisted.
    pub(super) fn bytes_through(&self, index: Index) -> u64 {
        self.total(self.count_through(index)) - self.persisted_bytes
    }

    fn count_through(&self, through: Index) -> usize {
        self.marks.partition_point(|(index, _)| *index <= through)
    }

    /// The bytes appended through the first `count` marks.
    fn total(&self, count: usize) -> u64 {
        let mark = count.checked_sub(1).and_then(|at| self.marks.get(at));
        mark.map_or(self.persisted_bytes, |(_, total)| *total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persisted_and_replaced_entries_do_not_count() {
        let mut log = Unpersisted::default();
        (1..=4).for_each(|index| log.appended(Index(index), Index(index), 100_000));
        log.persisted(Index(1));
        assert_eq!(
            (log.bytes(), log.bytes_through(Index(2))),
            (300_000, 100_000)
        );
        log.appended(Index(3), Index(9), 7);
        assert_eq!(log.bytes(), 100_007);
        log.persisted(Index(8));
        assert_eq!((log.bytes(), log.bytes_through(Index(8))), (7, 0));
    }

    #[test]
    fn small_appends_share_marks() {
        let mut log = Unpersisted::default();
        (1..=10_000).for_each(|index| log.appended(Index(index), Index(index), 64));
        assert_eq!((log.bytes(), log.marks.len()), (640_000, 10));
    }
}
