//! How much cost may be in Raft at a time.
//!
//! The window follows the latency from proposal to reply, as delay-based congestion control does. Once per round trip
//! it grows if writes have waited and the latency is below the target, and shrinks if the latency is above it.
//!
//! The target is a multiple of the *base latency*, which a write has without a queue. So slow disks and distant members
//! get the larger window that they need. All members feed one log and see the same queue in their latency. Each of them
//! therefore shrinks its own window, without a message between them.
//!
//! A long flood hides a base latency that has fallen. So while the target is above its minimum, members *probe*: every
//! few seconds they use the smallest window for a few round trips. They do so at the same wall-clock time.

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
/// No target is lower. Below it, batches become so small that they cost throughput.
const TARGET_US_MIN: u64 = 10_000;
/// With group commit, a write waits for the sync in progress and then for its own. The target allows for both, and for
/// the work on a large batch.
const TARGET_PERCENT_OF_BASE: u64 = 350;
/// With no more than this cost in flight in the whole cluster, latency is base latency.
const LIGHT_LOAD: u64 = 128 << 10;
/// A member keeps a window of this fraction of the other members' load. Otherwise a member with a higher target, or an
/// etcd member, would take all capacity. Up to ten members can still shrink their windows together.
const OTHERS_LOAD_DIVISOR: u64 = 10;
/// A sample counts as at most this many targets, so that one slow reply does not decide a round.
const SAMPLE_TARGETS_MAX: u64 = 4;
/// In one round, the base latency rises by at most half, plus this.
const BASE_RISE_US: u64 = 500;
/// A higher base latency must last this long to count. A short stall of the disk or the CPU does not raise the target.
const RISE_US: u64 = 500_000;
/// The time between two probes, at least. Periods are powers of two, so those of members with different targets meet.
const PROBE_PERIOD_US_MIN: u64 = 1 << 23;
/// The same in targets.
const PROBE_PERIOD_TARGETS: u64 = 64;
/// The length of a probe in targets: enough for the queue to drain, and for a round without it.
const PROBE_TARGETS: u64 = 3;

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
}

/// An unloaded latency above the known one, until it has lasted for [`RISE_US`].
#[derive(Clone, Copy, Debug)]
struct Rise {
    started_us: u64,
    /// The lowest latency of the rounds since.
    latency_us: u64,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Window {
    size: u64,
    size_max: u64,
    pub(super) other_members: u64,
    base_us: u64,
    /// The latency that the base moves towards.
    unloaded_us: u64,
    rise: Option<Rise>,
    probe_ends_us: u64,
    round: Round,
}

impl Window {
    pub(super) fn new(size_max: u64) -> Self {
        let size_max = size_max.max(WINDOW_MIN);
        Self {
            size: WINDOW_INITIAL.min(size_max),
            size_max,
            other_members: 0,
            base_us: 0,
            unloaded_us: 0,
            rise: None,
            probe_ends_us: 0,
            round: Round::default(),
        }
    }

    pub(super) fn size(&self) -> u64 {
        match self.is_probing() {
            true => WINDOW_MIN,
            false => self.size,
        }
    }

    pub(super) fn target_us(&self) -> u64 {
        TARGET_US_MIN.max(self.base_us.saturating_mul(TARGET_PERCENT_OF_BASE) / 100)
    }

    /// Notes the cost in flight after an admission. True if that is enough for the window to matter.
    pub(super) fn admitted(&mut self, in_flight: u64) -> bool {
        self.round.peak = self.round.peak.max(in_flight);
        in_flight >= WINDOW_MIN
    }

    /// A write waits because the window is full.
    pub(super) fn is_limiting(&mut self) {
        self.round.was_full = true;
    }

    pub(super) fn finished(&mut self, cost: u64, sample: Option<Sample>) {
        self.round.own_cost += cost;
        let Some(sample) = sample else { return };
        let longest_us = self.target_us().saturating_mul(SAMPLE_TARGETS_MAX);
        self.round.samples += 1;
        self.round.latency_sum_us += sample.latency_us.min(longest_us);
        if sample.now_us.saturating_sub(sample.latency_us) >= self.round.started_us {
            self.end_round(sample);
        }
    }

