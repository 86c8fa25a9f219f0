//! The one map from the log's indexes to its bytes.
//!
//! It bounds what is retained for others. It also measures the entries that the storage engine has not persisted. They
//! still need their space in the engine, and the log cannot drop them.

use rusd_messages::Index;
use std::collections::VecDeque;

/// Smaller appends share a mark.
const STEP_BYTES: u64 = 64 << 10;

/// An append counts as a whole, at its last entry. Entries from before the start do not count.
#[derive(Default)]
pub(super) struct LogSizes {
    /// An entry, and the bytes appended through it. The first mark precedes all entries that count.
    marks: VecDeque<(Index, u64)>,
    /// The bytes appended through the last mark that is persisted.
    persisted_bytes: u64,
}

impl LogSizes {
    /// The entries `first..=last` replace those from `first` on.
    pub(super) fn appended(&mut self, first: Index, last: Index, bytes: usize) {
        let before = Index(first.0.saturating_sub(1));
        let kept = self.count_through(before);
        let total = self.total(kept);
        let is_small = kept > 1 && total - self.total(kept - 1) < STEP_BYTES;
        self.marks.truncate(kept - usize::from(is_small));
        if kept == 0 {
            self.marks.push_back((before, total));
        }
        self.marks.push_back((last, total + bytes as u64));
        self.persisted_bytes = self.persisted_bytes.min(total);
    }

    pub(super) fn persisted(&mut self, through: Index) {
        self.persisted_bytes += self.unpersisted_through(through);
    }

    pub(super) fn truncated(&mut self, through: Index) {
        let needless = self.count_through(through).saturating_sub(1);
        self.marks.drain(..needless);
    }

    pub(super) fn unpersisted(&self) -> u64 {
        self.total(self.marks.len()) - self.persisted_bytes
    }

    /// Zero once `index` is persisted.
    pub(super) fn unpersisted_through(&self, index: Index) -> u64 {
        (self.total(self.count_through(index))).saturating_sub(self.persisted_bytes)
    }

    /// The bytes of the entries in `(after, through]`.
    pub(super) fn between(&self, after: Index, through: Index) -> u64 {
        let total = |index| self.total(self.count_through(index));
        total(through).saturating_sub(total(after))
    }

    /// The newest known entry that more than `bytes` follow.
    pub(super) fn beyond(&self, bytes: u64) -> Option<Index> {
        Some(self.marks.get(self.count_beyond(bytes).checked_sub(1)?)?.0)
    }

    /// The oldest known entry that at most `bytes` follow.
    pub(super) fn within(&self, bytes: u64) -> Option<Index> {
        Some(self.marks.get(self.count_beyond(bytes))?.0)
    }

    fn count_beyond(&self, bytes: u64) -> usize {
        let all = self.total(self.marks.len());
        self.marks.partition_point(|(_, total)| all - total > bytes)
    }

    fn count_through(&self, through: Index) -> usize {
        self.marks.partition_point(|(index, _)| *index <= through)
    }

    /// The bytes appended through the first `count` marks.
    fn total(&self, count: usize) -> u64 {
        let mark = self.marks.get(count.saturating_sub(1));
        mark.map_or(0, |(_, total)| *total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persisted_and_replaced_entries_do_not_count() {
        let mut log = LogSizes::default();
        (1..=4).for_each(|index| log.appended(Index(index), Index(index), 100_000));
        log.persisted(Index(1));
        assert_eq!(
            (log.unpersisted(), log.unpersisted_through(Index(2))),
            (300_000, 100_000)
        );
        log.appended(Index(3), Index(9), 7);
        assert_eq!(log.unpersisted(), 100_007);
        log.persisted(Index(8));
        assert_eq!(
            (log.unpersisted(), log.unpersisted_through(Index(8))),
            (7, 0)
        );
    }

    #[test]
    fn small_appends_share_marks() {
        let mut log = LogSizes::default();
        (1..=10_000).for_each(|index| log.appended(Index(index), Index(index), 64));
        assert_eq!((log.unpersisted(), log.marks.len()), (640_000, 11));
        log.persisted(Index(10_000));
        log.truncated(Index(10_000));
        assert_eq!((log.unpersisted(), log.marks.len()), (0, 1));
    }
}
