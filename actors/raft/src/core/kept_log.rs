//! How far the log may be cut, as far as other members and the backup go.

use super::log_sizes::LogSizes;
use crate::limits;
use rusd_messages::{Index, MemberId, RaftBudget};
use std::collections::BTreeMap;

/// What others still need of the log, and how large it has become.
pub(super) struct KeptLog {
    pub(super) sizes: LogSizes,
    /// Members that are sent a snapshot, or have got one and yet to go on from it.
    awaited: BTreeMap<MemberId, Awaited>,
    budget: RaftBudget,
}

struct Awaited {
    /// It goes on behind this entry at the earliest.
    beyond: u64,
    has_arrived: bool,
    /// Whether it has gone away since.
    has_left: bool,
}

impl KeptLog {
    pub(super) fn new(budget: RaftBudget) -> Self {
        Self {
            sizes: LogSizes::default(),
            awaited: BTreeMap::new(),
            budget,
        }
    }

    /// The entry behind which there are about so many entries and bytes at most.
    fn bound(&self, last: Index, entries: u64, bytes: u64) -> u64 {
        let by_bytes = self.sizes.beyond(bytes).map_or(0, |it| it.0);
        by_bytes.max(last.0.saturating_sub(entries))
    }

    /// The entry behind which there are at most about `bytes`. The size of entries from before the start is unknown, so
    /// none of them is behind it.
    pub(super) fn within(&self, last: Index, bytes: u64) -> u64 {
        self.sizes.within(bytes).unwrap_or(last).0
    }

    /// The entry through which the log may be truncated if the backup needs the entries after `hold`.
    pub(super) fn held(&self, last: Index, hold: Index) -> u64 {
        let bound = self.bound(
            last,
            self.budget.backup_entries as u64,
            limits::BACKUP_BYTES_MAX,
        );
        hold.0.max(bound)
    }

    /// A member is being sent a snapshot, which the log, that begins after `truncated`, goes on from.
    pub(super) fn sends_snapshot(&mut self, member: MemberId, truncated: Index) {
        let awaited = Awaited {
            beyond: truncated.0,
            has_arrived: false,
            has_left: false,
        };
        self.awaited.insert(member, awaited);
    }

    /// It has got it, or has not.
    pub(super) fn snapshot_sent(&mut self, member: MemberId, arrived: bool) {
        match self.awaited.get_mut(&member) {
            Some(awaited) if arrived => awaited.has_arrived = true,
            _ => drop(self.awaited.remove(&member)),
        }
    }

    /// A member has gone away, or is back, as one of etcd does with each install (PP-28). It is expected back while its
    /// snapshot is on its way.
    pub(super) fn connection(&mut self, member: MemberId, stands: bool) {
        if let Some(awaited) = self.awaited.get_mut(&member) {
            awaited.has_left = awaited.has_arrived && !stands;
        }
    }

