//! The rate at which waiting writes get turns although the window is full.
//!
//! The window needs some round trips to tell a longer commit time from a queue. The floor keeps writes flowing
//! meanwhile. It is below the cluster's capacity, so it builds no queue of its own.

use super::base::{LASTING_US, TARGET_US_MIN};

/// The cost that any cluster is assumed to commit in a millisecond: 1,800 small puts or 240 of 15 kB a second.
pub(super) const FLOOR_PER_MS: u64 = 4 << 10;
/// The floor takes over if the window has given no turn for this long. It adds nothing to a window that is refilled
/// more often, so that writes still share syncs.
const TAKEOVER_US: u64 = 30_000;
/// If more than this much of the steady rate waits, the load has risen. The steady rate then proves nothing about it.
const STEADY_BACKLOG_MS_MAX: u64 = 64;

/// The cost of this member's unfinished writes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub(super) waiting: u64,
    /// Without the express lane.
    pub(super) in_flight: u64,
}

/// See the module. Rates are in cost per millisecond.
#[derive(Debug, Default)]
pub(super) struct Floor {
    /// The part of [`FLOOR_PER_MS`] that the other members use.
    ceded_rate: u64,
    /// The rate that this member has lately committed without a queue.
    steady_rate: u64,
    /// The cost that it has committed since `counted_us`.
    cost: u64,
    counted_us: u64,
    /// When the turns so far are paid for.
    paid_us: u64,
}

impl Floor {
    /// Whether the load is one that this member has committed without a queue.
    pub(super) fn is_steady(&self, backlog: Backlog) -> bool {
        backlog.waiting / STEADY_BACKLOG_MS_MAX < self.steady_rate
    }

    /// The rate that the window must allow.
    pub(super) fn known_rate(&self) -> u64 {
        self.fixed_rate().max(self.steady_rate)
    }

    pub(super) fn fixed_rate(&self) -> u64 {
        FLOOR_PER_MS - self.ceded_rate
    }

    /// Members share the floor. Each keeps an equal part, and may use what the others leave.
    pub(super) fn share(&mut self, other_members: u64, others_rate: u64) {
        self.ceded_rate = others_rate.min(FLOOR_PER_MS * other_members / (other_members + 1));
    }

    pub(super) fn count(&mut self, cost: u64) {
        self.cost += cost;
    }

    /// A round has met the target. Its rate is steady unless the window had to limit it.
    pub(super) fn on_target(&mut self, now_us: u64, was_limited: bool) {
        let elapsed_us = now_us.saturating_sub(self.counted_us);
        if elapsed_us >= LASTING_US {
            let rate = std::mem::take(&mut self.cost).saturating_mul(1000) / elapsed_us;
            self.steady_rate = if was_limited { 0 } else { rate };
            self.counted_us = now_us;
        }
    }

    pub(super) fn forget_steady_rate(&mut self) {
        self.steady_rate = 0;
    }

    pub(super) fn is_due(&self, now_us: u64) -> bool {
        self.paid_us <= now_us
    }

    /// Pays for a turn with `price_us` of time. Unused time is kept only briefly.
    pub(super) fn pay(&mut self, now_us: u64, price_us: u64, is_beyond_window: bool) {
        let from_us = self.paid_us.max(now_us.saturating_sub(TARGET_US_MIN));
        self.paid_us = from_us.saturating_add(price_us);
        if !is_beyond_window {
            self.paid_us = self.paid_us.min(now_us + TAKEOVER_US);
        }
    }
}
