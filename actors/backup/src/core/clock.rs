//! Decides what time it is. The wall clock is one vote. The others are the monotonic clock, the store and the peers.
//!
//! Every clock is held as its offset from the monotonic clock.

/// The wall clock has stepped if it moves by more than this against the monotonic clock.
const STEP_MS_MIN: u64 = 1_000;
/// Two clocks agree if they differ by at most this. S3 tells its time in whole seconds.
const SKEW_MS_MAX: u64 = 3_000;
/// How long a reading of the store's clock counts. It must outlast the pause between two surveys.
const STORE_READING_MS: u64 = 6 * 3_600_000;
/// How long a reading of a peer's clock counts. Peers are probed every four seconds.
const PEER_READING_MS: u64 = 15_000;

/// Another clock, at a moment of the member's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    pub(crate) taken_ms: u64,
    time_ms: u64,
}

impl Reading {
    /// At `taken_ms` of the monotonic clock, the other showed `time_ms` since 1970.
    pub fn new(taken_ms: u64, time_ms: u64) -> Self {
        Self { taken_ms, time_ms }
    }

    pub(crate) fn offset_ms(self) -> i64 {
        let signed = |ms: u64| ms.min(1 << 62).cast_signed();
        signed(self.time_ms) - signed(self.taken_ms)
    }
}

/// The result of the vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Belief {
    /// If the time is uncertain, this is the earliest of the clocks.
    pub offset_ms: i64,
    pub is_certain: bool,
}

impl Belief {
    pub fn time_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_add_signed(self.offset_ms)
    }
}

/// What a sample has revealed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct News {
    /// The wall clock has stepped, so the other clocks must be read again.
    pub has_stepped: bool,
    /// The other clocks dispute a time that had not stepped. It may have been wrong for long.
    pub is_disputed: bool,
}

pub(super) struct Clock {
    /// For this long after a step, the wall clock cannot win.
    settle_ms: u64,
    wall: Option<i64>,
    /// The last offset that won.
    steady: Option<i64>,
    stepped_ms: Option<u64>,
    /// The last leap forward that was accepted: when, and the offset before it.
    leap: Option<(u64, i64)>,
    pub store: Option<Reading>,
    pub peers: Vec<Reading>,
    pub belief: Belief,
}

fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= SKEW_MS_MAX
}

/// Whether a candidate has more votes than each clock that disagrees with it.
fn wins(candidate: i64, voters: &[i64]) -> bool {
    let votes = |of: i64| voters.iter().filter(|it| agree(**it, of)).count();
    (voters.iter()).all(|&rival| agree(rival, candidate) || votes(rival) < votes(candidate))
}

impl Clock {
    pub fn new(settle_ms: u64) -> Self {
        Self {
            settle_ms,
            wall: None,
            steady: None,
            stepped_ms: None,
            leap: None,
            store: None,
            peers: Vec::new(),
            belief: Belief {
                offset_ms: 0,
                is_certain: true,
            },
        }
    }

    /// Readings from before a step prove nothing: a suspended machine stops its monotonic clock too.
    fn witnesses(&self, now_ms: u64) -> Vec<i64> {
        let peers = self.peers.iter().map(|it| (*it, PEER_READING_MS));
        let readings = peers.chain(self.store.map(|it| (it, STORE_READING_MS)));
        let counts = |(it, lasts_ms): &(Reading, u64)| {
            Some(it.taken_ms) >= self.stepped_ms && now_ms <= it.taken_ms + lasts_ms
        };
        let offset = |(it, _): (Reading, u64)| it.offset_ms();
        readings.filter(counts).map(offset).collect()
    }

    /// Takes a sample of the wall clock, and votes.
    pub fn tick(&mut self, now_ms: u64, wall_ms: u64) -> News {
        let wall = Reading::new(now_ms, wall_ms).offset_ms();
        let differs = |other: &i64| other.abs_diff(wall) > STEP_MS_MIN;
        let has_stepped = self.wall.replace(wall).is_some_and(|it| differs(&it));
        if has_stepped {
            self.stepped_ms = Some(now_ms);
        }
        let witnesses = self.witnesses(now_ms);
        let departed = self.steady.filter(differs);
        let is_settling = departed.is_some() && self.has_stepped_recently(now_ms);
        let steady = departed.filter(|it| is_settling || witnesses.iter().any(|w| agree(*w, *it)));
        let voters = Vec::from_iter([wall].into_iter().chain(steady).chain(witnesses));
        let winner = match is_settling {
            true => steady.filter(|it| wins(*it, &voters)),
            false => voters.iter().copied().find(|it| wins(*it, &voters)),
        };
        let is_disputed = departed.is_none() && self.steady.is_some() && winner != Some(wall);
        if let Some((before, after)) = self.steady.zip(winner)
            && after > before
            && !agree(before, after)
        {
            self.note_leap(now_ms, before);
        }
        if !is_settling {
            self.steady = winner;
        }
        self.belief = Belief {
            offset_ms: winner.unwrap_or_else(|| voters.iter().copied().fold(wall, i64::min)),
            is_certain: winner.is_some(),
        };
        News {
            has_stepped,
            is_disputed,
        }
    }

