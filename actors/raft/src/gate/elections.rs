//! When this member campaigns.

use super::Gate;
use crate::core::CoreConfig;
use crate::limits;
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};
use rusd_messages::{Index, MemberId};
use std::mem::take;

/// See the module.
pub(super) struct Elections {
    seed: u64,
    /// Whether the log cannot be written now: then this member does not campaign.
    pub(super) disk_hangs: bool,
    /// Whether the log has admitted another process of this member.
    pub(super) is_excluded: bool,
    /// For so many ticks, a leader that has stepped down leaves the election to the others.
    abstains: usize,
    /// Whether the wait before the first election is to be shortened, which happens once.
    advance: bool,
}

impl Elections {
    pub(super) fn new(config: &CoreConfig) -> Self {
        Self {
            seed: config.member.0 ^ config.vetting.incarnation.mark,
            disk_hangs: false,
            is_excluded: false,
            abstains: 0,
            advance: config.initial_election_tick_advance,
        }
    }

    /// How many ticks without a leader this member lets pass in this term: between one and two times `least`.
    fn timeout_ticks(&self, term: u64, least: usize) -> usize {
        least + usize::try_from(mixed(self.seed, term) % least as u64).unwrap_or(0)
    }
}

/// A number that looks random, and is the same for the same two.
fn mixed(seed: u64, term: u64) -> u64 {
    let mut x = seed ^ term.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for _ in 0..3 {
        x = (x ^ (x >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
    }
    x ^ (x >> 32)
}

impl Gate {
    /// A heartbeat interval has passed.
    pub(crate) fn tick(&mut self) {
        self.flow.tick();
        self.take_reported_term();
        self.forget_silent_leader();
        self.elections.abstains = self.elections.abstains.saturating_sub(1);
        if self.raft().leader_id != INVALID_ID {
            (self.elections.abstains, self.candidacy) = Default::default();
        }
        if self.can_fail_over() {
            self.node.raft.election_elapsed += 1;
            return;
        }
        let may_campaign = self.may_campaign() && !self.promise.holds();
        if !self.leads() {
            let (term, least) = (self.raft().term, self.raft().election_timeout());
            let timeout = self.elections.timeout_ticks(term, least);
            if self.waits_for_votes(timeout) {
                self.node.raft.election_elapsed += 1;
                return;
            }
            let raft = &mut self.node.raft;
            raft.set_randomized_election_timeout(timeout);
            if !may_campaign && raft.election_elapsed + 1 >= timeout {
                // The leader is gone, and others may have this member's vote.
                raft.election_elapsed += 1;
                raft.leader_id = INVALID_ID;
                return;
            }
        }
        self.node.tick();
    }

    /// A member whose disk hangs does not campaign. A sole voter waits for its disk.
    pub(crate) fn mind_the_disk(&mut self, hangs: bool) {
        self.elections.disk_hangs = hangs && !self.membership.is_sole_voter();
    }

    /// Resigns, and gives the others time for two elections. With the longest log, this member would win again.
    pub(crate) fn step_down(&mut self, successors: &[MemberId]) {
        if !self.membership.is_sole_voter() {
            self.elections.abstains = 4 * self.raft().election_timeout();
            self.resign(successors);
        }
    }

    /// A sole voter need not wait for an election timeout: nobody else can lead.
    pub(crate) fn campaign_alone(&mut self) {
        let can = self.membership.is_sole_voter()
            && self.raft().state == StateRole::Follower
            && !self.membership.any_unapplied_through(self.committed())
            && self.may_campaign();
        if can && let Err(error) = self.node.campaign() {
            tracing::warn!(%error, "failed to start a leader election");
        }
    }

    /// raft-rs reads all committed entries that are not applied yet into memory, to look for membership changes. And it
    /// makes a sole voter the leader on the spot, and expects its whole log to be on disk then.
    pub(super) fn may_campaign(&self) -> bool {
        let log = &self.raft().raft_log;
        !self.elections.disk_hangs
            && !self.elections.is_excluded
            && self.elections.abstains == 0
            && self.has_newest_log()
            && log.committed.saturating_sub(log.applied) <= limits::CAMPAIGN_GAP_MAX
            && (!self.membership.is_sole_voter() || log.persisted == log.last_index())
    }

    /// Without pre-vote and a leader, this member raises its term at each timeout. It sends that term only to the
    /// voters that it knows. A newer voter may need its vote, and would never reach the term by its own timeouts.
    pub(super) fn is_from_lagging_candidate(&self, message: &Message) -> bool {
        let raft = self.raft();
        !raft.pre_vote
            && message.get_msg_type() == MessageType::MsgRequestVote
            && message.term < raft.term
            && raft.leader_id == INVALID_ID
    }

    /// Like each vote, the response is sent once its term is durable.
    pub(super) fn reject_vote(&mut self, request: &Message) {
        let raft = &mut self.node.raft;
        let mut response = Message::default();
        response.set_msg_type(MessageType::MsgRequestVoteResponse);
        (response.from, response.to) = (raft.id, request.from);
        (response.term, response.reject) = (raft.term, true);
        raft.msgs.push(response);
    }

    /// Takes the commit of a removal from an admitted message that is no append. Without it, this member would need a
    /// quorum of the former voters.
    pub(super) fn learn_commit(&mut self, message: &mut Message) {
        use MessageType::*;
        match message.get_msg_type() {
            // It may overtake the append which commits the leader's removal. The new term would reject that append.
            MsgTimeoutNow => {
                // An entry of the leader's own term proves that the logs match through it.
                let log = &mut self.node.raft.raft_log;
                log.maybe_commit(message.commit, message.term);
            }
            MsgRequestVote
            | MsgRequestPreVote
            | MsgRequestVoteResponse
            | MsgRequestPreVoteResponse => self.learn_commit_from_vote(message),
            _ => {}
        }
    }

    /// A vote names the sender's last committed entry, unless it is etcd's. raft-rs must not see that, because it would
    /// read all newly committed entries at once.
    fn learn_commit_from_vote(&mut self, vote: &mut Message) {
        let (index, term) = (take(&mut vote.commit), take(&mut vote.commit_term));
        let has_removal = (self.membership).has_removal_in(self.committed(), Index(index));
        if !has_removal || term == 0 || self.leads() {
            return;
        }
        let raft = &mut self.node.raft;
        if raft.raft_log.maybe_commit(index, term) && raft.state != StateRole::Follower {
            // The voters must not change during an election.
            raft.become_follower(raft.term, INVALID_ID);
        }
    }

    /// raft-rs does not campaign before it has applied what is committed of the membership, and forgets that it was
    /// called. A leader that was removed calls its successor at that very moment.
    pub(super) fn is_early(&self, message: &Message) -> bool {
        message.get_msg_type() == MessageType::MsgTimeoutNow
            && self.membership.any_unapplied_through(self.committed())
    }

    /// A connection with a member of this cluster stands, or has ended. Whoever is connected is listened to, as it may
    /// have been added by a change that has not come here yet.
    ///
    /// `--initial-election-tick-advance`: as soon as there are enough members for an election, the first one comes
    /// after what is left of the timeout when a leader would have been heard from.
    pub(crate) fn connection(&mut self, member: MemberId, stands: bool) {
        if !stands {
            self.connected.remove(&member);
            return;
        }
        self.connected.insert(member);
        let voters = &self.membership.conf().state.voters;
        let reached = voters
            .iter()
            .filter(|id| self.connected.contains(&MemberId(**id)));
        if self.elections.advance && reached.count() >= voters.len() / 2 {
            self.elections.advance = false;
            let raft = &mut self.node.raft;
            if raft.state == StateRole::Follower && raft.leader_id == INVALID_ID {
                raft.election_elapsed += raft.election_timeout().saturating_sub(2);
            }
        }
    }
}
