//! When a checkpoint is made, and when the last one is given up.
//!
//! A checkpoint is a second copy of the engine as of one entry of the log, its index C
//! ([`rusd_storage::engine::Checkpoint`]). A sole voter has nobody to fetch its data from should the live engine be
//! damaged, so its log is kept from C on: the two together are the data once more. Until there is a first checkpoint
//! the whole log is that.
//!
//! ```text
//!   log     |- gone -| C |------------- kept -------------| applied |- to be applied -|
//!   disk    checkpoint: all through C    the log: all beyond C
//! ```
//!
//! # When
//!
//! * After `checkpoint-interval`, if anything was applied.
//! * When the kept log has grown beyond the larger of `KEPT_BYTES_MIN` and 1/32 of the store's logical bytes, or
//!   beyond the larger of `KEPT_ENTRIES_MIN` and 1/32 of its records: raft-engine has an index of all entries in
//!   memory.
//! * When it has grown beyond a quarter of that, and the last checkpoint is not only `CALM_MS` old but also
//!   `CALM_SHARE` times as old as it took to make: so a burst does not leave its log on the disk, and under a small
//!   steady load neither log nor memory grow much.
//! * When there is none, and the log has no beginning: at once.
//! * When the one there is has turned out damaged: at once, even if nothing was applied.
//!
//! A member with company keeps none: it would fetch the state from another one. So its checkpoint goes when a second
//! voter has started, and by the last rule one is made at once when it is alone again.
//!
//! One that fails (a full disk) is tried again after `RETRY_PAUSE_MS`, and the old one stays. But a disk that is too
//! full for a checkpoint must not be filled by the log that is kept for the old one: if the last attempt has failed,
//! and the log is beyond both twice those minimums and the store's size, the old one is given up, with a warning, and
//! the log is truncated as if none were kept. The same happens at once when the disk is short of space ([`DiskSpace`]).
//! In both cases the engine's files are verified first.
//!
//! # What it costs
//!
//! Disk: a compressed copy of the data, and the kept log. Memory: the index of the kept entries, 48 to 96 bytes each,
//! and a page of the copy, 1 MiB. The engine writer copies between its batches and at most half of the time: all of a
//! small engine, and of a large one only what has changed (`increment`). A thread of lower priority reads that back
//! before the log is truncated for it.
//!
//! This file is the rule; [`core`](super::core) follows it.

use rusd_messages::{Index, MemoryBudget};
use rusd_storage::Sizes;
use std::time::Duration;

/// Bytes of log that may be kept whatever the size of the store.
pub(crate) const KEPT_BYTES_MIN: u64 = 128 << 20;
/// Entries of log that may be kept whatever the number of records in the store.
pub(crate) const KEPT_ENTRIES_MIN: u64 = MemoryBudget::AMPLE.raft.checkpoint_entries as u64;
/// The kept log may also be the store's size divided by this.
const KEPT_DIVISOR: u64 = 32;
/// How old the last one is at least when a quarter of the log above is reason enough for another.
pub(crate) const CALM_MS: u64 = 60 * 1000;
/// How many times as old as it took to make it.
pub(crate) const CALM_SHARE: u64 = 10;
/// How long to wait after one that failed, if the interval is not shorter.
pub(crate) const RETRY_PAUSE_MS: u64 = 10 * 60 * 1000;

/// How long a checkpoint stays after the storage could not be verified.
const UNVERIFIED_PAUSE_MS: u64 = 60 * 1000;

/// What a member starts with.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointPolicy {
    /// `checkpoint-interval`; None if none are made.
    pub interval: Option<Duration>,
    /// Whether the log still has its very first entry.
    pub log_is_whole: bool,
    /// Bytes of the log that is kept already, estimated.
    pub kept_bytes: u64,
}

/// How much of the disk the checkpoint and its log may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Whether the disk is short of space. No checkpoint is made or kept meanwhile.
    pub is_short: bool,
    /// Whether writes will soon wait for the engine to persist the earlier ones.
    pub wants_persist: bool,
    /// Lowers `KEPT_BYTES_MIN` on a small disk.
    pub kept_bytes_max: u64,
}

