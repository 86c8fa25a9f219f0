//! The core of the actor: decides on this member's condition, and runs [`Health`] and [`Priorities`] with that.

use crate::commands::Commands;
use crate::health::{Cause, Facts, Health, Move};
use crate::priority::{self, Priorities, PriorityConfig};
use crate::standby_lag::StandbyLag;
use rusd_messages::health::Report;
use rusd_messages::leadership::{LeaderCommand, LeaderMove, Notice};
use rusd_messages::{MemberId, Published};
use rusd_proto::etcdserverpb::AlarmType;
use rusd_proto::quorum::{Condition, STALLED_AFTER_MS, majority};
use std::collections::BTreeMap;

/// What to do after a tick.
pub(crate) struct Effects {
    /// For the leader.
    pub(crate) notice: Option<Notice>,
    /// For all peers that support reports.
    pub(crate) report: Option<Report>,
    pub(crate) transfer: Option<Move>,
    /// The causes of sickness that have begun or ended.
    pub(crate) changed: Vec<Cause>,
    /// The lag of each standby that runs rusd. Only the leader has any, because only its link to a standby counts.
    pub(crate) standby_lags_ms: BTreeMap<MemberId, Option<u64>>,
}

/// See the module.
pub(crate) struct Core {
    config: PriorityConfig,
    health: Health,
    priorities: Priorities,
    commands: Commands,
    standby_lag: StandbyLag,
    voters: Vec<MemberId>,
    is_corrupt: bool,
    pub(crate) has_joined: bool,
}

impl Core {
    pub(crate) fn new(config: PriorityConfig) -> Self {
        Self {
            config,
            health: Health::new(config),
            priorities: Priorities::new(config),
            commands: Commands::default(),
            standby_lag: StandbyLag::default(),
            voters: Vec::new(),
            is_corrupt: false,
            has_joined: false,
        }
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// The replicated state changed.
    pub(crate) fn changed(&mut self, published: &Published) {
        let voters = published.members.iter().filter(|it| !it.is_learner);
        self.voters = voters.map(|it| MemberId(it.id)).collect();
        let standbys = published.members.iter().filter(|it| it.is_standby());
        self.standby_lag.track(standbys.map(|it| MemberId(it.id)));
        self.is_corrupt = published.has_alarm_of(self.config.member, AlarmType::Corrupt);
    }

    /// Time has passed. `facts` has what other threads publish, and this adds what the core knows.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        mut facts: Facts,
        applying_since_ms: Option<u64>,
    ) -> Effects {
        facts.voters = self.voters.iter().copied().collect();
        facts.has_joined = self.has_joined;
        let waits = facts.writing_since_ms.into_iter().chain(applying_since_ms);
        let waited_ms = waits.min().map_or(0, |it| now_ms.saturating_sub(it));
        // A wait of an election timeout would fail a transfer. Only a longer one makes this member unfit.
        let is_late = waited_ms >= self.config.interval_ms;
        let faults = [
            (facts.is_short, Condition::ShortOfSpace),
            (self.is_corrupt, Condition::Corrupt),
            (facts.raft.is_stopping, Condition::Stopping),
            (is_late && waited_ms >= STALLED_AFTER_MS, Condition::Stalled),
        ];
        let present = (faults.into_iter()).filter_map(|(holds, fault)| holds.then_some(fault));
        facts.condition = present.fold(facts.condition, Condition::max);
        facts.is_short |= facts.condition == Condition::FullDisk;
        facts.raft.is_healthy = self.has_joined
            && facts.condition.may_lead()
            && !is_late
            && self.votes_in_quorum(&facts);

        let mut standby_lags_ms =
            (self.standby_lag).tick(now_ms, facts.raft.committed.0, &facts.reports);
        let leads = facts.raft.leader == Some(self.config.member);
        standby_lags_ms.retain(|id, _| leads && !facts.legacy.contains(id));

        let (term, notice) = (facts.raft.term, self.priorities.tick(now_ms, &facts.raft));
        let before = Cause::ALL.map(|it| (it, self.health.has(it)));
        let effects = self.health.tick(now_ms, facts);
        if effects.transfer.is_some_and(|it| it.target.is_none()) {
            self.commands.resign(term);
        }
        let changed = before
            .into_iter()
            .filter(|it| self.health.has(it.0) != it.1);
        Effects {
            notice,
            standby_lags_ms,
            report: effects.report,
            transfer: effects.transfer,
            changed: changed.map(|it| it.0).collect(),
        }
    }

