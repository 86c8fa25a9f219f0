//! Measures how long the process waits to run, by the lateness of the actor's ticks.
//!
//! The actor's thread has little work, so load on the leader does not look like starvation. An idle member samples
//! only the tick that ends a round. A late tick starts dense sampling. So does a peer's high delay, so that both sides
//! of a comparison are measured alike.

use super::{DELAY_MARGIN_MS, Facts, ROUND_MS};

/// The time between dense samples. The actor may postpone a tick until the last one is so old.
const PERIOD_MS: u64 = 50;
/// Less lateness is normal for a timer.
const LATE_MS: u64 = 15;
/// How long sampling stays dense.
const DENSE_MS: u64 = 2 * ROUND_MS;
/// Further samples within a round while there are writes. They fall into different phases of a CPU quota's period.
const OFFSETS_MS: [u64; 2] = [370, 740];

#[derive(Debug, Default)]
pub(super) struct Delay {
    /// None without a peer to compare with.
    due_ms: Option<u64>,
    dense_until_ms: u64,
    round_since_ms: u64,
    late_ms: u64,
    /// The longest lateness in this round and in the two before.
    longest_ms: [u64; 3],
}

impl Delay {
    pub(super) fn due_ms(&self) -> Option<u64> {
        self.due_ms
    }

    pub(super) fn ticked(&mut self, now_ms: u64) {
        let late_ms = self.due_ms.map_or(0, |it| now_ms.saturating_sub(it));
        if late_ms >= LATE_MS {
            self.late_ms += late_ms;
            self.longest_ms[0] = self.longest_ms[0].max(late_ms);
            self.dense_until_ms = now_ms + DENSE_MS;
        }
    }

    /// The longest recent wait.
    pub(super) fn pause_ms(&self) -> u64 {
        self.longest_ms.into_iter().max().unwrap_or(0)
    }

    /// Returns the milliseconds of delay per second.
    pub(super) fn end_round(&mut self, now_ms: u64) -> u64 {
        self.longest_ms = [0, self.longest_ms[0], self.longest_ms[1]];
        let length_ms = now_ms - std::mem::replace(&mut self.round_since_ms, now_ms);
        std::mem::take(&mut self.late_ms) * 1_000 / length_ms.max(1)
    }

    /// Sets the time of the next sample.
    pub(super) fn schedule(&mut self, now_ms: u64, facts: &Facts, has_writes: bool) {
        let mut delays = facts.reports.values().map(|it| it.1.delay_ms);
        let is_dense = now_ms < self.dense_until_ms || delays.any(|it| it >= Some(DELAY_MARGIN_MS));
        let phase_ms = now_ms % ROUND_MS;
        let offset_ms = OFFSETS_MS
            .into_iter()
            .find(|it| has_writes && *it > phase_ms);
        let wait_ms = match is_dense {
            true => PERIOD_MS,
            false => (offset_ms.unwrap_or(ROUND_MS) - phase_ms).max(PERIOD_MS),
        };
        self.due_ms = (!facts.reporting.is_empty()).then_some(now_ms + wait_ms);
    }
}
