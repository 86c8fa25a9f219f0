//! What the core has counted, for the shell to publish.

use super::Core;
use crate::gate::Refusals;
use rusd_messages::Index;

/// Totals since the start of the core, and where it stands. The core itself publishes nothing of this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Leaders seen to take over.
    pub leader_changes: u64,
    /// Heartbeat intervals that a leader with followers let pass.
    pub late_heartbeats: u64,
    /// Read rounds that were repeated or timed out.
    pub slow_read_rounds: u64,
    /// Read rounds that a change of leader or a timeout ended.
    pub failed_read_rounds: u64,
    /// Proposals that were not applied in time.
    pub failed_proposals: u64,
    /// Proposals that wait to be applied now.
    pub waiting_proposals: u64,
    /// The commit index.
    pub committed: Index,
    /// The index through which the state machine has applied the log.
    pub applied: Index,
    /// The last entry that the log does not have any more.
    pub log_begins_after: Index,
    /// Whether a leader is known.
    pub has_leader: bool,
    /// Whether this member is in the leader state of Raft.
    pub leads: bool,
    /// Whether this member has no vote yet.
    pub is_learner: bool,
    /// Messages of peers that were refused.
    pub refusals: Refusals,
}

impl Core {
    /// What has been counted so far.
    pub fn counts(&self) -> Counts {
        Counts {
            leader_changes: self.leader_changes,
            late_heartbeats: self.late_heartbeats,
            slow_read_rounds: self.reads.slow_rounds(),
            failed_read_rounds: self.reads.failed_rounds(),
            failed_proposals: self.proposals.failed(),
            waiting_proposals: self.proposals.waiting() as u64,
            committed: self.gate.committed(),
            applied: self.applied,
            log_begins_after: Index(self.gate.log().truncated().index),
            has_leader: self.gate.standing().leader.is_some(),
            leads: self.gate.leads(),
            is_learner: self.gate.membership().is_learner(),
            refusals: self.gate.refusals(),
        }
    }
}
