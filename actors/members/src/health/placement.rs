//! Who should lead.
//!
//! Members are ordered by space, then by links, then by speed, then by `--leader-priority`. A transfer improves one of
//! these and worsens none before it, so constant faults cause no cycle. Faults may also come and go, or follow the
//! leader. So a member that has handed over backs off: it does not take over for its speed or its priority.

use super::{Cause, Health};
use rusd_messages::health::Report;
use rusd_messages::{Index, MemberId, Term};
use std::cmp::Reverse;

/// The first and the longest backoff after a handover. Each is four times the one before.
const BACKOFF_MS: (u64, u64) = (30_000, 3_600_000);
/// A failed transfer pauses writes for an election timeout. The wait for the next one doubles so many times.
const RETRY_DOUBLINGS: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Placement {
    /// The commit index at the ends of the last rounds, the newest first.
    committed: [Index; 3],
    last: Option<Attempt>,
    backoff_ms: u64,
    backoff_until_ms: u64,
}

/// A transfer that this member has started.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    term: Term,
    target: MemberId,
    doublings: u32,
    retry_ms: u64,
}

impl Placement {
    pub(super) fn end_round(&mut self, committed: Index) {
        self.committed = [committed, self.committed[0], self.committed[1]];
    }

    pub(super) fn is_backing_off(&self, now_ms: u64) -> bool {
        now_ms < self.backoff_until_ms
    }

    fn back_off(&mut self, now_ms: u64) {
        if now_ms > self.backoff_until_ms + BACKOFF_MS.1 {
            self.backoff_ms = 0;
        }
        self.backoff_ms = (4 * self.backoff_ms).clamp(BACKOFF_MS.0, BACKOFF_MS.1);
        self.backoff_until_ms = now_ms + self.backoff_ms;
    }
}

impl Health {
    /// The transfer to start now.
    pub(super) fn place_leader(&mut self) -> Option<(MemberId, Cause)> {
        let raft = self.facts.raft;
        // A failed transfer can cause an election that this member wins, so an attempt outlasts its term a little.
        let last = self.placement.last.filter(|it| {
            it.term == raft.term
                || self.now_ms < it.retry_ms + (self.config.interval_ms << it.doublings)
        });
        let waits = last.is_some_and(|it| self.now_ms < it.retry_ms);
        if raft.leader != Some(self.config.member) || raft.is_stopping || waits {
            return None;
        }
        let mut causes = Cause::ALL.into_iter().filter(|it| self.has(*it));
        let (target, cause) = causes.find_map(|it| Some((self.successor(it, last)?, it)))?;
        if last.is_none() {
            self.placement.back_off(self.now_ms);
        }
        let doublings = last.map_or(1, |it| (it.doublings + 1).min(RETRY_DOUBLINGS));
        let retry_ms = self.now_ms + (self.config.interval_ms << doublings);
        self.placement.last = Some(Attempt {
            term: raft.term,
            target,
            doublings,
            retry_ms,
        });
        Some((target, cause))
    }

    fn successor(&self, cause: Cause, failed: Option<Attempt>) -> Option<MemberId> {
        let candidates = self.facts.voter_reports().filter(|(id, report)| {
            let has_caught_up = report.applied >= self.placement.committed[2].0;
            report.condition.can_lead
                && has_caught_up
                && self.links.works(*id)
                && self.cures(cause, *id, report)
        });
        let best = candidates.max_by_key(|(id, report)| {
            (
                failed.is_none_or(|it| it.target != *id),
                self.reach(report),
                !self.is_slower(report),
                report.condition.priority,
                Reverse(report.sync_ms),
            )
        });
        best.map(|it| it.0)
    }

    /// Whether a peer would lead without a fault of this leader, and without a more serious one.
    fn cures(&self, cause: Cause, id: MemberId, report: &Report) -> bool {
        let condition = &report.condition;
        match cause {
            Cause::FullDisk => {
                !condition.is_short && 2 * self.reach(report) > self.facts.voters.len()
            }
            Cause::BrokenLink => {
                self.has_space_and_links(id, report)
                    && self
                        .links
                        .broken()
                        .any(|it| condition.steady.contains(&it.0))
            }
            Cause::Starved => self.is_fit(id) && self.scheduling.is_worse_than(report.delay_ms),
            Cause::SlowDisk => self.is_fit(id) && self.disk.is_worse_than(report.sync_ms),
        }
    }

    /// How many voters a voter reaches, itself included.
    fn reach(&self, report: &Report) -> usize {
        let voters = self.facts.voters.iter();
        1 + voters
            .filter(|it| report.condition.linked.contains(&it.0))
            .count()
    }

    /// Whether a peer is no worse than this member in both.
    fn has_space_and_links(&self, id: MemberId, report: &Report) -> bool {
        let mut reached = self
            .links
            .working()
            .filter(|it| self.facts.voters.contains(it));
        (self.facts.is_short || !report.condition.is_short)
            && reached.all(|it| it == id || report.condition.linked.contains(&it.0))
    }

    /// Whether a peer is slow, may be about to find that out, or was sick when it led.
    fn is_slower(&self, report: &Report) -> bool {
        report.condition.is_slow
            || report.condition.is_backing_off
            || self.disk.is_better_than(report.sync_ms)
            || self.scheduling.is_better_than(report.delay_ms)
    }

    /// Whether nothing is known against a peer as the leader.
    pub(crate) fn is_fit(&self, id: MemberId) -> bool {
        let report = self.facts.report(id);
        self.links.works(id)
            && report.is_none_or(|it| self.has_space_and_links(id, it) && !self.is_slower(it))
    }

    /// The other voters that are not [fit](Self::is_fit).
    pub(crate) fn unfit(&self) -> Vec<MemberId> {
        let voters = self.facts.voters.iter().copied();
        voters
            .filter(|it| *it != self.config.member && !self.is_fit(*it))
            .collect()
    }
}
