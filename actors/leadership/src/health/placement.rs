//! Decides on every change of leader that no operator has asked for.
//!
//! A fault needs a successor without that fault. A move for speed needs a clear gain in the estimated commit time. A
//! priority counts only if nothing is known against the member. No move worsens space or links for the sake of speed,
//! or health for the sake of a priority, so constant faults cause no cycle. Faults may also come and go, or follow the
//! leader. So a member that has handed over backs off: it does not take over for its speed or its priority.

use super::{Cause, Health};
use crate::priority::{self, Priorities};
use rusd_messages::health::Report;
use rusd_messages::leadership::{Notice, NoticeKind};
use rusd_messages::{Index, MemberId, Term};
use rusd_proto::quorum::{self, Commits, Condition};
use std::cmp::Reverse;

/// The first and the longest backoff after a handover. Each is four times the one before.
const BACKOFF_MS: (u64, u64) = (30_000, 3_600_000);
/// A failed transfer pauses writes for an election timeout. The wait for the next one doubles so many times.
const RETRY_DOUBLINGS: u32 = 8;
/// The score at which a healthy leader is too distant. A round with a gain adds one, and any other subtracts two.
const DISTANT: u32 = 5;
/// A healthy leader stays for a smaller gain.
const DISTANCE_MS: u64 = 40;
/// A leader is stuck if a write takes so many election timeouts, and nothing is committed.
const STUCK: u64 = 7;
/// A successor syncs its running write, the remaining entries and its vote in turn. If that takes an election timeout,
/// the leader appends again, and the successor loses the election that it has started.
const TRANSFER_SYNCS: u64 = 3;

/// Why leadership moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Shutdown,
    StalledDisk,
    Sick(Cause),
    Distance,
    Priority,
}

/// A decision to give up leadership.
#[derive(Clone, Copy, Debug)]
pub struct Move {
    /// The successor. With None, the leader steps down and the others elect one.
    pub target: Option<MemberId>,
    pub(crate) reason: Reason,
    /// The estimated commit time with this leader, and with the successor.
    pub(crate) estimates_ms: (Option<u64>, Option<u64>),
}

