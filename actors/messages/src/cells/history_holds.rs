//! History that compaction leaves in place for watchers that were synced.
//!
//! etcd never cancels a synced watcher. Here, such a watcher reads a large revision from history, and a compaction may
//! follow at once. So the state machine opens a hold whenever it tells the hub to read history. The hub passes the hold
//! to the watchers that fall behind. It ends when they have their events, or after [`HOLD_MS`].

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How long a hold can delay the removal of compacted records.
pub const HOLD_MS: u64 = 10_000;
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

#[derive(Debug, Default)]
struct State {
    entries: VecDeque<Entry>,
    /// None until a hub has made a claim. Without one, no hold is opened.
    claimed_through: Option<i64>,
}

/// The holds of one hub and its state machine.
#[derive(Debug, Default)]
pub struct HistoryHolds(Mutex<State>);

impl HistoryHolds {
    /// State machine: the hub is about to be told to read these revisions from history.
    pub fn open(&self, revisions: RangeInclusive<i64>) {
        let ((from, through), mut state) = (revisions.into_inner(), self.lock());
        if let Some(newest) = state.entries.get_mut(HOLDS_MAX - 1) {
            newest.through = newest.through.max(through);
        } else if state.claimed_through.is_some() {
            state.entries.push_back(Entry {
                from,
                through,
                until_ms: None,
                hold: HistoryHold::default(),
            });
        }
    }

    /// Hub: it was told to read history through this revision. Returns the hold that covers what it has missed.
    pub fn claim(&self, through: i64) -> Option<HistoryHold> {
        let mut state = self.lock();
        let before = state.claimed_through;
        state.claimed_through = before.max(Some(through));
        let unclaimed = state.entries.iter().filter(|it| Some(it.through) > before);
        unclaimed.min_by_key(|it| it.from).map(|it| it.hold.clone())
    }

    /// State machine: ends the holds that have lasted too long.
    pub fn tick(&self, now_ms: u64) {
        self.lock()
            .entries
            .retain_mut(|it| now_ms < *it.until_ms.get_or_insert(now_ms + HOLD_MS));
    }

    /// State machine: the oldest revision whose events are still needed.
    pub fn oldest(&self) -> Option<i64> {
        let State {
            entries,
            claimed_through,
        } = &mut *self.lock();
        entries
            .retain(|it| Some(it.through) > *claimed_through || Arc::strong_count(&it.hold.0) > 1);
        entries.iter().map(|it| it.from).min()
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
}
