//! Since when each member has been silent, or healthy.

use super::peers::Peers;
use super::{Member, Report, State, View};
use rusd_proto::quorum::Condition;
use std::collections::{BTreeMap, VecDeque};

/// In election timeouts: how far a healthy member may lag, and how long a learner must be healthy for its promotion.
const STABLE_ELECTIONS: u64 = 2;

#[derive(Clone, Copy, Debug)]
struct Seen {
    /// When any process last spoke for the member.
    heard_ms: u64,
    /// When it last ran Raft at its recorded URLs.
    reached_ms: u64,
    healthy_since_ms: Option<u64>,
    /// [`View::synced`] in its last response.
    synced: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Health {
    now_ms: u64,
    window_ms: u64,
    /// The leader, and since when. 0 is none.
    leader: Option<(u64, u64)>,
    /// Recent commit indexes, each with its time.
    commits: VecDeque<(u64, u64)>,
    /// The version of the intent, an index by which it was committed, and when it was first seen.
    intent: (u64, u64, u64),
    members: BTreeMap<u64, Seen>,
}

fn speaks_for(report: &Report, member: &Member, cluster: u64) -> bool {
    match &report.state {
        State::Empty { ticket, .. } => *ticket == member.id,
        State::Opening if report.owner.member == 0 => report.own.name == member.name,
        State::Opening => report.owner.member == member.id,
        State::Running(view) => (view.cluster, view.member) == (cluster, member.id),
        State::Unusable { .. } => false,
    }
}

impl Health {
    pub(super) fn update(&mut self, view: &View, peers: &Peers, now_ms: u64, election_ms: u64) {
        (self.now_ms, self.window_ms) = (now_ms, STABLE_ELECTIONS * election_ms);
        if self.leader.is_none_or(|it| it.0 != view.leader) {
            // Only the leader polls, so what a follower has not heard proves nothing.
            self.members.clear();
            self.leader = Some((view.leader, now_ms));
        }
        let version = view.intent.as_ref().map_or(0, |it| it.version);
        if version != self.intent.0 {
            self.intent = (version, view.committed, now_ms);
        }
        self.commits
            .retain(|it| it.0 + self.window_ms >= now_ms && it.0 < now_ms);
        self.commits.push_back((now_ms, view.committed));
        let floor = self.commits.front().map_or(view.committed, |it| it.1);
        self.members.retain(|id, _| view.get(*id).is_some());
        for member in &view.members {
            let new = Seen {
                heard_ms: now_ms,
                reached_ms: now_ms,
                healthy_since_ms: None,
                synced: None,
            };
            let seen = self.members.entry(member.id).or_insert(new);
            let is_own = |it: &&Report| speaks_for(it, member, view.cluster);
            let polled = peers.at(&member.urls).filter(is_own).and_then(Report::view);
            if view.connected.contains(&member.id) || polled.is_some() {
                seen.reached_ms = now_ms;
            }
            // While a process holds the member's URLs, any other one with its data is a copy.
            let holder = peers
                .at(&member.urls)
                .filter(|it| it.own.urls == member.urls);
            let is_copy = |it: &Report| holder.is_some_and(|holder| holder.process != it.process);
            if view.reaches(member.id) || peers.reports().any(|it| is_own(&it) && !is_copy(it)) {
                seen.heard_ms = now_ms;
            }
            let theirs = if member.id == view.member {
                Some(view)
            } else {
                polled
            };
            let follows =
                |it: &View| it.is_sound && it.leader == view.leader && it.applied >= floor;
            let is_healthy = member.has_started
                && view.condition(member.id).may_lead()
                && theirs.is_some_and(follows);
            seen.synced = theirs.and_then(|it| it.synced);
            seen.healthy_since_ms = is_healthy.then(|| seen.healthy_since_ms.unwrap_or(now_ms));
        }
    }

    /// For how long the leader has been the same, or there has been none.
    pub(super) fn leader_age_ms(&self) -> u64 {
        self.leader.map_or(0, |it| self.now_ms - it.1)
    }

    /// Whether a member at this applied index has the current intent, unless it has lost it. The delay bounds the rate
    /// of repetitions.
    pub(super) fn should_have_intent(&self, applied: u64) -> bool {
        applied >= self.intent.1 && self.now_ms >= self.intent.2 + self.window_ms
    }

    pub(super) fn silent_ms(&self, id: u64) -> u64 {
        self.members
            .get(&id)
            .map_or(0, |it| self.now_ms - it.heard_ms)
    }

    pub(super) fn unreached_ms(&self, id: u64) -> u64 {
        self.members
            .get(&id)
            .map_or(0, |it| self.now_ms - it.reached_ms)
    }

    pub(super) fn is_healthy(&self, id: u64) -> bool {
        self.members
            .get(&id)
            .is_some_and(|it| it.healthy_since_ms.is_some())
    }

    /// The conditions with which these members count for a quorum. No change is urgent, so it waits for a member that
    /// lags or has not responded.
    pub(super) fn conditions<'a>(
        &self,
        view: &View,
        members: impl Iterator<Item = &'a Member> + Clone,
    ) -> impl Iterator<Item = Condition> + Clone {
        members.map(|it| match self.members.get(&it.id) {
            Some(seen) if seen.healthy_since_ms.is_some() => match seen.synced {
                // In an idle cluster, a disk that hangs shows only seconds after the write of the intent.
                Some(synced) if synced < self.intent.1 => Condition::Stalled,
                _ => view.condition(it.id),
            },
            _ => Condition::Unreachable,
        })
    }

    pub(super) fn is_stable(&self, id: u64) -> bool {
        let since_ms = self.members.get(&id).and_then(|it| it.healthy_since_ms);
        since_ms.is_some_and(|it| self.now_ms >= it + self.window_ms)
    }
}