/// What is to be done now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Neither: the last checkpoint is new enough.
    Nothing,
    /// Make one.
    Make,
    /// Give up the one there is.
    GiveUp,
    /// Remove the one there is: other members have the data, or the log does not go on from it.
    Needless,
}

/// When the next one is due.
#[derive(Debug)]
pub struct Schedule {
    interval_ms: u64,
    is_enabled: bool,
    has_company: bool,
    /// The log was reset after this entry: older checkpoints are of no use.
    reset_after: Index,
    /// The log is kept beyond this entry; None while there is nothing to keep it for.
    kept_beyond: Option<Index>,
    kept_bytes: u64,
    /// How much of that the checkpoint covers which is being completed.
    copied_bytes: Option<u64>,
    /// When the newest one is so old that another is due, or that it can go.
    old_at_ms: u64,
    /// When less of the log is reason enough.
    calm_at_ms: u64,
    /// When a failed one may be tried again; None if the last one did not fail.
    not_before_ms: Option<u64>,
    space: DiskSpace,
    kept_entries_min: u64,
    /// The checkpoint on the disk is incomplete.
    is_damaged: bool,
    /// So is the one that is being read back.
    is_copy_damaged: bool,
    /// The pause after a failure has been skipped once since the last success.
    has_retried: bool,
    /// `kept_beyond`, `kept_bytes` and `is_damaged` of the one that was last given up.
    former: (Option<Index>, u64, bool),
    /// It is not given up before this time.
    kept_until_ms: Option<u64>,
}

impl Schedule {
    /// Goes on with the checkpoint found at start, which covers the log through an index and has some age.
    pub fn new(policy: CheckpointPolicy, found: Option<(Index, Duration)>, now_ms: u64) -> Self {
        let is_enabled = policy.interval.is_some();
        let interval_ms = policy.interval.map_or(u64::MAX, millis);
        let (index, age) = match found {
            Some((index, age)) => (Some(index), age),
            None => {
                let needs_all = is_enabled && policy.log_is_whole;
                (needs_all.then_some(Index(0)), Duration::ZERO)
            }
        };
        Self {
            interval_ms,
            is_enabled,
            has_company: false,
            reset_after: Index(0),
            kept_beyond: index,
            kept_bytes: policy.kept_bytes,
            copied_bytes: None,
            old_at_ms: now_ms.saturating_add(interval_ms.saturating_sub(millis(age))),
            calm_at_ms: now_ms.saturating_add(CALM_MS),
            not_before_ms: None,
            space: DiskSpace {
                is_short: false,
                wants_persist: false,
                kept_bytes_max: KEPT_BYTES_MIN,
            },
            kept_entries_min: KEPT_ENTRIES_MIN,
            is_damaged: false,
            is_copy_damaged: false,
            has_retried: false,
            former: (None, 0, false),
            kept_until_ms: None,
        }
    }

    /// Keeps fewer entries in a process with this budget, because their index is in memory.
    pub(crate) fn within(self, budget: &MemoryBudget) -> Self {
        let kept_entries_min = budget.raft.checkpoint_entries as u64;
        Self {
            kept_entries_min,
            ..self
        }
    }

    /// The log is needed beyond this entry; None if nothing needs it.
    pub(crate) fn kept_beyond(&self) -> Option<Index> {
        self.kept_beyond
    }

    /// Whether other members have the data too, from now on.
    pub(crate) fn company(&mut self, has_company: bool) {
        self.has_company = has_company;
    }

    /// The log begins anew after this entry.
    pub(crate) fn log_was_reset(&mut self, after: Index) {
        self.reset_after = after;
    }

    /// The disk has this much space from now on.
    pub fn set_space(&mut self, space: DiskSpace) {
        self.space = space;
    }

    /// Whether the disk is short of space.
    pub fn is_short(&self) -> bool {
        self.space.is_short
    }