    fn note_leap(&mut self, now_ms: u64, before: i64) {
        let earlier = self.leap.map_or(before, |(_, it)| it);
        self.leap = Some((now_ms, before.min(earlier)));
    }

    /// At its start the member finds an archive that ends at `end_ms`. A long pause may be a leap of the clock.
    pub fn resume(&mut self, now_ms: u64, end_ms: u64) {
        if self.belief.time_ms(now_ms) > end_ms + 2 * self.settle_ms + SKEW_MS_MAX {
            self.note_leap(now_ms, Reading::new(now_ms, end_ms).offset_ms());
        }
    }

    pub(crate) fn has_stepped_recently(&self, now_ms: u64) -> bool {
        (self.stepped_ms).is_some_and(|at| now_ms < at + self.settle_ms)
    }

    /// Whether the wall clock has lost the vote, or there is no winner.
    pub fn is_wrong(&self) -> bool {
        let is_outvoted = self
            .wall
            .is_some_and(|it| !agree(it, self.belief.offset_ms));
        is_outvoted || !self.belief.is_certain
    }

    /// The time by which points expire. A leap forward counts only after a whole retention period.
    pub fn expiry_ms(&self, now_ms: u64, retention_ms: u64) -> u64 {
        let leap = self.leap.filter(|(at, _)| now_ms - at < retention_ms);
        let before = leap.map_or(i64::MAX, |(_, before)| before);
        now_ms.saturating_add_signed(before.min(self.belief.offset_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 1_800_000_000_000;
    const DAY: u64 = 86_400_000;

    /// The time that is believed, less the true one, if it is certain.
    fn error(clock: &mut Clock, now_ms: u64, wall: u64, store: Option<u64>) -> Option<i64> {
        clock.tick(now_ms, wall + now_ms);
        clock.store = store.map(|it| Reading::new(now_ms, it + now_ms));
        clock.tick(now_ms, wall + now_ms);
        let Belief {
            offset_ms,
            is_certain,
        } = clock.belief;
        is_certain.then_some(offset_ms - NOON.cast_signed())
    }

    #[test]
    fn a_step_of_this_member_alone_is_ignored() {
        let clock = &mut Clock::new(60_000);
        for (now_ms, wall) in [
            (0, NOON),
            (1, NOON + DAY),
            (90_000, NOON + DAY),
            (90_001, 0),
        ] {
            assert_eq!(error(clock, now_ms, wall, Some(NOON)), Some(0));
        }
    }

    #[test]
    fn a_step_of_all_clocks_is_uncertain_until_it_has_settled_and_expires_nothing() {
        let (clock, later) = (&mut Clock::new(60_000), NOON + DAY);
        assert_eq!(error(clock, 0, NOON, Some(NOON)), Some(0));
        assert_eq!(error(clock, 1, later, Some(later)), None);
        assert_eq!(clock.belief.time_ms(1), NOON + 1);
        assert_eq!(error(clock, 2_000, NOON, Some(NOON)), Some(0));
        assert_eq!(error(clock, 3_000, later, Some(later)), None);
        assert_eq!(
            error(clock, 63_000, later, Some(later)),
            Some(DAY.cast_signed())
        );
        assert_eq!(clock.expiry_ms(64_000, 5_000), NOON + 64_000);
        assert_eq!(clock.expiry_ms(68_000, 5_000), later + 68_000);
    }

    #[test]
    fn a_clock_that_is_wrong_from_the_start_is_doubted_or_outvoted() {
        let clock = &mut Clock::new(60_000);
        clock.tick(0, NOON + DAY);
        clock.store = Some(Reading::new(0, NOON));
        assert!(clock.tick(0, NOON + DAY).is_disputed && !clock.belief.is_certain);
        clock.peers = vec![Reading::new(0, NOON)];
        assert_eq!(error(clock, 1, NOON + DAY, Some(NOON)), Some(0));
        assert!(clock.is_wrong());
    }
}
