//! History that the removal of compacted records leaves in place for watchers. There are two kinds of hold.
//!
//! **After a lag.** etcd never cancels a synced watcher. Here, such a watcher reads a large revision from history, and
//! a compaction may follow at once. So the state machine opens a hold whenever it tells the hub to read history. The
//! hub passes the hold to the watchers that fall behind. It ends when they have their events, or after [`HOLD_MS`].
//!
//! **After a compaction.** etcd queues the events of a slow watcher in memory. Here, they stay in history. So the state
//! machine opens a hold at each compaction, and the hub narrows it to what its watchers need. It ends when they have
//! passed the compacted revision, after a minute, or as soon as the space is needed.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How long a hold after a lag can delay the removal of compacted records.
pub const HOLD_MS: u64 = 10_000;
/// The same for a hold after a compaction.
const COMPACTION_HOLD_MS: u64 = 60_000;
/// Further revisions extend the newest hold.
const HOLDS_MAX: usize = 1024;

/// Keeps history readable for watches until its last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct HistoryHold(Arc<()>);

#[derive(Debug)]
struct Entry {
    from: i64,
    through: i64,
    /// Set at the first tick.
    until_ms: Option<u64>,
    hold: HistoryHold,
}

/// Adds an entry, or extends the newest one if there are too many.
fn add(entries: &mut VecDeque<Entry>, revisions: RangeInclusive<i64>) {
    let (from, through) = revisions.into_inner();
    match entries.get_mut(HOLDS_MAX - 1) {
        Some(newest) => newest.through = newest.through.max(through),
        None => entries.push_back(Entry {
            from,
            through,
            until_ms: None,
            hold: HistoryHold::default(),
        }),
    }
}

/// What the hub's watchers need of the compacted history.
#[derive(Clone, Copy, Debug)]
struct Need {
    /// The newest compaction that the hub knows.
    compacted: i64,
    /// The oldest revision that a watcher has yet to read.
    oldest: Option<i64>,
}

#[derive(Debug, Default)]
struct State {
    lags: VecDeque<Entry>,
    /// None until a hub has made a claim. Without one, no hold is opened after a lag.
    claimed_through: Option<i64>,
    compactions: VecDeque<Entry>,
    /// None until a hub has reported. Without one, no hold is opened after a compaction.
    need: Option<Need>,
    quota_bytes: Option<u64>,
}

impl State {
    fn oldest_after_lags(&mut self) -> Option<i64> {
        let claimed_through = self.claimed_through;
        self.lags
            .retain(|it| Some(it.through) > claimed_through || Arc::strong_count(&it.hold.0) > 1);
        self.lags.iter().map(|it| it.from).min()
    }

    fn oldest_after_compactions(&mut self) -> Option<i64> {
        let need = self.need?;
        let held_from = |it: &Entry| match it.through > need.compacted {
            true => Some(it.from),
            false => Some(need.oldest?.max(it.from)).filter(|from| *from <= it.through),
        };
        self.compactions.retain(|it| held_from(it).is_some());
        self.compactions.iter().filter_map(held_from).min()
    }
}

/// The holds of one hub and its state machine.
#[derive(Debug, Default)]
pub struct HistoryHolds(Mutex<State>);

impl HistoryHolds {
    /// State machine: the hub is about to be told to read these revisions from history.
    pub fn open(&self, revisions: RangeInclusive<i64>) {
        let mut state = self.lock();
        if state.claimed_through.is_some() {
            add(&mut state.lags, revisions);
        }
    }

    /// Hub: it was told to read history through this revision. Returns the hold that covers what it has missed.
    pub fn claim(&self, through: i64) -> Option<HistoryHold> {
        let mut state = self.lock();
        let before = state.claimed_through;
        state.claimed_through = before.max(Some(through));
        let unclaimed = state.lags.iter().filter(|it| Some(it.through) > before);
        unclaimed.min_by_key(|it| it.from).map(|it| it.hold.clone())
    }

    /// State machine: the compacted revision is about to move from the first of these revisions to the last.
    pub fn open_compaction(&self, revisions: RangeInclusive<i64>) {
        let mut state = self.lock();
        if state.need.is_some() {
            add(&mut state.compactions, revisions);
        }
    }

    /// Hub: it knows the compactions through `compacted`, and its watchers need no events below `oldest`.
    pub fn narrow(&self, compacted: i64, oldest: Option<i64>) {
        self.lock().need = Some(Need { compacted, oldest });
    }

    /// Hub: the oldest revision that the holds after compactions keep.
    pub fn kept_from(&self) -> Option<i64> {
        self.lock().oldest_after_compactions()
    }

    /// State machine: ends the holds after compactions, because their space is needed. Returns whether one has kept anything.
    pub fn end_compactions(&self) -> bool {
        let mut state = self.lock();
        let kept_from = state.oldest_after_compactions();
        state.compactions.clear();
        kept_from.is_some()
    }

    /// Sets the storage quota. None if there is none.
    pub fn set_quota(&self, quota_bytes: Option<u64>) {
        self.lock().quota_bytes = quota_bytes;
    }

    /// State machine: the storage quota.
    pub fn quota_bytes(&self) -> Option<u64> {
        self.lock().quota_bytes
    }

    /// State machine: ends the holds that have lasted too long.
    pub fn tick(&self, now_ms: u64) {
        let lasts = |it: &mut Entry, hold_ms| now_ms < *it.until_ms.get_or_insert(now_ms + hold_ms);
        let mut state = self.lock();
        state.lags.retain_mut(|it| lasts(it, HOLD_MS));
        state
            .compactions
            .retain_mut(|it| lasts(it, COMPACTION_HOLD_MS));
    }

    /// State machine: the oldest revision whose events are still needed.
    pub fn oldest(&self) -> Option<i64> {
        let mut state = self.lock();
        let both = [state.oldest_after_lags(), state.oldest_after_compactions()];
        both.into_iter().flatten().min()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_ends_with_its_last_watcher_or_its_time() {
        let holds = HistoryHolds::default();
        assert!(holds.claim(1).is_none());
        holds.open(4..=5);
        holds.open(8..=8);
        assert_eq!(holds.oldest(), Some(4));
        let (first, _stalled) = (holds.claim(5), holds.claim(8));
        assert_eq!(holds.oldest(), Some(4));
        drop(first);
        holds.tick(HOLD_MS);
        assert_eq!(holds.oldest(), Some(8));
        holds.tick(2 * HOLD_MS);
        assert_eq!(holds.oldest(), None);
    }

    #[test]
    fn a_hold_after_a_compaction_follows_the_watchers_until_its_time_ends() {
        let holds = HistoryHolds::default();
        holds.narrow(2, None);
        holds.open_compaction(2..=10);
        assert_eq!(holds.oldest(), Some(2), "the hub has not heard of it");
        holds.narrow(10, Some(5));
        holds.tick(0);
        holds.open_compaction(10..=20);
        holds.tick(1);
        assert_eq!(holds.oldest(), Some(5));
        holds.narrow(20, Some(7));
        assert_eq!(holds.oldest(), Some(7));
        holds.tick(COMPACTION_HOLD_MS);
        assert_eq!(holds.oldest(), Some(10));
        holds.narrow(20, Some(20));
        assert_eq!(holds.oldest(), Some(20), "for `prev_kv`");
        holds.narrow(20, None);
        assert_eq!(holds.oldest(), None);
    }
}
