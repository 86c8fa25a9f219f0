//! Measures the round trip to each peer, by the timestamps in reports.
//!
//! Reports share a stream with Raft's messages, so a sample includes the retransmission of lost packets. It also
//! includes the time for which a busy member does not read. Load follows the leader, so it must not look like distance:
//! a sample raises a round trip only as far as the load at both ends cannot explain it.
//!
//! Packet loss delays only some samples, and stalls each link at other times. A mean of a few seconds hides that. So a
//! link also has a *tail*: its second highest recent spike. It counts while spikes on any links are frequent.
//! A link is *lossy* while its own spikes are frequent, and as long as a retransmission.

use super::{Facts, ROUND_MS, SAMPLE_MS, TRIP_FACTOR, TRIP_MARGIN_MS};
use rusd_messages::MemberId;
use std::collections::{BTreeMap, VecDeque};

/// A round trip is the mean of so many rounds, without the worst.
const ROUNDS: usize = 4;
/// Spikes are remembered for so many rounds.
const TAIL_ROUNDS: usize = 12;
/// They are frequent if so many of these rounds have one.
const SPIKED_ROUNDS: usize = 5;
/// A link is lossy if so many of these rounds have a retransmission. One short pause of a process spoils fewer.
const LOSSY_ROUNDS: u32 = 3;
/// TCP retransmits after 200 ms at the earliest. The discount for load takes a part of that.
const RETRANSMISSION_MS: u64 = 150;
/// A member with writes ticks at least so often. It may skip a report that follows another closely.
const WRITING_GAP_MS: u64 = 400;
/// The usual round trip is the shortest in the current and the previous period of this length.
const PERIOD_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
struct Trip {
    /// When the last sampled report arrived.
    sampled_ms: u64,
    /// When the next one is due.
    due_ms: Option<u64>,
    /// The number and the sum of this round's samples.
    samples: (u64, u64),
    /// The slowest of them.
    peak_ms: u64,
    rounds: VecDeque<u64>,
    /// The slowest sample of each round, less what load explains. The newest is first.
    peaks_ms: [u64; TAIL_ROUNDS],
    /// A bit for each of those rounds that had a retransmission. It outlasts the connection, which losses can break.
    retransmissions: u16,
    recent_ms: Option<u64>,
    shortest_ms: [Option<u64>; 2],
}

#[derive(Debug, Default)]
pub(super) struct Trips {
    peers: BTreeMap<MemberId, Trip>,
    /// When the reports were last read.
    read_ms: u64,
    /// When this round began, and [`Facts::busy_ms`] then.
    round: (u64, u64),
    /// How much of a round trip this member's load may explain.
    pub(super) queueing_ms: u64,
}

impl Trip {
    /// The reports behind a stall arrive together, and only the newest is kept. So their lateness counts too.
    fn overdue_ms(&self, now_ms: u64) -> u64 {
        self.due_ms.map_or(0, |it| now_ms.saturating_sub(it))
    }

    fn usual_ms(&self) -> Option<u64> {
        self.shortest_ms.into_iter().flatten().min()
    }

    fn is_spike(&self, peak_ms: u64) -> bool {
        (self.usual_ms()).is_some_and(|it| peak_ms >= (TRIP_FACTOR * it).max(it + TRIP_MARGIN_MS))
    }

    fn end_round(&mut self, now_ms: u64, queueing_ms: u64) {
        let (count, sum_ms) = std::mem::take(&mut self.samples);
        let overdue_ms = Some(self.overdue_ms(now_ms)).filter(|it| *it > 0);
        let Some(mean_ms) = sum_ms.checked_div(count).or(overdue_ms) else {
            return;
        };
        let peak_ms = std::mem::take(&mut self.peak_ms).max(overdue_ms.unwrap_or(0));
        self.peaks_ms.rotate_right(1);
        self.peaks_ms[0] = peak_ms.saturating_sub(queueing_ms);
        let is_retransmitted = self.is_spike(self.peaks_ms[0])
            && self.usual_ms() <= self.peaks_ms[0].checked_sub(RETRANSMISSION_MS);
        self.retransmissions =
            (self.retransmissions << 1 | u16::from(is_retransmitted)) % (1 << TAIL_ROUNDS);
        let before_ms = self.recent_ms.unwrap_or(mean_ms);
        self.rounds.truncate(ROUNDS - 1);
        self.rounds
            .push_front(before_ms.clamp(mean_ms.saturating_sub(queueing_ms), mean_ms));
        let worst_ms = self.rounds.iter().max().unwrap_or(&0);
        let others_ms = self.rounds.iter().sum::<u64>() - worst_ms;
        self.recent_ms = others_ms.checked_div(self.rounds.len() as u64 - 1);
        self.shortest_ms[0] = self.recent_ms.into_iter().chain(self.shortest_ms[0]).min();
    }
}