    /// Whether this member is a voter that reaches a quorum.
    fn votes_in_quorum(&self, facts: &Facts) -> bool {
        let own = &self.config.member;
        let is_reached = |id: &&MemberId| *id == own || facts.is_connected(**id);
        self.voters.contains(own)
            && self.voters.iter().filter(is_reached).count() >= majority(self.voters.len())
    }

    /// Call it after each tick. `accepts` passes a command to Raft, unless its port is full.
    pub(crate) fn offer_commands(&mut self, accepts: impl Fn(LeaderCommand) -> bool) {
        self.commands.offer(self.health.successors(), accepts);
    }

    /// A peer's notice has arrived. The leader's own health does not count.
    pub(crate) fn heard(&mut self, notice: Notice, raft: &priority::Facts) -> Option<Move> {
        self.health.hear_notice(notice, &mut self.priorities, raft)
    }

    /// When a tick is needed, if that is before the end of the round. `moved` is the last `MoveLeader` request.
    pub(crate) fn next_tick_ms(&self, moved: Option<LeaderMove>) -> Option<u64> {
        match self.priorities.is_settled(moved) {
            true => self.health.next_tick_ms(),
            false => Some(0),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::etcdserverpb::{AlarmMember, Member};

    /// The condition that member 1 of three voters reports after `spoil`, and whether it can lead.
    fn reported(
        spoil: impl FnOnce(&mut Core, &mut Published, &mut Facts),
        applying_since_ms: Option<u64>,
    ) -> (Condition, bool) {
        let mut core = Core::new(PriorityConfig {
            member: MemberId(1),
            priority: 0,
            interval_ms: 1_000,
        });
        let (mut published, mut facts) = (Published::default(), Facts::default());
        published.members = [1, 2, 3]
            .map(|id| Member {
                id,
                ..Member::default()
            })
            .into();
        (core.has_joined, facts.legacy) = (true, [MemberId(2)].into());
        spoil(&mut core, &mut published, &mut facts);
        core.changed(&published);
        let report = core.tick(5_000, facts, applying_since_ms).report.unwrap();
        (report.condition(), report.summary.can_lead)
    }

    #[test]
    fn a_member_reports_its_most_serious_fault_and_leads_only_as_a_timely_voter_with_a_quorum() {
        use Condition::*;
        fn corrupt(member_id: u64) -> AlarmMember {
            let alarm = AlarmType::Corrupt as i32;
            AlarmMember { member_id, alarm }
        }
        type Spoil = fn(&mut Core, &mut Published, &mut Facts);
        #[rustfmt::skip]
        let cases: [(Spoil, Option<u64>, Condition, bool); 10] = [
            (|_, state, _| state.alarms.push(corrupt(2)), Some(4_001), Fit, true),
            (|_, _, _| {}, Some(4_000), Fit, false),
            (|core, _, _| core.has_joined = false, None, Fit, false),
            (|_, state, _| state.members[0].is_learner = true, None, Fit, false),
            (|_, _, facts| facts.legacy.clear(), None, Fit, false),
            (|_, _, facts| facts.is_short = true, None, ShortOfSpace, true),
            (|_, state, _| state.alarms.push(corrupt(1)), None, Corrupt, false),
            (|_, _, facts| facts.raft.is_stopping = true, None, Stopping, false),
            (|_, _, facts| facts.is_short = true, Some(3_000), Stalled, false),
            (|_, _, facts| facts.condition = MissingFiles, Some(3_000), MissingFiles, false),
        ];
        for (case, (spoil, since_ms, condition, can_lead)) in cases.into_iter().enumerate() {
            assert_eq!(reported(spoil, since_ms), (condition, can_lead), "{case}");
        }
    }
}
