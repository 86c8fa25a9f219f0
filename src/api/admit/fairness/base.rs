//! The *base latency*, which a write has without a queue, and the target that follows from it.
//!
//! Any faster write lowers the base. Only a measurement without a queue raises it. A light load allows that at any
//! time. Under a heavier load the member *probes*: it closes its window until the latency stops falling. That takes
//! two rounds if there is no queue. Probes start at multiples of a period in wall-clock time, so members probe
//! together.

use super::window::Sample;

/// No target is lower. Below it, batches become so small that they cost throughput.
pub(super) const TARGET_US_MIN: u64 = 10_000;
/// With group commit, a write waits for the sync in progress and then for its own. The target allows for both, and for
/// the work on a large batch.
const TARGET_PERCENT_OF_BASE: u64 = 350;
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
    lowest_us: u64,
    measured_us: u64,
    /// When a round last fitted the base.
    confirmed_us: u64,
    /// No round has fitted it for so long that it may have risen.
    pub(super) is_in_doubt: bool,
    phase: Phase,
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

    /// Starts a probe if one became due while this write was in flight.
    pub(super) fn starts_probe(&mut self, sample: Sample) -> bool {
        // A probe takes two latencies. Probes that find nothing must leave at least as much time between them.
        let pause_us = sample.now_us.saturating_sub(self.measured_us);
        if self.phase != Phase::Loaded || pause_us / 2 < sample.latency_us {
            return false;
        }
        let period_us = match self.is_in_doubt {
            true => LASTING_US,
            false => (PROBE_PERIOD_TARGETS * self.target_us()).next_power_of_two(),
        };
        if sample.now_us % period_us < sample.latency_us {
            self.phase = Phase::Draining;
        }
        self.is_probing()
    }

    /// Takes the last sample of a round. True if it has measured the base.
    pub(super) fn end_round(&mut self, last: Sample, load: Load) -> bool {
        self.latency_us = self.latency_us.min(last.latency_us);
        self.lowest_us = self.lowest_us.min(last.latency_us);
        let base_matters = last.latency_us > TARGET_US_MIN * 100 / TARGET_PERCENT_OF_BASE;
        let next = match (self.phase, load) {
            (Phase::Draining, _) => Phase::Measuring(last.latency_us),
            // Each further round is shorter by a quarter, so the probe ends.
            (Phase::Measuring(before_us), _)
                if last.latency_us < before_us / 4 * 3 && base_matters =>
            {
                Phase::Measuring(last.latency_us)
            }
            (Phase::Light | Phase::Loaded, Load::Light) => Phase::Light,
            _ => Phase::Loaded,
        };
        let measured = match (std::mem::replace(&mut self.phase, next), next) {
            (Phase::Measuring(before_us), Phase::Loaded) => {
                self.probed(before_us.min(last.latency_us), load)
            }
            (Phase::Light, Phase::Light) if last.now_us >= self.measured_us + LASTING_US => {
                Some(self.lowest_us)
            }
            _ => return false,
        };
        (self.measured_us, self.lowest_us) = (last.now_us, last.latency_us);
        self.latency_us = measured.unwrap_or(self.latency_us);
        measured.is_some()
    }

    /// The base after a probe has found this latency.
    fn probed(&self, latency_us: u64, load: Load) -> Option<u64> {
        match load {
            // A base that included the others' queue would raise the targets of all without end. But no member with
            // a similar target tolerates such a latency. The others know a higher base, or run etcd.
            Load::Others => {
                (self.is_in_doubt && latency_us > self.outlier_us()).then_some(latency_us / 2)
            }
            _ if latency_us > self.target_us() / 2 => Some(latency_us),
            // A small rise may be noise, so it needs two probes.
            _ => Some(self.lowest_us),
        }
    }
}
