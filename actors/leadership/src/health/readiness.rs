//! Which links a started member waits for before it is first ready.
//!
//! A rollout stops the next member once this one is ready. The remaining voters must then reach each other.

use super::Facts;
use super::links::Links;
use rusd_messages::MemberId;

/// The longest wait after the member has joined: twice the time for which Kubernetes caches DNS answers.
const WAIT_MS_MAX: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Readiness {
    joined_ms: Option<u64>,
    awaited: Vec<MemberId>,
    has_passed: bool,
}

impl Readiness {
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed
    }

    pub(super) fn awaited(&self) -> &[MemberId] {
        &self.awaited
    }

    pub(super) fn update(&mut self, own: MemberId, now_ms: u64, facts: &Facts, links: &Links) {
        if self.has_passed {
            return;
        }
        self.joined_ms = self.joined_ms.or(facts.has_joined.then_some(now_ms));
        let leader = facts.raft.leader;
        let report = leader.and_then(|it| facts.report(it));
        let is_exempt = self.joined_ms.is_some_and(|it| now_ms >= it + WAIT_MS_MAX)
            || leader.is_some_and(|it| it == own || facts.legacy.contains(&it))
            || report.is_some() && !facts.voter_reports().any(|it| it.1.summary.is_ready);
        let is_needed = |id: MemberId| match (leader, report) {
            (None, _) => true,
            (Some(leader), _) if leader == id => true,
            (_, report) => report.is_some_and(|it| it.summary.linked.contains(&id.0)),
        };
        let others = facts.voters.iter().copied().filter(|id| *id != own);
        self.awaited = others
            .filter(|id| !is_exempt && is_needed(*id) && !links.works(*id))
            .collect();
        self.has_passed = facts.has_joined && self.awaited.is_empty();
    }
}
