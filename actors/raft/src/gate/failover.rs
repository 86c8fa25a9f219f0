//! The first election after a leader is lost. It needs pre-vote.
//!
//! A voter forgets its leader when all their connections have closed and a new one is refused, or after one election
//! timeout of silence.
//!
//! The voters then ask for pre-votes in the order of their IDs, and repeat the request until the others have noticed
//! too. If two ask at once, the one with the shorter log or the higher ID gives way, so the vote does not split.
//!
//! Only the timing of pre-votes changes, so a wrong signal costs no safety. A voter that still hears the leader ignores
//! them. If this election fails, the randomized timeouts of `elections` take over.

use super::Gate;
use crate::core::CoreConfig;
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};
use rusd_messages::MemberId;
use std::cmp::Reverse;

/// See the module.
pub(super) struct Failover {
    now_ms: u64,
    election_ms: u64,
    /// The time between the turns of two voters, and between two requests of one.
    step_ms: u64,
    attempt: Option<Attempt>,
}

#[derive(Clone, Copy)]
struct Attempt {
    /// The term of the lost leader.
    term: u64,
    campaign_ms: u64,
    until_ms: u64,
}

impl Failover {
    pub(super) fn new(config: &CoreConfig) -> Self {
        Self {
            now_ms: 0,
            election_ms: config.election_ms,
            step_ms: (config.heartbeat_ms / 3).max(1),
            attempt: None,
        }
    }

    fn campaign_after(&mut self, wait_ms: u64) {
        if let Some(attempt) = &mut self.attempt {
            attempt.campaign_ms = self.now_ms + wait_ms;
        }
    }
}

impl Gate {
    /// The clock has reached `now_ms`.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        self.failover.now_ms = now_ms;
        self.promise.advance(now_ms);
    }

    /// The connections to a member have closed, and a new one was refused.
    pub(crate) fn connection_refused(&mut self, member: MemberId) {
        if self.raft().leader_id == member.0 {
            self.forget_leader();
        }
    }

    /// Forgets a leader that was silent for an election timeout.
    pub(super) fn forget_silent_leader(&mut self) {
        if self.raft().election_elapsed >= self.raft().election_timeout() {
            self.forget_leader();
        }
    }

    /// Whether the loss of the current leader would begin a failover.
    pub(super) fn can_fail_over(&self) -> bool {
        let raft = self.raft();
        raft.pre_vote
            && raft.state == StateRole::Follower
            && raft.leader_id != INVALID_ID
            && raft.promotable()
    }

    fn forget_leader(&mut self) {
        if !self.can_fail_over() {
            return;
        }
        let (raft, failover) = (&mut self.node.raft, &mut self.failover);
        let voters = self.membership.conf().state.voters.iter();
        let before = voters.filter(|id| **id < raft.id && **id != raft.leader_id);
        failover.attempt = Some(Attempt {
            term: raft.term,
            campaign_ms: failover.now_ms + before.count() as u64 * failover.step_ms,
            // Members of etcd answer only after their own election timeout.
            until_ms: failover.now_ms + failover.election_ms * 3 / 2,
        });
        raft.leader_id = INVALID_ID;
        raft.election_elapsed = 0;
    }

    fn current_attempt(&mut self) -> Option<Attempt> {
        let (attempt, raft) = (self.failover.attempt?, self.raft());
        let is_over = raft.term != attempt.term
            || raft.leader_id != INVALID_ID
            || self.failover.now_ms >= attempt.until_ms;
        if is_over {
            self.failover.attempt = None;
        }
        self.failover.attempt
    }

    /// Asks for pre-votes if it is this member's turn.
    pub(crate) fn campaign_in_turn(&mut self) {
        let Some(attempt) = self.current_attempt() else {
            return;
        };
        let may_campaign = self.may_campaign() && self.raft().promotable() && !self.promise.holds();
        if may_campaign && self.failover.now_ms >= attempt.campaign_ms {
            self.failover.campaign_after(self.failover.step_ms);
            if let Err(error) = self.node.campaign() {
                tracing::warn!(%error, "failed to start a leader election");
            }
        }
    }

    /// Decides between this member and another that asks for a pre-vote. True if the request is to be dropped.
    pub(super) fn outranks(&mut self, request: &Message) -> bool {
        if request.get_msg_type() != MessageType::MsgRequestPreVote
            || request.term <= self.raft().term
        {
            return false;
        }
        self.forget_silent_leader();
        if self.current_attempt().is_none() {
            return false;
        }
        let raft = &mut self.node.raft;
        let own = (raft.raft_log.last_term(), raft.raft_log.last_index());
        let theirs = (request.log_term, request.index);
        let is_rival = raft.state == StateRole::PreCandidate;
        if own > theirs || is_rival && (own, Reverse(raft.id)) > (theirs, Reverse(request.from)) {
            self.failover.campaign_after(0);
            // raft-rs rejects a shorter log itself.
            return own == theirs;
        }
        if is_rival {
            raft.become_follower(raft.term, INVALID_ID);
        }
        self.failover.campaign_after(self.failover.election_ms / 2);
        false
    }
}
