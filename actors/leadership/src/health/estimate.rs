//! How long a commit would take with a given leader.

use super::Health;
use rusd_messages::MemberId;
use rusd_messages::health::Report;

/// A smaller gain is not worth a move.
const GAIN_MS: u64 = 20;
/// Estimates that differ by no more are equal.
const NOISE_MS: u64 = 5;
/// A message waits for this share of a member's delay per second. That fits pauses of 200 ms.
const DELAY_SHARE: u64 = 10;
/// Bounds each number of a peer, so that no sum overflows.
const TERM_MS_MAX: u64 = 3_600_000;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Estimate {
    /// Until a quorum and the leader have synced an entry. Full batches and membership changes wait for the leader.
    pub(super) total_ms: u64,
    /// Until a quorum has synced it.
    pub(super) quorum_ms: u64,
}

impl Estimate {
    /// Whether it halves the other's total, and slows no commit.
    pub(super) fn clearly_beats(self, other: Self) -> bool {
        self.total_ms + self.total_ms.max(GAIN_MS) <= other.total_ms
            && self.quorum_ms <= other.quorum_ms + NOISE_MS.max(other.quorum_ms / 8)
    }
}

impl Health {
    /// None if `leader` has no quorum with disk space.
    pub(super) fn estimate(&self, leader: MemberId) -> Option<Estimate> {
        let measured = |id, field: fn(&Report) -> Option<u64>| {
            self.report_of(id)
                .and_then(field)
                .unwrap_or(0)
                .min(TERM_MS_MAX)
        };
        let sync_ms = |id| measured(id, |it| it.sync_ms);
        let wait_ms = |id| measured(id, |it| it.delay_ms) / DELAY_SHARE;
        let mut acks_ms: Vec<u64> = self
            .followers(leader)
            .filter(|id| {
                self.report_of(*id)
                    .is_none_or(|it| !it.summary.is_short && !it.summary.is_paused)
            })
            .map(|id| self.round_trip_ms(leader, id) + wait_ms(id) + sync_ms(id))
            .chain([sync_ms(leader)])
            .collect();
        acks_ms.sort_unstable();
        let quorum_ms = *acks_ms.get(self.facts.voters.len() / 2)?;
        Some(Estimate {
            total_ms: wait_ms(leader) + quorum_ms.max(sync_ms(leader)),
            quorum_ms: wait_ms(leader) + quorum_ms,
        })
    }

    /// Whether each round trip of this member is known, except to peers that do not measure.
    pub(super) fn knows_round_trips(&self) -> bool {
        let mut measuring = self
            .facts
            .voter_reports()
            .filter(|it| it.1.sent_ms.is_some());
        measuring
            .all(|it| !self.links.works(it.0) || self.sent.round_trips_ms.contains_key(&it.0.0))
    }

    /// The other voters with which `leader` has a link. Two members without reports are assumed to have one.
    pub(super) fn followers(&self, leader: MemberId) -> impl Iterator<Item = MemberId> {
        let lists = |from, to: MemberId| Some(self.report_of(from)?.summary.linked.contains(&to.0));
        self.facts.voters.iter().copied().filter(move |id| {
            let is_linked = lists(leader, *id).or_else(|| lists(*id, leader));
            *id != leader && is_linked.unwrap_or_else(|| self.links.works(*id))
        })
    }

    pub(super) fn report_of(&self, id: MemberId) -> Option<&Report> {
        match id == self.config.member {
            true => Some(&self.sent),
            false => self.facts.report(id),
        }
    }

    /// The mean of what both ends measure. A link without a measurement counts as the detour through this member.
    fn round_trip_ms(&self, a: MemberId, b: MemberId) -> u64 {
        let seen = |from, to: MemberId| {
            Some(TERM_MS_MAX.min(*self.report_of(from)?.round_trips_ms.get(&to.0)?))
        };
        let own = |to| seen(self.config.member, to).unwrap_or(0);
        match (seen(a, b), seen(b, a)) {
            (Some(there), Some(back)) => there.midpoint(back),
            (there, back) => there.or(back).unwrap_or_else(|| own(a) + own(b)),
        }
    }
}