    /// A file of the checkpoint is missing or damaged. An attempt that has failed over that is repeated at once, but
    /// only once: the disk may damage every copy.
    pub fn damaged(&mut self) {
        (self.is_damaged, self.is_copy_damaged) = (true, true);
        if self.not_before_ms.is_some() && !std::mem::replace(&mut self.has_retried, true) {
            self.not_before_ms = Some(0);
        }
    }

    /// Whether damaged storage could not be rebuilt, because the checkpoint is damaged, has given way or cannot be
    /// made.
    pub fn is_missing(&self) -> bool {
        let is_hindered = self.space.is_short || self.not_before_ms.is_some();
        self.is_kept() && self.kept_beyond.map_or(is_hindered, |_| self.is_damaged)
    }

    fn is_kept(&self) -> bool {
        self.is_enabled && !self.has_company
    }

    /// Most of the data is gone. A new checkpoint frees the space of the old one and of its log.
    pub(super) fn outdate(&mut self) {
        self.old_at_ms = 0;
    }

    /// Entries of so many bytes were applied.
    pub fn applied(&mut self, log_bytes: u64) {
        self.kept_bytes += log_bytes;
    }

    /// What is due, given how far the engine is and how large.
    pub fn due(&self, now_ms: u64, applied: Index, sizes: &Sizes) -> Due {
        let may = self.not_before_ms.is_none_or(|at_ms| now_ms >= at_ms);
        let Some(kept_beyond) = self.kept_beyond else {
            return match may && self.is_kept() && !self.space.is_short {
                true => Due::Make,
                false => Due::Nothing,
            };
        };
        let entries = applied.0.saturating_sub(kept_beyond.0);
        let old = now_ms >= self.old_at_ms;
        if !self.is_kept() || kept_beyond < self.reset_after {
            return Due::Needless;
        }
        let costs_too_much = self.space.is_short
            || self.not_before_ms.is_some() && self.has_overgrown(entries, sizes);
        if costs_too_much && self.kept_until_ms.is_none_or(|at_ms| now_ms >= at_ms) {
            return Due::GiveUp;
        }
        if self.space.is_short {
            return Due::Nothing;
        }
        let grown = self.has_grown(entries, sizes, 1)
            || now_ms >= self.calm_at_ms && self.has_grown(entries, sizes, 4);
        if may && (self.is_damaged || entries > 0 && (grown || old)) {
            Due::Make
        } else {
            Due::Nothing
        }
    }

    /// Whether the kept log is beyond its bounds, divided by `divisor`.
    fn has_grown(&self, entries: u64, sizes: &Sizes, divisor: u64) -> bool {
        let bytes_min = KEPT_BYTES_MIN.min(self.space.kept_bytes_max);
        let bytes_max = (sizes.logical_bytes / KEPT_DIVISOR).max(bytes_min);
        let entries_max = (sizes.records / KEPT_DIVISOR).max(self.kept_entries_min);
        self.kept_bytes > bytes_max / divisor || entries > entries_max / divisor
    }

    /// Whether the kept log costs more than the checkpoint is worth.
    fn has_overgrown(&self, entries: u64, sizes: &Sizes) -> bool {
        self.kept_bytes > sizes.logical_bytes.max(2 * KEPT_BYTES_MIN)
            || entries > sizes.records.max(2 * KEPT_ENTRIES_MIN)
    }

    /// When time alone makes one due.
    pub(crate) fn due_at_ms(&self, applied: Index, sizes: &Sizes) -> Option<u64> {
        if !self.is_kept() || self.space.is_short {
            return self.kept_until_ms;
        }
        let by_age = match self.kept_beyond {
            Some(_) if self.is_damaged => None,
            Some(index) if index >= applied => return None,
            Some(index) if self.has_grown(applied.0 - index.0, sizes, 4) => {
                Some(self.old_at_ms.min(self.calm_at_ms))
            }
            Some(_) => Some(self.old_at_ms),
            None => None,
        };
        by_age.max(self.not_before_ms)
    }

    /// One is complete that covers all that was applied, and remains to be read back.
    pub fn copied(&mut self) {
        self.copied_bytes = Some(self.kept_bytes);
        self.is_copy_damaged = false;
    }