impl Trips {
    /// Takes a sample from each new report of a voter.
    pub(super) fn update(&mut self, own: MemberId, now_ms: u64, facts: &Facts) {
        // Reports that arrived since then may have been overwritten. So a silence is known only up to that time.
        let read_ms = std::mem::replace(&mut self.read_ms, now_ms);
        // A stopped peer and a partition say nothing about the round trips afterwards.
        for (id, trip) in &mut self.peers {
            if facts.reports.is_empty() || !facts.reporting.contains(id) {
                *trip = Trip {
                    shortest_ms: trip.shortest_ms,
                    retransmissions: trip.retransmissions,
                    ..Trip::default()
                };
            }
        }
        let reports = facts
            .reports
            .iter()
            .filter(|it| facts.voters.contains(it.0));
        for (id, (arrived_ms, report)) in reports.filter(|it| it.1.1.sent_ms.is_some()) {
            let trip = self.peers.entry(*id).or_default();
            if std::mem::replace(&mut trip.sampled_ms, *arrived_ms) == *arrived_ms {
                continue;
            }
            // A later time is from the clock of an earlier process. Two clocks may round by a millisecond each.
            if let Some(echo_ms) = report
                .echoes_ms
                .get(&own.0)
                .filter(|it| **it <= arrived_ms + 2)
            {
                let sample_ms = arrived_ms
                    .saturating_sub(*echo_ms)
                    .max(trip.overdue_ms(read_ms));
                trip.samples = (trip.samples.0 + 1, trip.samples.1 + sample_ms);
                trip.peak_ms = trip.peak_ms.max(sample_ms);
            }
            let gap_ms = report.sync_ms.map_or(ROUND_MS, |_| WRITING_GAP_MS);
            trip.due_ms = Some(arrived_ms + gap_ms + SAMPLE_MS);
        }
    }

    /// `pause_ms` is the longest time for which this member has recently waited to run.
    pub(super) fn end_round(&mut self, now_ms: u64, pause_ms: u64, facts: &Facts) {
        let (began_ms, was_busy_ms) = std::mem::replace(&mut self.round, (now_ms, facts.busy_ms));
        let busy_ms = facts.busy_ms.saturating_sub(was_busy_ms);
        let per_mille = (busy_ms * 1_000 / (now_ms - began_ms).max(1)).min(999);
        // A round trip passes each member twice.
        // The wait in a queue grows without bound as its server nears saturation.
        self.queueing_ms = 2 * pause_ms + per_mille * per_mille / (2 * (1_000 - per_mille));
        self.peers.retain(|id, _| facts.voters.contains(id));
        for (id, trip) in &mut self.peers {
            if now_ms / PERIOD_MS > began_ms / PERIOD_MS {
                trip.shortest_ms = [None, trip.shortest_ms[0]];
            }
            let theirs_ms = facts.report(*id).map_or(0, |it| it.queueing_ms);
            trip.end_round(now_ms, self.queueing_ms.saturating_add(theirs_ms));
        }
    }

    /// 0 for ordinary jitter, and for one short stall.
    fn tail_ms(&self, trip: &Trip) -> u64 {
        let has_spike = |at: &usize| self.peers.values().any(|it| it.is_spike(it.peaks_ms[*at]));
        let mut peaks_ms = trip.peaks_ms;
        peaks_ms.sort_unstable();
        let second_ms = peaks_ms[TAIL_ROUNDS - 2];
        // A newer rise may have hit the other members too, and their means do not show it yet.
        let has_lasted = trip.peaks_ms[ROUNDS..].iter().any(|it| trip.is_spike(*it));
        match has_lasted
            && trip.is_spike(second_ms)
            && (0..TAIL_ROUNDS).filter(has_spike).count() >= SPIKED_ROUNDS
        {
            true => second_ms,
            false => 0,
        }
    }

    pub(super) fn is_lossy(&self, peer: MemberId) -> bool {
        (self.peers.get(&peer)).is_some_and(|it| it.retransmissions.count_ones() >= LOSSY_ROUNDS)
    }

    pub(super) fn recent(&self) -> BTreeMap<u64, u64> {
        let peers = self.peers.iter();
        peers
            .filter_map(|(id, it)| Some((id.0, it.recent_ms?.max(self.tail_ms(it)))))
            .collect()
    }

    /// The tail and the usual round trip of the link that has risen least. One bad peer does not raise it.
    /// Packets are lost at random, so a member that `is_sick` is also judged by its worst round.
    pub(super) fn least_risen(&self, is_sick: bool) -> Option<(u64, u64)> {
        let measured = self.peers.values().filter_map(|it| {
            let worst_ms = it.rounds.iter().copied().max().filter(|_| is_sick);
            (it.recent_ms.map(|_| self.tail_ms(it)).max(worst_ms)).zip(it.usual_ms())
        });
        measured.min_by_key(|(recent_ms, usual_ms)| recent_ms.saturating_sub(*usual_ms))
    }
}
