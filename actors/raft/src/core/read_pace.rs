//! When a read round may start while earlier ones are in flight.
//!
//! An overlap saves a read up to one round trip, and costs the messages of one more round. So the rounds in each
//! round trip follow the distance, which is the shortest recent round trip. A queue does not lengthen that, so members
//! on one network keep to one round, also under a flood.
//!
//! The rounds are spread over the round trip by a token bucket. It needs no timer: a read that finds it empty starts
//! with the next read or the next response.

use crate::limits::{READ_ROUND_SPACING_US, READ_ROUNDS_PER_TRIP_MAX};

/// How long the shortest round trip counts as the distance.
const DISTANCE_LASTS_US: u64 = 10_000_000;

/// See the module.
#[derive(Default)]
pub(super) struct ReadPace {
    pub(super) now_us: u64,
    /// The attempt whose round trip is being measured, and when it was sent.
    timed: Option<(u64, u64)>,
    round_trip_us: u64,
    distance_us: u64,
    distance_expires_us: u64,
    /// When the bucket has a token again.
    next_us: u64,
}

impl ReadPace {
    /// The bucket's size, and the tokens that it gets in a round trip.
    fn rounds_per_trip(&self) -> u64 {
        (self.distance_us / READ_ROUND_SPACING_US).clamp(1, READ_ROUNDS_PER_TRIP_MAX)
    }

    /// How many rounds may be in flight. A lower bound would refill the bucket after a burst, and so repeat the burst.
    pub(super) fn rounds_max(&self) -> u64 {
        2 * self.rounds_per_trip() - 1
    }

    /// Call it for a new leader.
    pub(super) fn forget_distance(&mut self) {
        *self = Self {
            now_us: self.now_us,
            ..Self::default()
        };
    }

    pub(super) fn allows(&self, in_flight: u64) -> bool {
        in_flight < self.rounds_max() && self.next_us <= self.now_us
    }

    pub(super) fn sent(&mut self, attempt: u64) {
        self.timed.get_or_insert((attempt, self.now_us));
        let spacing_us = self.round_trip_us / self.rounds_per_trip();
        let full_us = self.now_us.saturating_sub(self.round_trip_us - spacing_us);
        self.next_us = self.next_us.clamp(full_us, self.now_us) + spacing_us;
    }

    pub(super) fn confirmed(&mut self, attempt: u64) {
        // A response to a later attempt means that the timed one was lost.
        if let Some((timed, sent_us)) = self.timed.take_if(|it| it.0 <= attempt)
            && timed == attempt
        {
            self.round_trip_us = self.now_us.saturating_sub(sent_us);
            if self.round_trip_us <= self.distance_us || self.distance_expires_us <= self.now_us {
                self.distance_us = self.round_trip_us;
                self.distance_expires_us = self.now_us + DISTANCE_LASTS_US;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    /// A read arrives every 10 µs for a second. Returns the times at which rounds start.
    fn starts(pace: &mut ReadPace, round_trip_us: u64) -> Vec<u64> {
        let (mut in_flight, mut starts) = (VecDeque::new(), Vec::new());
        let end_us = pace.now_us + 1_000_000;
        while pace.now_us < end_us || !in_flight.is_empty() {
            pace.now_us += 10;
            let now_us = pace.now_us;
            // The time of sending is the attempt's number.
            if let Some(attempt) = in_flight.pop_front_if(|it| *it + round_trip_us <= now_us) {
                pace.confirmed(attempt);
            }
            if now_us < end_us && (in_flight.is_empty() || pace.allows(in_flight.len() as u64)) {
                pace.sent(now_us);
                in_flight.push_back(now_us);
                starts.push(now_us);
            }
        }
        starts
    }

    fn longest_gap_us(pace: &mut ReadPace, round_trip_us: u64) -> Option<u64> {
        let starts = starts(pace, round_trip_us);
        let settled = &starts[starts.len() / 2..];
        settled.windows(2).map(|it| it[1] - it[0]).max()
    }

    #[test]
    fn rounds_are_spread_over_a_long_round_trip() {
        for (round_trip_us, gap_us) in [(200, 200), (900, 900), (2_000, 500), (32_000, 4_000)] {
            let found = longest_gap_us(&mut ReadPace::default(), round_trip_us);
            assert_eq!(found, Some(gap_us), "{round_trip_us}");
        }
    }

    #[test]
    fn a_queue_is_no_distance_until_it_has_lasted() {
        let mut pace = ReadPace::default();
        starts(&mut pace, 200);
        assert_eq!(longest_gap_us(&mut pace, 8_000), Some(8_000));
        pace.now_us += DISTANCE_LASTS_US;
        assert_eq!(longest_gap_us(&mut pace, 8_000), Some(1_000));
        assert_eq!(longest_gap_us(&mut pace, 200), Some(200));
    }
}
