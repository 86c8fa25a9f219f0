//! Whether a measurement has been much worse than a peer's for long enough.

/// The score at which a member is sick. A bad round adds one, and a good round subtracts two.
const ONSET: u32 = 5;
/// So many good rounds in a row end the sickness.
const RECOVERY: u32 = 10;
/// So many rounds without a comparison erase the evidence.
const EXPIRY: u32 = 300;

#[derive(Debug, Default)]
pub(super) struct Symptom {
    factor: u64,
    margin: u64,
    onset: u32,
    /// The values of the last two rounds, the newest first.
    values: [Option<u64>; 2],
    /// The last value, if no peer had one. A peer's value for the same write may arrive a round later.
    uncompared: Option<u64>,
    compared: (u64, u64),
    rounds_uncompared: u32,
    /// The evidence for a change of `holds`.
    score: u32,
    holds: bool,
}

impl Symptom {
    /// A much worse value is `factor` times the best, and `margin` more. Half of such a value keeps a member sick.
    pub(super) fn new(factor: u64, margin: u64) -> Self {
        Self {
            factor,
            margin,
            onset: ONSET,
            ..Self::default()
        }
    }

    /// For a value that already covers several rounds.
    pub(super) fn at_once(self) -> Self {
        Self { onset: 1, ..self }
    }

    pub(super) fn holds(&self) -> bool {
        self.holds
    }

    /// The value to report. It is the worse of two rounds, so one lucky round makes no peer look sick.
    pub(super) fn recent(&self) -> Option<u64> {
        self.values[0].max(self.values[1])
    }

    /// This member's value and the best peer's, at the last comparison.
    pub(super) fn compared(&self) -> (u64, u64) {
        self.compared
    }

    fn exceeds(&self, value: u64, other: u64) -> bool {
        value / self.factor >= other && value.saturating_sub(other) >= self.margin
    }

    /// Whether this member is known to be much worse than a peer now.
    pub(super) fn is_worse_than(&self, peer: Option<u64>) -> bool {
        self.recent()
            .zip(peer)
            .is_some_and(|(own, peer)| self.exceeds(own, peer))
    }

    /// Whether this member is known to be much better than a peer now.
    pub(super) fn is_better_than(&self, peer: Option<u64>) -> bool {
        self.recent()
            .zip(peer)
            .is_some_and(|(own, peer)| self.exceeds(peer, own))
    }

    /// Takes this member's value of the round, and the best value that a peer reports.
    pub(super) fn end_round(&mut self, value: Option<u64>, best: Option<u64>) {
        self.values = [value, self.values[0]];
        let Some((own, best)) = value.or(self.uncompared.take()).zip(best) else {
            self.uncompared = value;
            self.rounds_uncompared = self.rounds_uncompared.saturating_add(1);
            // A recovery that has begun needs no further writes.
            let recovers = self.holds && self.score > 0 && self.rounds_uncompared >= RECOVERY;
            if recovers || self.rounds_uncompared >= EXPIRY {
                (self.score, self.holds) = (0, false);
            }
            return;
        };
        (self.compared, self.rounds_uncompared) = ((own, best), 0);
        self.score = match self.holds {
            false if self.exceeds(own, best) => self.score + 1,
            false => self.score.saturating_sub(2),
            true if self.exceeds(own.saturating_mul(2), best) => 0,
            true => self.score + 1,
        };
        if self.score >= if self.holds { RECOVERY } else { self.onset } {
            (self.score, self.holds) = (0, !self.holds);
        }
    }
}
