//! The follower's part of a read lease: a promise neither to vote nor to campaign for a while.
//!
//! raft-rs ignores vote requests for an election timeout after a heartbeat, but that is no promise. It counts ticks,
//! which can arrive in a burst, and it forgets the leader at a restart or at any message of a later term. This promise
//! is measured by the clock and survives both.
//!
//! A leadership transfer overrides the promise. Its vote request proves that the leader of the previous term sent
//! `MsgTimeoutNow`, and a leader gives up its lease before it does that.

use super::Gate;
use raft::eraftpb::{Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, StateRole};

/// See the module.
#[derive(Default)]
pub(crate) struct Promise {
    /// The newest known time. A stale value only prolongs the promise.
    now_ms: u64,
    until_ms: u64,
}

impl Promise {
    /// The clock has reached `now_ms`.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }

    /// Promises `length_ms` from `now_ms`, which must be a fresh reading of the clock.
    pub(crate) fn extend(&mut self, now_ms: u64, length_ms: u64) {
        // The reading is rounded down, by less than a millisecond.
        self.until_ms = self.until_ms.max(now_ms + length_ms + 1);
    }

    /// Whether a promise is in force.
    pub(crate) fn holds(&self) -> bool {
        self.now_ms < self.until_ms
    }
}

impl Gate {
    /// Whether raft-rs might answer this message with a vote that breaks the promise.
    pub(super) fn breaks_promise(&self, message: &Message) -> bool {
        let asks_for_vote = match message.get_msg_type() {
            MessageType::MsgRequestVote => message.context != CAMPAIGN_TRANSFER,
            MessageType::MsgRequestPreVote => true,
            _ => false,
        };
        asks_for_vote && message.term >= self.raft().term && self.promise.holds()
    }

    /// The unsent response to a heartbeat, if this member follows `leader` in `term` and may add to its quorum.
    pub(crate) fn heartbeat_response(&mut self, leader: u64, term: u64) -> Option<&mut Message> {
        if self.awaits_reports() {
            return None;
        }
        let raft = &mut self.node.raft;
        let follows =
            (raft.state, raft.leader_id, raft.term) == (StateRole::Follower, leader, term);
        raft.msgs.last_mut().filter(|last| {
            let is_response = last.get_msg_type() == MessageType::MsgHeartbeatResponse;
            follows && is_response && (last.to, last.term) == (leader, term)
        })
    }
}