impl Move {
    /// The name of its cause in the log.
    pub fn cause(&self) -> &'static str {
        match self.reason {
            Reason::Shutdown => "shutdown",
            Reason::StalledDisk => "stalled_disk",
            Reason::Sick(cause) => cause.name(),
            Reason::Distance => "distance",
            Reason::Priority => "priority",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Placement {
    /// The commit index at the ends of the last rounds, the newest first.
    committed: [Index; 3],
    /// The duration of this member's syncs at the same times.
    syncs_ms: [Option<u64>; 3],
    /// See [`DISTANT`].
    distant: u32,
    last: Option<Attempt>,
    backoff_ms: u64,
    backoff_until_ms: u64,
}

/// A transfer that this member has started.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    term: Term,
    target: Option<MemberId>,
    reason: Reason,
    /// When Raft aborts it.
    ends_ms: u64,
    doublings: u32,
    retry_ms: u64,
}

impl Placement {
    /// When the transfer in flight will have failed.
    pub(super) fn due_ms(&self, now_ms: u64) -> Option<u64> {
        self.last.map(|it| it.ends_ms).filter(|it| *it > now_ms)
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
    /// Call it at the end of each round.
    pub(super) fn weigh_distance(&mut self) {
        let is_distant = self.leads() && self.successor(Reason::Distance, None).is_some();
        let Placement {
            committed,
            syncs_ms,
            distant,
            ..
        } = &mut self.placement;
        *committed = [self.facts.raft.committed, committed[0], committed[1]];
        *syncs_ms = [self.sent.sync_ms, syncs_ms[0], syncs_ms[1]];
        *distant = match is_distant {
            true => DISTANT.min(*distant + 1),
            false => distant.saturating_sub(2),
        };
    }

    /// Passes a peer's notice to `priorities`, unless it is the bid of an unfit member.
    pub fn hear_notice(
        &self,
        notice: Notice,
        priorities: &mut Priorities,
        raft: &priority::Facts,
    ) -> Option<Move> {
        let is_moving = self.placement.due_ms(self.now_ms).is_some();
        if notice.kind != NoticeKind::Hold
            && (is_moving || !self.accepts(Reason::Priority, notice.peer))
        {
            return None;
        }
        let target = priorities.heard(notice, raft)?;
        Some(self.move_to(Some(target), Reason::Priority))
    }

    /// The move to start now.
    pub(super) fn place_leader(&mut self) -> Option<Move> {
        let (raft, interval_ms) = (self.facts.raft, self.config.interval_ms);
        if self.leads() && self.facts.is_leaving {
            let target = self.successor(Reason::Shutdown, None)?;
            return Some(self.move_to(Some(target), Reason::Shutdown));
        }
        if raft.leader.is_some() && !self.leads() {
            (self.placement.last, self.placement.distant) = (None, 0);
        }
        // A failed transfer can cause an election that this member wins, so an attempt outlasts its term a little.
        let last = self.placement.last.filter(|it| {
            it.term == raft.term || self.now_ms < it.retry_ms + (interval_ms << it.doublings)
        });
        if !self.leads() || raft.is_stopping || last.is_some_and(|it| self.now_ms < it.ends_ms) {
            return None;
        }
        let decided = self.choose(last)?;
        if last.is_none() {
            self.placement.back_off(self.now_ms);
        }
        let doublings = last.map_or(1, |it| (it.doublings + 1).min(RETRY_DOUBLINGS));
        self.placement.last = Some(Attempt {
            term: raft.term,
            target: decided.target,
            reason: decided.reason,
            ends_ms: self.now_ms + interval_ms,
            doublings,
            retry_ms: self.now_ms + (interval_ms << doublings),
        });
        Some(decided)
    }

    fn choose(&self, failed: Option<Attempt>) -> Option<Move> {
        let facts = &self.facts;
        if facts.condition.is_paused() && facts.voters.len() > 1 {
            // Without a quorum of the others, a new leader could not even confirm reads or renew leases.
            let appends = |id| id != self.config.member && !self.may_be_paused(id);
            let is_needed = !(self.links.working()).any(|id| {
                facts.voters.contains(&id) && appends(id) && self.has_quorum(id, appends)
            });
            if is_needed && facts.raft.applied >= self.placement.committed[1] {
                return None;
            }
            // It appends nothing, so it cannot wait for a successor or for a second transfer.
            let reason = Reason::Sick(match facts.condition {
                Condition::MissingFiles => Cause::MissingFiles,
                _ => Cause::FullDisk,
            });
            let target = self.successor(reason, None).filter(|_| failed.is_none());
            return Some(self.move_to(target, reason));
        }
        let is_stalled =
            facts.is_outpaced || facts.condition == Condition::Overrun || self.is_stuck();
        // These faults can keep each successor from catching up before the transfer times out.
        let hinders = |it: &Attempt| match it.reason {
            Reason::StalledDisk => is_stalled,
            reason => reason == Reason::Sick(Cause::SlowNetwork),
        };
        if let Some(failed) = failed.filter(|it| hinders(it) && self.now_ms < it.retry_ms)
            && failed.term == facts.raft.term
            && failed.target.is_some_and(|it| {
                self.facts.is_connected(it) && self.has_quorum(it, |it| self.is_timely_peer(it))
            })
        {
            return Some(self.move_to(None, failed.reason));
        }
        // The backoff after a failed transfer does not prolong a stall.
        let is_due = failed.is_none_or(|it| self.now_ms >= it.retry_ms);
        // What has slowed this disk may have slowed others too. Their reports show that up to two rounds later.
        let has_slowed = self.disk.is_worse_than(self.placement.syncs_ms[2]);
        let is_distant = self.placement.distant == DISTANT && !has_slowed;
        let sickness = Cause::ALL.into_iter().filter(|it| self.has(*it));
        let (target, reason) = (is_stalled.then_some(Reason::StalledDisk).into_iter())
            .chain(sickness.map(Reason::Sick))
            .chain(is_distant.then_some(Reason::Distance))
            .filter(|it| is_due || *it == Reason::StalledDisk)
            .find_map(|it| Some((self.successor(it, failed)?, it)))?;
        let is_last_resort = failed.is_some() && self.is_stuck();
        Some(self.move_to((!is_last_resort).then_some(target), reason))
    }

    fn leads(&self) -> bool {
        self.facts.raft.leader == Some(self.config.member)
    }

    fn write_age_ms(&self) -> u64 {
        (self.facts.writing_since_ms).map_or(0, |it| self.now_ms.saturating_sub(it))
    }

    fn is_stuck(&self) -> bool {
        self.write_age_ms() >= STUCK * self.config.interval_ms
            && self.facts.raft.committed == self.placement.committed[2]
    }

    fn move_to(&self, target: Option<MemberId>, reason: Reason) -> Move {
        let total_ms = |id| Some(self.estimate(id)?.total_ms);
        Move {
            target,
            reason,
            estimates_ms: (total_ms(self.config.member), target.and_then(total_ms)),
        }
    }

    /// Who should take over if this leader leaves the cluster, the best last. Empty on a follower.
    pub fn successors(&self) -> Vec<MemberId> {
        match self.leads() {
            true => self.rank(Reason::Shutdown, None),
            false => Vec::new(),
        }
    }

    fn successor(&self, reason: Reason, failed: Option<Attempt>) -> Option<MemberId> {
        self.rank(reason, failed).pop()
    }

    /// The voters that `reason` accepts, the best last.
    fn rank(&self, reason: Reason, failed: Option<Attempt>) -> Vec<MemberId> {
        let voters = self.facts.voters.iter().copied();
        let accepted = voters.filter(|id| self.accepts(reason, *id));
        let mut candidates: Vec<_> = accepted.map(|id| (id, self.estimate(id))).collect();
        let fastest = candidates.iter().filter_map(|it| it.1).min();
        candidates.sort_by_cached_key(|(id, estimate)| {
            let report = self.facts.report(*id);
            let summary = report.map(|it| &it.summary);
            (
                self.is_able(*id),
                quorum::commits([self.condition_of(*id)]),
                summary.is_none_or(|it| !it.is_short),
                failed.is_none_or(|it| it.target != Some(*id)),
                self.followers(*id).count(),
                // Only a priority that would move leadership there anyway.
                summary
                    .filter(|_| self.is_flawless(*id))
                    .map_or(0, |it| it.priority),
                fastest
                    .zip(*estimate)
                    .is_some_and(|(best, it)| !best.clearly_beats(it)),
                report.is_none_or(|it| !self.is_slower(it)),
                summary.map(|it| it.priority),
                estimate.map(Reverse),
            )
        });
        candidates.into_iter().map(|it| it.0).collect()
    }

    /// Whether a move to a peer serves `reason`.
    fn accepts(&self, reason: Reason, id: MemberId) -> bool {
        let (facts, report) = (&self.facts, self.facts.report(id));
        let can_take_over =
            || self.is_able(id) && self.has_quorum(id, |it| self.is_timely_peer(it));
        match (reason, report) {
            (Reason::Shutdown, _) => facts.is_connected(id) && !self.condition_of(id).is_paused(),
            // This leader has no fault, so its own vote counts. Two voters could not follow priorities otherwise.
            (Reason::Priority, _) => {
                let sync_ms = report.and_then(|it| it.sync_ms);
                sync_ms.is_none_or(|it| it <= self.config.interval_ms / TRANSFER_SYNCS)
                    && self.is_flawless(id)
                    && self.has_quorum(id, |it| self.is_timely(it))
            }
            // A slow quorum is better than a leader that commits nothing.
            (Reason::StalledDisk, _) if self.is_stuck() => {
                let syncs = |it| {
                    self.report_of(it)
                        .is_none_or(|it| it.sync_ms < Some(self.write_age_ms() / 2))
                };
                self.links.works(id)
                    && !self.condition_of(id).is_paused()
                    && syncs(id)
                    && self.has_quorum(id, syncs)
            }
            (Reason::StalledDisk | Reason::Sick(Cause::MissingFiles), _) => can_take_over(),
            (_, None) => facts.condition.is_paused() && can_take_over(),
            (Reason::Sick(Cause::FullDisk), Some(report)) => {
                !report.summary.is_short && can_take_over()
            }
            (Reason::Sick(Cause::BrokenLink), Some(report)) => {
                self.has_space_and_links(id, report)
                    && self
                        .links
                        .broken()
                        .any(|it| report.summary.steady.contains(&it.0))
                    && can_take_over()
            }
            (Reason::Sick(_), Some(report)) => {
                self.gain_ms(id, report).is_some() && can_take_over()
            }
            (Reason::Distance, Some(report)) => {
                report.summary.priority >= self.config.priority
                    && self.gain_ms(id, report) >= Some(DISTANCE_MS)
                    && can_take_over()
            }
        }
    }

    /// How much sooner a quorum would have an entry. None unless a move to the peer is a clear gain.
    fn gain_ms(&self, id: MemberId, report: &Report) -> Option<u64> {
        let (own, theirs) = (self.estimate(self.config.member)?, self.estimate(id)?);
        // A disk without recent syncs counts as fast, so that must not be the gain.
        let is_measured =
            report.sync_ms.is_some() || !report.summary.is_slow && self.sent.sync_ms.is_none();
        let is_clear = theirs.clearly_beats(own)
            && is_measured
            && self.knows_round_trips()
            && self.has_space_and_links(id, report)
            && !report.summary.is_backing_off;
        is_clear.then(|| own.quorum_ms.saturating_sub(theirs.quorum_ms))
    }

    /// Whether a peer is linked, syncs in time, and has caught up.
    fn is_able(&self, id: MemberId) -> bool {
        let has_caught_up = |it: &Report| it.applied >= self.placement.committed[2].0;
        self.links.works(id)
            && self.is_timely(id)
            && self.facts.report(id).is_none_or(has_caught_up)
    }

    /// Whether nothing shows that a voter has paused its log, or would take an election timeout to sync its vote.
    fn is_timely(&self, id: MemberId) -> bool {
        self.report_of(id).is_none_or(|it| it.summary.can_lead)
    }

    /// A member that the quorum needs resumes its log, unless it has no space at all.
    fn may_be_paused(&self, id: MemberId) -> bool {
        !self.is_timely(id)
            && self
                .report_of(id)
                .is_some_and(|it| it.summary.is_short || it.summary.is_paused)
    }

    fn is_timely_peer(&self, id: MemberId) -> bool {
        id != self.config.member && self.is_timely(id)
    }

    /// A member without a report is fit, as far as its condition goes. The callers judge its links.
    fn condition_of(&self, id: MemberId) -> Condition {
        self.report_of(id).map_or(Condition::Fit, Report::condition)
    }

    /// Whether `leader` can commit with those of its followers that `count`. Only `count` judges their speed, because a
    /// slow quorum may be the best one.
    fn has_quorum(&self, leader: MemberId, count: impl Fn(MemberId) -> bool) -> bool {
        let counted = self.followers(leader).filter(|it| count(*it));
        let conditions = counted
            .chain([leader])
            .map(|id| match self.condition_of(id) {
                Condition::Stalled | Condition::Overrun => Condition::Fit,
                condition => condition,
            });
        let voters = conditions.chain(std::iter::repeat(Condition::Unreachable));
        quorum::commits(voters.take(self.facts.voters.len())) > Commits::Nothing
    }

    /// Whether a peer is no worse than this member in both.
    fn has_space_and_links(&self, id: MemberId, report: &Report) -> bool {
        let mut reached = self
            .links
            .working()
            .filter(|it| self.facts.voters.contains(it));
        (self.facts.is_short || !report.summary.is_short)
            && reached.all(|it| it == id || report.summary.linked.contains(&it.0))
    }

    /// Whether a peer is slow, may be about to find that out, or was sick when it led.
    fn is_slower(&self, report: &Report) -> bool {
        report.summary.is_slow
            || report.summary.is_backing_off
            || self.disk.is_better_than(report.sync_ms)
            || self.scheduling.is_better_than(report.delay_ms)
    }

    /// Whether nothing is known against a peer as the leader.
    fn is_flawless(&self, id: MemberId) -> bool {
        let report = self.facts.report(id);
        self.links.works(id)
            && self.condition_of(id).may_lead()
            && report.is_none_or(|it| self.has_space_and_links(id, it) && !self.is_slower(it))
    }
}
