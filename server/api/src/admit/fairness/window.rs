//! How much cost may be in Raft at a time.
//!
//! The window follows the latency from proposal to reply, as delay-based congestion control does. Once per round trip
//! it grows if writes have waited and the latency is below the target, and shrinks if the latency is above it.
//!
//! The target is a multiple of the *base latency*, which a write has without a queue. So slow disks and distant members
//! get the larger window that they need. All members feed one log and see the same queue in their latency. Each of them
//! therefore shrinks its own window, without a message between them.
//!
//! [`base`](super::base) measures that latency. Until it has, the [`floor`](super::floor) keeps writes flowing.

use super::base::{Base, Load};
use super::floor::{Backlog, FLOOR_PER_MS, Floor};

/// A few dozen small writes. One write is always admitted, whatever its cost.
const WINDOW_MIN: u64 = 64 << 10;
/// The window at startup.
const WINDOW_INITIAL: u64 = 512 << 10;
/// A full window also grows by this much in every round. That makes the windows of busy members converge.
const WINDOW_STEP: u64 = 8 << 10;
/// A full window below the other members' average load grows towards that average, by up to this much more. A
/// follower's latency is above the leader's, so with equal steps its writers would wait several times as long.
const CATCH_UP_MAX: u64 = 192 << 10;
/// At a latency of so many targets, a window does not catch up. It must be able to reach its minimum.
const CATCH_UP_TARGETS_MAX: u64 = 3;
/// A member keeps a window of this fraction of the other members' load. Otherwise a member with a higher target, or an
/// etcd member, would take all capacity. Up to ten members can still shrink their windows together.
const OTHERS_LOAD_DIVISOR: u64 = 10;

/// The measurement of one successful write.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// When its reply arrived, since the Unix epoch. It must not go backwards.
    pub now_us: u64,
    /// The time from its proposal to its reply.
    pub latency_us: u64,
    /// The cost of all entries that this member has applied so far, including those of other members.
    pub applied_cost: u64,
}

