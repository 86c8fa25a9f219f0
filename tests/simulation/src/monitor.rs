//! The parts of the shell around [`Health`] that are the same in each simulation.

use rusd_leadership::health::{Effects, Facts, Health};
use rusd_leadership::priority::{self, PriorityConfig};
use rusd_messages::cells::peer_health::Reports;
use rusd_messages::health::Report;
use rusd_messages::{MemberId, MemberStatus};
use rusd_proto::quorum::Condition;

/// The leadership actor ticks at least at each multiple of this time.
const ROUND_MS: u64 = 1_000;
/// A report after such a gap wakes the actor.
const GAP_MS: u64 = 2_000;

/// The core, and the newest report of each peer.
pub struct Monitor {
    pub core: Health,
    pub reports: Reports,
}

impl Monitor {
    pub fn start(config: PriorityConfig) -> Self {
        Self {
            core: Health::new(config),
            reports: Reports::new(),
        }
    }

    /// Stores a report. True if it must not wait for the next tick.
    pub fn hear(&mut self, from: MemberId, report: Report, now_ms: u64) -> bool {
        let before = self.reports.get(&from);
        let is_news = before
            .is_none_or(|(at_ms, it)| it.summary != report.summary || now_ms > at_ms + GAP_MS);
        self.reports.insert(from, (now_ms, report));
        is_news
    }

    /// Adds the reports and the published facts to `facts`. Also returns when the next tick is due.
    pub fn tick(&mut self, now_ms: u64, mut facts: Facts, status: &MemberStatus) -> (Effects, u64) {
        self.reports.retain(|id, _| facts.reporting.contains(id));
        facts.reports = self.reports.clone();
        (facts.syncs, facts.writing_since_ms) = (status.log.syncs.get(), status.raft.writing.get());
        let stopping = facts.raft.is_stopping.then_some(Condition::Stopping);
        facts.condition = status.log_fault().or(stopping).unwrap_or_default();
        facts.is_short = facts.condition.is_paused();
        facts.is_outpaced = status.raft.outpaced.get();
        let effects = self.core.tick(now_ms, facts);
        let round_ms = (now_ms + 1).next_multiple_of(ROUND_MS);
        (
            effects,
            self.core
                .next_tick_ms()
                .map_or(round_ms, |it| it.min(round_ms)),
        )
    }
}

/// What Raft publishes. A member is not healthy while a write or an apply has taken `limit_ms`.
pub fn raft_facts(status: &MemberStatus, now_ms: u64, limit_ms: u64) -> priority::Facts {
    let mut waits = [status.raft.writing.get(), status.raft.applying.get()]
        .into_iter()
        .flatten();
    priority::Facts {
        term: status.raft.term(),
        leader: status.raft.leader(),
        committed: status.raft.committed(),
        applied: status.raft.applied(),
        is_healthy: waits.all(|since_ms| now_ms < since_ms + limit_ms),
        is_stopping: status.stopping.get(),
        moved: None,
    }
}
