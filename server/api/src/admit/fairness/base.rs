//! The *base latency*, which a write has without a queue, and the target that follows from it.
//!
//! Any faster write lowers the base. Only a measurement without a queue raises it. A light load allows that at any
//! time. Under a heavier load the member *probes*: it closes its window until the latency stops falling. That takes
//! two rounds if there is no queue. Probes start at multiples of a period in wall-clock time, so members probe
//! together.
//!
//! Under a flood, busy processors or a stall can make two rounds slow too. A probe that finds a higher latency then
//! lasts longer, and is soon repeated.
//!
//! Each member keeps one write in flight during a probe, and large ones still queue behind each other. So a probe
//! under a flood deducts the part of its latency for which the other members kept the cluster busy.

use super::window::Sample;

/// No target is lower. Below it, batches become so small that they cost throughput.
pub(super) const TARGET_US_MIN: u64 = 10_000;
/// With group commit, a write waits for the sync in progress and then for its own. The target allows for both, and for
/// the work on a large batch.
const TARGET_PERCENT_OF_BASE: u64 = 350;
/// The target stays this far above the latency of a probe, or the window could not find more capacity.
const TARGET_PERCENT_OF_PROBE_MIN: u64 = 110;
/// A latency or a rate must last this long to count. A short stall of the disk or the CPU then changes nothing.
pub(super) const LASTING_US: u64 = 1 << 18;
/// The time between two regular probes, in targets. It is rounded up to a power of two, so that the probes of members
/// with different targets coincide.
const PROBE_PERIOD_TARGETS: u64 = 128;
/// A reply that takes more than this many targets is an outlier.
const OUTLIER_TARGETS: u64 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Light,
    Loaded,
    Draining,
    /// With the latency that ended the previous round.
    Measuring(u64),
}

/// The load of the cluster during one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// Too low to cause a queue.
    Light,
    /// This member has at least its share, so its probe drains the queue.
    Own,
    /// The other members have most of it.
    Others,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Base {
    latency_us: u64,
    /// The lowest latency from the last measurement on. The next measurement makes it the base.
    lowest_us: Option<u64>,
    measured_us: u64,
    /// When a probe under a flood last found a much higher latency.
    suspected_us: u64,
    /// When a round last fitted the base.
    confirmed_us: u64,
    /// No round has fitted it for so long that it may have risen.
    pub(super) is_in_doubt: bool,
    phase: Phase,
    /// The lowest latency since the last probe began.
    probed_us: u64,
    /// Until when this probe looks for a lower latency. None under a steady load.
    probe_ends_us: Option<u64>,
}

impl Base {
    pub(super) fn target_us(&self) -> u64 {
        TARGET_US_MIN.max(self.latency_us.saturating_mul(TARGET_PERCENT_OF_BASE) / 100)
    }

    pub(super) fn outlier_us(&self) -> u64 {
        self.target_us().saturating_mul(OUTLIER_TARGETS)
    }

    pub(super) fn is_probing(&self) -> bool {
        matches!(self.phase, Phase::Draining | Phase::Measuring(_))
    }

    /// Notes whether the latency of a round fits the base.
    pub(super) fn review(&mut self, now_us: u64, fits: bool) {
        if fits {
            self.confirmed_us = now_us;
        }
        self.is_in_doubt = now_us >= self.confirmed_us + LASTING_US;
    }