    /// Takes a lower latency at once. A round that is twice as fast as a rise disproves it.
    fn follow_unloaded(&mut self, now_us: u64, latency_us: u64, is_unloaded: bool) {
        let rise = (self.rise.take()).filter(|rise| latency_us > rise.latency_us / 2);
        if latency_us < self.unloaded_us {
            self.unloaded_us = latency_us;
        } else if let Some(mut rise) = rise {
            rise.latency_us = rise.latency_us.min(latency_us);
            match is_unloaded && now_us >= rise.started_us + RISE_US {
                true => self.unloaded_us = rise.latency_us,
                false => self.rise = Some(rise),
            }
        } else if is_unloaded {
            self.rise = Some(Rise {
                started_us: now_us,
                latency_us,
            });
        }
    }

    /// Moves the base towards the unloaded latency. One outlier moves it little.
    fn follow_base(&mut self) {
        self.base_us = match self.unloaded_us < self.base_us {
            true => self.base_us.midpoint(self.unloaded_us),
            false => (self.unloaded_us).min(self.base_us + self.base_us / 2 + BASE_RISE_US),
        };
    }

    fn end_round(&mut self, last: Sample) {
        let next = Round {
            started_us: last.now_us,
            applied_cost_at_start: last.applied_cost,
            ..Round::default()
        };
        let was_probing = self.is_probing();
        let round = std::mem::replace(&mut self.round, next);
        let latency_us = (round.latency_sum_us / round.samples).max(1);
        let duration_us = (last.now_us - round.started_us).max(latency_us);
        // Little's law: the cost in flight is the rate times the latency.
        let load = |cost: u64| cost.saturating_mul(latency_us) / duration_us;
        let applied = (last.applied_cost).saturating_sub(round.applied_cost_at_start);

        // Under load the latency includes the queue. A base that followed it would raise the target without end.
        let cannot_shrink = self.size == WINDOW_MIN && latency_us > self.target_us();
        let is_light = load(applied).max(round.peak) <= LIGHT_LOAD;
        self.follow_unloaded(last.now_us, latency_us, is_light || cannot_shrink);
        self.follow_base();

        let target_us = self.target_us();
        // A round shows the effect of the window before it. Half of the correction avoids oscillation.
        let corrected = self.size.saturating_mul(target_us.midpoint(latency_us)) / latency_us;
        let others_load = load(applied.saturating_sub(round.own_cost));
        let average = others_load.checked_div(self.other_members).unwrap_or(0);
        let step = match latency_us < CATCH_UP_TARGETS_MAX * target_us {
            true => WINDOW_STEP + CATCH_UP_MAX.min(average.saturating_sub(self.size)),
            false => WINDOW_STEP,
        };
        let size = match latency_us > target_us {
            _ if was_probing => self.size,
            _ if round.was_full => corrected.min(self.size + self.size / 2) + step,
            true if round.peak >= WINDOW_MIN => corrected,
            _ => self.size,
        };
        let fair_share = others_load / OTHERS_LOAD_DIVISOR;
        self.size = size.max(fair_share).clamp(WINDOW_MIN, self.size_max);
        self.plan_probe(last.now_us);
    }

    /// A probe keeps its length when the target falls, so that the other members can finish theirs.
    fn plan_probe(&mut self, now_us: u64) {
        let target_us = self.target_us();
        if target_us > TARGET_US_MIN && !self.is_probing() {
            let period_us = (PROBE_PERIOD_TARGETS * target_us).next_power_of_two();
            let boundary_us = now_us - now_us % period_us.max(PROBE_PERIOD_US_MIN);
            self.probe_ends_us = boundary_us + PROBE_TARGETS * target_us;
        }
    }

    fn is_probing(&self) -> bool {
        self.round.started_us < self.probe_ends_us
    }
}
