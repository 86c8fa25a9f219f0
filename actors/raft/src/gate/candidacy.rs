//! How long a candidate waits for votes. Each vote needs a sync, which may take longer than the election timeout.
//!
//! The timeout grows with each election that this member loses for lack of time. A known leader resets it. It applies
//! only while a quorum is connected. A candidate that waits longer repeats its requests, so a healed partition does not
//! wait for the long timeout. The repeats also keep its voters from campaigning.

use super::Gate;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::MemberId;

/// The timeout is so many times the normal one, by the number of failed elections.
const FACTORS: [usize; 4] = [1, 4, 8, 16];

/// See the module.
#[derive(Default)]
pub(super) struct Candidacy {
    term: u64,
    failures: usize,
    /// Whether the election of `term` has outlasted the normal timeout for lack of time.
    is_overdue: bool,
    /// Whether this member's own disk has hung in it.
    has_hung: bool,
    /// The last tick of it at which only the grown timeout kept this member waiting.
    waited_ticks: Option<usize>,
}

impl Gate {
    /// Whether this member is a candidate whose timeout has grown and not expired. Call it once per tick.
    pub(super) fn waits_for_votes(&mut self, normal_ticks: usize) -> bool {
        let (raft, own) = (&self.node.raft, &mut self.candidacy);
        if raft.state != StateRole::Candidate {
            return false;
        }
        if own.term != raft.term {
            *own = Candidacy {
                term: raft.term,
                failures: (own.failures + usize::from(own.is_overdue)).min(FACTORS.len() - 1),
                ..Candidacy::default()
            };
        }
        own.has_hung |= self.elections.disk_hangs;
        let voters = &self.membership.conf().state.voters;
        let mut reached = (voters.iter())
            .filter(|id| **id == raft.id || self.connected.contains(&MemberId(**id)));
        // A split vote also waits for a slow voter, which would otherwise grant all rivals' pre-votes at once.
        let has_quorum = reached.clone().count() > voters.len() / 2;
        let needs_time =
            has_quorum && (own.has_hung || reached.any(|id| !raft.prs().votes().contains_key(id)));
        let elapsed = raft.election_elapsed + 1;
        own.is_overdue |= needs_time && elapsed >= normal_ticks;
        let waits =
            needs_time && own.failures > 0 && elapsed < normal_ticks * FACTORS[own.failures];
        if waits && elapsed >= normal_ticks {
            own.waited_ticks = Some(elapsed);
        }
        // Rivals learn of a split vote at the same moment. So each adds the random part of its timeout.
        let random_ticks = normal_ticks - raft.election_timeout();
        if has_quorum && !needs_time {
            return own
                .waited_ticks
                .is_some_and(|it| elapsed <= it + random_ticks);
        }
        // A candidate that cannot sync must not hold up the others.
        if waits
            && !self.elections.disk_hangs
            && elapsed.is_multiple_of(raft.election_timeout() / 2)
        {
            self.repeat_vote_requests();
        }
        waits
    }

    fn repeat_vote_requests(&mut self) {
        let (own, raft) = (self.raft().id, &mut self.node.raft);
        for voter in self
            .membership
            .conf()
            .state
            .voters
            .iter()
            .filter(|it| **it != own)
        {
            let mut request = Message::default();
            request.set_msg_type(MessageType::MsgRequestVote);
            (request.from, request.to, request.term) = (own, *voter, raft.term);
            (request.index, request.log_term) =
                (raft.raft_log.last_index(), raft.raft_log.last_term());
            raft.msgs.push(request);
        }
    }
}