    /// Starts a probe if one became due while this write was in flight. A steady load gets the shortest probe.
    pub(super) fn starts_probe(&mut self, sample: Sample, is_steady: bool) -> bool {
        // A probe takes two latencies. Probes that find nothing must leave at least as much time between them.
        let pause_us = sample.now_us.saturating_sub(self.measured_us);
        if self.phase != Phase::Loaded || pause_us / 2 < sample.latency_us {
            return false;
        }
        let regular_us = PROBE_PERIOD_TARGETS * self.target_us();
        let age_us = sample.now_us.saturating_sub(self.suspected_us);
        let period_us = match (self.is_in_doubt, is_steady) {
            (true, _) => LASTING_US,
            (false, true) => regular_us,
            // The periods start short, and double.
            (false, false) => age_us.max(2 * LASTING_US).min(regular_us),
        }
        .next_power_of_two();
        let late_us = sample.now_us % period_us;
        if late_us < sample.latency_us {
            (self.phase, self.probed_us) = (Phase::Draining, u64::MAX);
            self.probe_ends_us = (!is_steady).then(|| sample.now_us - late_us + LASTING_US / 2);
        }
        self.is_probing()
    }

    /// Takes the latency of any write.
    pub(super) fn observe(&mut self, latency_us: u64) {
        self.latency_us = self.latency_us.min(latency_us);
        self.lowest_us = Some(self.lowest_us.map_or(latency_us, |it| it.min(latency_us)));
        self.probed_us = self.probed_us.min(latency_us);
    }

    /// Takes the last sample of a round, and the part of the cluster's capacity that the other members used in it.
    /// True if it has measured the base.
    pub(super) fn end_round(&mut self, last: Sample, load: Load, others_percent: u64) -> bool {
        let queued_percent = match self.is_probing() && self.is_flood() && load != Load::Others {
            true => {
                others_percent.min(100 - 100 * TARGET_PERCENT_OF_PROBE_MIN / TARGET_PERCENT_OF_BASE)
            }
            false => 0,
        };
        self.observe(last.latency_us - last.latency_us / 100 * queued_percent);
        let next = match self.phase {
            Phase::Draining => Phase::Measuring(last.latency_us),
            Phase::Measuring(before_us) if self.continues_probe(before_us, last) => {
                Phase::Measuring(last.latency_us)
            }
            Phase::Light | Phase::Loaded if load == Load::Light => Phase::Light,
            _ => Phase::Loaded,
        };
        let measured = match (std::mem::replace(&mut self.phase, next), next) {
            (Phase::Measuring(_), Phase::Loaded) => self.probed(load, last.now_us),
            (Phase::Light, Phase::Light) if last.now_us >= self.measured_us + LASTING_US => {
                self.lowest_us
            }
            _ => return false,
        };
        (self.measured_us, self.lowest_us) = (last.now_us, Some(last.latency_us));
        self.latency_us = measured.unwrap_or(self.latency_us);
        measured.is_some()
    }

    /// After its least time, each further round must be shorter by a quarter. So a probe ends.
    fn continues_probe(&self, before_us: u64, last: Sample) -> bool {
        let base_matters = self.probed_us > TARGET_US_MIN * 100 / TARGET_PERCENT_OF_BASE;
        let is_falling = last.latency_us < before_us / 4 * 3 && base_matters;
        is_falling || self.is_much_higher() && Some(last.now_us) < self.probe_ends_us
    }

    /// Whether the last probe began under a load that was not steady.
    fn is_flood(&self) -> bool {
        self.probe_ends_us.is_some()
    }

    fn is_much_higher(&self) -> bool {
        self.probed_us > self.target_us() / 2
    }

    /// The base after a probe has ended.
    fn probed(&mut self, load: Load, now_us: u64) -> Option<u64> {
        let (latency_us, is_flood) = (self.probed_us, self.is_flood());
        let is_certain = self.is_in_doubt || !is_flood || latency_us > 2 * self.target_us();
        if is_flood && self.is_much_higher() && load != Load::Others {
            self.suspected_us = now_us;
        }
        match load {
            // A base that included the others' queue would raise the targets of all without end. But no member with
            // a similar target tolerates such a latency. The others know a higher base, or run etcd.
            Load::Others => {
                (self.is_in_doubt && latency_us > self.outlier_us()).then_some(latency_us / 2)
            }
            _ if self.is_much_higher() && is_certain => Some(latency_us),
            // Any other rise may be noise, so it needs two probes.
            _ => self.lowest_us,
        }
    }
}