    /// One was made that covers the log through `index`.
    pub fn made(&mut self, index: Index, now_ms: u64, took_ms: u64) {
        let calm_ms = took_ms.saturating_mul(CALM_SHARE).max(CALM_MS);
        self.calm_at_ms = now_ms.saturating_add(calm_ms);
        self.kept_beyond = Some(index);
        self.kept_bytes -= self.copied_bytes.take().unwrap_or(self.kept_bytes);
        self.old_at_ms = now_ms.saturating_add(self.interval_ms);
        self.not_before_ms = None;
        (self.is_damaged, self.has_retried) = (self.is_copy_damaged, false);
    }

    /// One could not be made.
    pub fn failed(&mut self, now_ms: u64) {
        let pause_ms = RETRY_PAUSE_MS.min(self.interval_ms);
        self.not_before_ms = Some(now_ms.saturating_add(pause_ms));
    }

    /// The one there was is gone.
    pub(crate) fn given_up(&mut self) {
        self.former = (self.kept_beyond, self.kept_bytes, self.is_damaged);
        self.kept_until_ms = None;
        self.kept_beyond = None;
        self.kept_bytes = 0;
        self.is_damaged = false;
    }

    /// Takes back the last [`Self::given_up`] for a while.
    pub(super) fn keep(&mut self, now_ms: u64) {
        (self.kept_beyond, self.kept_bytes, self.is_damaged) = self.former;
        self.kept_until_ms = Some(now_ms.saturating_add(UNVERIFIED_PAUSE_MS));
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 60 * 60 * 1000;
    const INTERVAL: u64 = 24 * HOUR;
    const START: u64 = 7;
    const AN_HOUR: Duration = Duration::from_secs(60 * 60);

    fn policy(log_is_whole: bool) -> CheckpointPolicy {
        CheckpointPolicy {
            interval: Some(Duration::from_millis(INTERVAL)),
            log_is_whole,
            kept_bytes: 0,
        }
    }

    fn sizes(logical_bytes: u64, records: u64) -> Sizes {
        Sizes {
            logical_bytes,
            records,
            ..Sizes::default()
        }
    }

    #[test]
    fn a_new_member_makes_one_after_the_interval() {
        let start = START;
        let schedule = Schedule::new(policy(true), None, start);
        assert_eq!(schedule.kept_beyond(), Some(Index(0)));
        let small = sizes(0, 0);
        let after = |time| schedule.due(start + time, Index(5), &small);
        assert_eq!(after(INTERVAL - HOUR), Due::Nothing);
        assert_eq!(after(INTERVAL), Due::Make);
        assert_eq!(schedule.due_at_ms(Index(5), &small), Some(start + INTERVAL));
    }

    #[test]
    fn nothing_is_made_while_nothing_is_applied() {
        let start = START;
        let schedule = Schedule::new(policy(false), Some((Index(9), AN_HOUR)), start);
        let due = |applied| schedule.due(start + 9 * INTERVAL, Index(applied), &sizes(0, 0));
        assert_eq!(due(9), Due::Nothing);
        let due_at = |applied| schedule.due_at_ms(Index(applied), &sizes(0, 0));
        assert_eq!(due_at(9), None);
        assert_eq!(due(10), Due::Make);
        assert_eq!(due_at(10), Some(start + INTERVAL - HOUR));
    }

    #[test]
    fn without_one_and_without_the_beginning_of_the_log_it_is_due_at_once() {
        let start = START;
        let mut schedule = Schedule::new(policy(false), None, start);
        assert_eq!(schedule.kept_beyond(), None);
        assert_eq!(schedule.due(start, Index(7), &sizes(0, 0)), Due::Make);
        schedule.failed(start);
        assert_eq!(schedule.due(start, Index(7), &sizes(0, 0)), Due::Nothing);
        let due_at = schedule.due_at_ms(Index(7), &sizes(0, 0));
        assert_eq!(due_at, Some(start + RETRY_PAUSE_MS));
        let later = start + RETRY_PAUSE_MS;
        assert_eq!(schedule.due(later, Index(7), &sizes(0, 0)), Due::Make);
        schedule.made(Index(7), later, 5);
        assert_eq!(schedule.kept_beyond(), Some(Index(7)));
        assert_eq!(schedule.due(later, Index(8), &sizes(0, 0)), Due::Nothing);
    }

    #[test]
    fn the_kept_log_is_bounded_by_the_size_of_the_store() {
        let now = START;
        let cases = [
            (0, KEPT_BYTES_MIN, 2 * KEPT_BYTES_MIN),
            (1 << 35, 1 << 30, 1 << 35),
        ];
        for (logical_bytes, bytes_max, given_up_bytes) in cases {
            let mut schedule = Schedule::new(policy(true), None, now);
            let due = |schedule: &Schedule| schedule.due(now, Index(5), &sizes(logical_bytes, 0));
            schedule.applied(bytes_max);
            assert_eq!(due(&schedule), Due::Nothing);
            schedule.applied(1);
            assert_eq!(due(&schedule), Due::Make);
            // The disk is full: the old one stays until the log that it needs is much longer.
            schedule.failed(now);
            schedule.applied(given_up_bytes - bytes_max - 1);
            assert_eq!(due(&schedule), Due::Nothing);
            schedule.applied(1);
            assert_eq!(due(&schedule), Due::GiveUp);
            schedule.given_up();
            assert_eq!(schedule.kept_beyond(), None);
            assert_eq!(due(&schedule), Due::Nothing);
            assert_eq!(
                schedule.due(now + RETRY_PAUSE_MS, Index(5), &sizes(0, 0)),
                Due::Make
            );
        }
    }

    #[test]
    fn what_comes_while_one_is_read_back_is_kept_for_it() {
        let mut schedule = Schedule::new(policy(true), None, START);
        let due = |schedule: &Schedule| schedule.due(START, Index(5), &sizes(0, 0));
        schedule.applied(KEPT_BYTES_MIN);
        schedule.copied();
        schedule.applied(9);
        schedule.made(Index(4), START, 0);
        schedule.applied(KEPT_BYTES_MIN - 9);
        assert_eq!(due(&schedule), Due::Nothing);
        schedule.applied(1);
        assert_eq!(due(&schedule), Due::Make);
    }

    #[test]
    fn the_number_of_kept_entries_is_bounded_too() {
        let now = START;
        let cases = [
            (0, KEPT_ENTRIES_MIN, 2 * KEPT_ENTRIES_MIN),
            (1 << 25, 1 << 20, 1 << 25),
        ];
        for (records, entries_max, given_up) in cases {
            let schedule = Schedule::new(policy(false), Some((Index(100), AN_HOUR)), now);
            let due = |entries| schedule.due(now, Index(100 + entries), &sizes(0, records));
            assert_eq!(due(entries_max), Due::Nothing);
            assert_eq!(due(entries_max + 1), Due::Make);
            // Not before one has failed: the log may grow that fast, or the store shrink.
            assert_eq!(due(given_up + 1), Due::Make);
            let mut failed = schedule;
            failed.failed(now);
            let due = |entries| failed.due(now, Index(100 + entries), &sizes(0, records));
            assert_eq!(due(given_up), Due::Nothing);
            assert_eq!(due(given_up + 1), Due::GiveUp);
        }
    }

    #[test]
    fn what_a_burst_leaves_of_the_log_is_gone_when_it_is_calm() {
        const QUARTER: u64 = KEPT_BYTES_MIN / 4;
        let small = sizes(0, 0);
        let mut schedule = Schedule::new(policy(true), None, START);
        schedule.applied(QUARTER);
        assert_eq!(
            schedule.due(START + CALM_MS, Index(9), &small),
            Due::Nothing
        );
        schedule.applied(1);
        assert_eq!(
            schedule.due(START + CALM_MS - 1, Index(9), &small),
            Due::Nothing
        );
        assert_eq!(schedule.due_at_ms(Index(9), &small), Some(START + CALM_MS));
        assert_eq!(schedule.due(START + CALM_MS, Index(9), &small), Due::Make);
        // One that took long is not followed by another so soon.
        let (made, took) = (START + CALM_MS, CALM_MS);
        schedule.made(Index(9), made, took);
        schedule.applied(QUARTER + 1);
        let calm = made + CALM_SHARE * took;
        assert_eq!(schedule.due(calm - 1, Index(10), &small), Due::Nothing);
        assert_eq!(schedule.due(calm, Index(10), &small), Due::Make);
    }

    #[test]
    fn one_that_the_log_does_not_go_on_from_is_replaced() {
        let small = sizes(0, 0);
        let mut schedule = Schedule::new(policy(true), None, START);
        schedule.log_was_reset(Index(90));
        // It was being read back meanwhile.
        schedule.made(Index(9), START, 5);
        assert_eq!(schedule.due(START, Index(90), &small), Due::Needless);
        schedule.given_up();
        assert_eq!(schedule.due(START, Index(90), &small), Due::Make);
    }

    #[test]
    fn a_short_disk_keeps_neither_a_checkpoint_nor_its_log() {
        let mut schedule = Schedule::new(policy(true), None, START);
        let due = |schedule: &Schedule| schedule.due(START, Index(5), &sizes(0, 0));
        let space = |is_short| DiskSpace {
            is_short,
            wants_persist: false,
            kept_bytes_max: 1000,
        };
        schedule.set_space(space(false));
        schedule.applied(1001);
        assert_eq!(due(&schedule), Due::Make);
        schedule.set_space(space(true));
        assert_eq!(due(&schedule), Due::GiveUp);
        schedule.given_up();
        assert_eq!(due(&schedule), Due::Nothing);
        assert_eq!(schedule.due_at_ms(Index(5), &sizes(0, 0)), None);
        assert!(schedule.is_missing());
        schedule.set_space(space(false));
        assert_eq!(due(&schedule), Due::Make);
    }

    #[test]
    fn one_that_is_kept_for_unverified_storage_retains_its_log_until_the_next_attempt() {
        let mut schedule = Schedule::new(policy(false), Some((Index(9), AN_HOUR)), START);
        schedule.set_space(DiskSpace {
            is_short: true,
            ..schedule.space
        });
        schedule.given_up();
        schedule.keep(START);
        let (again, small) = (START + UNVERIFIED_PAUSE_MS, sizes(0, 0));
        assert_eq!(schedule.kept_beyond(), Some(Index(9)));
        assert_eq!(schedule.due(again - 1, Index(20), &small), Due::Nothing);
        assert_eq!(schedule.due_at_ms(Index(20), &small), Some(again));
        assert_eq!(schedule.due(again, Index(20), &small), Due::GiveUp);
        schedule.given_up();
        assert_eq!(schedule.due_at_ms(Index(20), &small), None);
    }

    #[test]
    fn a_damaged_one_is_replaced_at_once_and_a_failure_is_retried_once() {
        let mut schedule = Schedule::new(policy(false), Some((Index(9), AN_HOUR)), START);
        let due = |schedule: &Schedule| schedule.due(START, Index(9), &sizes(0, 0));
        for expected in [Due::Make, Due::Make, Due::Nothing] {
            schedule.damaged();
            assert_eq!(due(&schedule), expected);
            assert!(schedule.is_missing());
            schedule.failed(START);
        }
        // Damage that is found while the new one is read back may be in that too.
        for is_damaged_again in [true, false] {
            schedule.copied();
            if is_damaged_again {
                schedule.damaged();
            }
            schedule.made(Index(9), START, 5);
            assert_eq!(schedule.is_missing(), is_damaged_again);
        }
    }

    #[test]
    fn a_short_interval_means_a_short_pause() {
        let now = START;
        let interval = 1000;
        let short = CheckpointPolicy {
            interval: Some(Duration::from_millis(interval)),
            ..policy(true)
        };
        let mut schedule = Schedule::new(short, None, now);
        schedule.failed(now + interval);
        let due_at = schedule.due_at_ms(Index(1), &sizes(0, 0));
        assert_eq!(due_at, Some(now + 2 * interval));
    }
}