/// A round ends with the first sample of a write that was proposed during it.
#[derive(Debug, Default)]
struct Round {
    started_us: u64,
    applied_cost_at_start: u64,
    /// The cost of this member's writes that have finished.
    own_cost: u64,
    samples: u64,
    latency_sum_us: u64,
    /// The most cost that this member had in flight.
    peak: u64,
    /// Whether a write had to wait for the window.
    was_full: bool,
    /// Its samples are those of a probe, and say nothing about the window.
    follows_probe: bool,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Window {
    size: u64,
    size_max: u64,
    pub(super) other_members: u64,
    /// The latency of the write that ended the last round.
    latency_us: u64,
    /// The most cost that the cluster has applied per millisecond in any round.
    best_rate: u64,
    base: Base,
    floor: Floor,
    round: Round,
}

impl Window {
    pub(super) fn new(size_max: u64) -> Self {
        let size_max = size_max.max(WINDOW_MIN);
        Self {
            size: WINDOW_INITIAL.min(size_max),
            size_max,
            other_members: 0,
            latency_us: 0,
            best_rate: 0,
            base: Base::default(),
            floor: Floor::default(),
            round: Round::default(),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Writes are admitted while less than this is in flight. A probe admits one at a time.
    pub(super) fn limit(&self) -> u64 {
        match self.base.is_probing() {
            true => 1,
            false => self.size,
        }
    }

    pub(super) fn target_us(&self) -> u64 {
        self.base.target_us()
    }

    pub(super) fn latency_since(&self, since_us: u64) -> u64 {
        match self.round.started_us >= since_us {
            true => self.latency_us,
            false => 0,
        }
    }

    /// Notes the cost in flight after an admission. True if the window needs a sample of that write.
    pub(super) fn admitted(&mut self, in_flight: u64) -> bool {
        self.round.peak = self.round.peak.max(in_flight);
        in_flight >= WINDOW_MIN || self.base.is_probing()
    }

    /// A write waits because the window is full.
    pub(super) fn is_limiting(&mut self) {
        self.round.was_full = true;
    }

    /// Whether the floor gives a turn beyond the window.
    pub(super) fn is_below_floor(&self, now_us: u64, in_flight: u64) -> bool {
        in_flight < self.size_max && self.floor.is_due(now_us)
    }

    /// Counts a turn against the floor. `is_beyond` says that the window was full.
    pub(super) fn gave_turn(&mut self, now_us: u64, cost: u64, backlog: Backlog, is_beyond: bool) {
        // In a long stall, a high steady rate would reach Raft's bound on proposals, and Raft would refuse writes.
        let has_room = !self.base.is_probing() && backlog.in_flight <= self.size_max / 2;
        let rate = match has_room && self.floor.is_steady(backlog) {
            true => self.floor.known_rate(),
            false => self.floor.fixed_rate(),
        };
        (self.floor).pay(now_us, cost.saturating_mul(1000) / rate, is_beyond);
    }

    /// A small write shows the base latency even beside large ones.
    pub(super) fn observe(&mut self, latency_us: u64) {
        self.base.observe(latency_us);
    }

    pub(super) fn finished(&mut self, cost: u64, sample: Option<Sample>, backlog: Backlog) {
        self.round.own_cost += cost;
        let Some(sample) = sample else { return };
        self.round.samples += 1;
        // One slow reply must not decide a round.
        self.round.latency_sum_us += sample.latency_us.min(self.base.outlier_us());
        if sample.now_us.saturating_sub(sample.latency_us) >= self.round.started_us {
            self.end_round(sample);
        }
        if self
            .base
            .starts_probe(sample, self.floor.is_steady(backlog))
        {
            self.start_round(sample);
        }
    }

    /// Returns the previous round.
    fn start_round(&mut self, at: Sample) -> Round {
        self.floor.count(self.round.own_cost);
        let next = Round {
            started_us: at.now_us,
            applied_cost_at_start: at.applied_cost,
            ..Round::default()
        };
        std::mem::replace(&mut self.round, next)
    }

    fn end_round(&mut self, last: Sample) {
        let round = self.start_round(last);
        self.latency_us = last.latency_us;
        let mean_us = (round.latency_sum_us / round.samples).max(1);
        let duration_us = (last.now_us - round.started_us).max(mean_us);
        let rate = |cost: u64| cost.saturating_mul(1000) / duration_us;
        let applied = (last.applied_cost).saturating_sub(round.applied_cost_at_start);
        let others_rate = rate(applied.saturating_sub(round.own_cost));
        self.floor.share(self.other_members, others_rate);

        self.best_rate = self.best_rate.max(rate(applied));
        let was_probing = self.base.is_probing();
        if !was_probing && !round.follows_probe {
            self.resize(&round, mean_us, in_flight(others_rate, mean_us));
            // A member that catches up stays above the target, with a window that is still open.
            let is_open = self.size > self.light_load();
            let fits = mean_us <= self.target_us() * if is_open { CATCH_UP_TARGETS_MAX } else { 1 };
            self.base.review(last.now_us, fits);
            if mean_us <= self.target_us() {
                self.floor.on_target(last.now_us, round.was_full);
            }
        }
        let own_load = in_flight(rate(round.own_cost), last.latency_us).max(round.peak);
        let load = self.classify(own_load, in_flight(others_rate, last.latency_us));
        let others_percent = others_rate.saturating_mul(100) / self.best_rate.max(1);
        if self.base.end_round(last, load, others_percent) {
            let needed = in_flight(self.floor.known_rate(), self.target_us());
            self.size = self.size.max(needed).min(self.size_max);
        }
        if was_probing && !self.base.is_probing() {
            // The capacity may have fallen below that rate.
            if self.base.is_in_doubt {
                self.floor.forget_steady_rate();
            }
            self.base.review(last.now_us, true);
            self.round.follows_probe = true;
        }
    }

    fn light_load(&self) -> u64 {
        in_flight(FLOOR_PER_MS, self.latency_us).max(WINDOW_MIN)
    }

    fn classify(&self, own_load: u64, others_load: u64) -> Load {
        let light = self.light_load();
        if own_load.saturating_add(others_load) <= light {
            Load::Light
        } else if others_load <= light.max(own_load.saturating_mul(2 * self.other_members)) {
            Load::Own
        } else {
            Load::Others
        }
    }

    fn resize(&mut self, round: &Round, latency_us: u64, others_load: u64) {
        let target_us = self.target_us();
        // A round shows the effect of the window before it. Half of the correction avoids oscillation.
        let corrected = self.size.saturating_mul(target_us.midpoint(latency_us)) / latency_us;
        let average = others_load.checked_div(self.other_members).unwrap_or(0);
        let step = match latency_us < CATCH_UP_TARGETS_MAX * target_us {
            true => WINDOW_STEP + CATCH_UP_MAX.min(average.saturating_sub(self.size)),
            false => WINDOW_STEP,
        };
        let size = match latency_us > target_us {
            _ if round.was_full => corrected.min(self.size + self.size / 2) + step,
            true if round.peak >= WINDOW_MIN => corrected,
            _ => self.size,
        };
        let fair_share = others_load / OTHERS_LOAD_DIVISOR;
        self.size = size.max(fair_share).clamp(WINDOW_MIN, self.size_max);
    }
}

/// Little's law: the cost in flight is the rate times the latency.
fn in_flight(cost_per_ms: u64, latency_us: u64) -> u64 {
    cost_per_ms.saturating_mul(latency_us) / 1000
}