    /// Through where the log may be cut that ends with `last` and that this member itself needs beyond `needed`.
    /// `matched` says through where the log of a member is known to be this one's, and `slowest` of all. Nobody's
    /// absence keeps more than a bound.
    pub(super) fn cut(
        &mut self,
        last: Index,
        needed: Index,
        slowest: Index,
        matched: impl Fn(MemberId) -> Option<Index>,
    ) -> Index {
        let lag = self.bound(last, self.budget.lag_entries as u64, limits::LAG_BYTES_MAX);
        // With its snapshot a member is still a whole transfer behind: it is awaited until the usual bound covers it.
        self.awaited.retain(|member, awaited| {
            matched(*member).is_some_and(|matched| {
                awaited.beyond = awaited.beyond.max(matched.0);
                matched.0 < awaited.beyond.max(lag)
            })
        });
        let mut through = needed.0.min(slowest.0.max(lag));
        let present = self.awaited.values().filter(|awaited| !awaited.has_left);
        if let Some(beyond) = present.map(|awaited| awaited.beyond).min() {
            let bound = self.bound(
                last,
                self.budget.sending_entries as u64,
                limits::SENDING_BYTES_MAX,
            );
            through = through.min(beyond.max(bound));
        }
        Index(through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: RaftBudget = rusd_messages::MemoryBudget::AMPLE.raft;

    const AWAY: MemberId = MemberId(2);

    /// How much is kept of a log of so many entries for a member that was never there, and may be sent a snapshot.
    fn kept(mut log: KeptLog, entries: u64, is_sent: bool) -> u64 {
        if is_sent {
            log.sends_snapshot(AWAY, Index(1));
        }
        let last = Index(entries);
        entries - log.cut(last, last, Index(0), |_| Some(Index(0))).0
    }

    #[test]
    fn nobody_keeps_more_than_a_bound() {
        let large = 1 << 20;
        let written = |entries| {
            let mut log = KeptLog::new(BUDGET);
            (1..=entries).for_each(|index| log.sizes.appended(Index(index), Index(index), large));
            log
        };
        for (is_sent, entries_max, bytes_max) in [
            (false, BUDGET.lag_entries as u64, limits::LAG_BYTES_MAX),
            (
                true,
                BUDGET.sending_entries as u64,
                limits::SENDING_BYTES_MAX,
            ),
        ] {
            let entries = 2 * entries_max;
            assert_eq!(kept(KeptLog::new(BUDGET), entries, is_sent), entries_max);
            let (entries, entries_max) = (bytes_max >> 19, bytes_max >> 20);
            assert!(kept(written(entries), entries, is_sent).abs_diff(entries_max) <= 2);
        }
        let (last, slowest) = (Index(900), Index(893));
        let cut = KeptLog::new(BUDGET).cut(last, last, slowest, |_| None);
        assert_eq!(cut, slowest);
    }

    #[test]
    fn a_short_disk_keeps_only_the_newest_bytes() {
        let mut log = KeptLog::new(BUDGET);
        assert_eq!(log.within(Index(100), 4 << 20), 100);
        (101..=102).for_each(|index| log.sizes.appended(Index(index), Index(index), 1 << 20));
        assert_eq!(log.within(Index(102), 4 << 20), 100);
        (103..=120).for_each(|index| log.sizes.appended(Index(index), Index(index), 1 << 20));
        assert_eq!(log.within(Index(120), 4 << 20), 116);
    }

    #[test]
    fn the_backup_holds_the_log_within_a_bound() {
        let mut log = KeptLog::new(BUDGET);
        assert_eq!(log.held(Index(900), Index(7)), 7);
        let last = Index(3 * BUDGET.backup_entries as u64);
        assert_eq!(
            last.0 - log.held(last, Index(7)),
            BUDGET.backup_entries as u64
        );
        let megabytes = limits::BACKUP_BYTES_MAX >> 20;
        (1..=2 * megabytes)
            .for_each(|index| log.sizes.appended(Index(index), Index(index), 1 << 20));
        assert!(log.held(Index(2 * megabytes), Index(7)).abs_diff(megabytes) <= 2);
    }

    #[test]
    fn who_was_sent_a_snapshot_finds_the_log_behind_it() {
        let mut log = KeptLog::new(BUDGET);
        let (first, later) = (Index(100), Index(900));
        let is_behind = |_| Some(Index(3));
        let cut = |log: &mut KeptLog, at| log.cut(at, at, at, is_behind);
        assert_eq!(cut(&mut log, first), first);
        log.sends_snapshot(AWAY, first);
        // The network breaks meanwhile.
        log.connection(AWAY, false);
        assert_eq!(cut(&mut log, later), first);
        log.snapshot_sent(AWAY, true);
        assert_eq!(cut(&mut log, later), first);
        assert_eq!(log.cut(later, later, later, |_| Some(first)), later);
    }

    #[test]
    fn a_transfer_that_took_long_is_not_followed_by_another() {
        let mut log = KeptLog::new(BUDGET);
        log.sends_snapshot(AWAY, Index(1));
        log.snapshot_sent(AWAY, true);
        log.connection(AWAY, false);
        log.connection(AWAY, true);
        let last = Index(3 * BUDGET.lag_entries as u64);
        for matched in [Index(100), Index(BUDGET.lag_entries as u64)] {
            assert_eq!(log.cut(last, last, matched, |_| Some(matched)), matched);
        }
    }

    #[test]
    fn who_does_not_take_it_or_leaves_with_it_is_not_waited_for() {
        let (first, later) = (Index(100), Index(900));
        for arrived in [false, true] {
            let mut log = KeptLog::new(BUDGET);
            let cut = |log: &mut KeptLog, at| log.cut(at, at, at, |_| Some(Index(3)));
            assert_eq!(cut(&mut log, first), first);
            log.sends_snapshot(AWAY, Index(1));
            log.snapshot_sent(AWAY, arrived);
            log.connection(AWAY, false);
            assert_eq!(cut(&mut log, later), later);
        }
    }
}
