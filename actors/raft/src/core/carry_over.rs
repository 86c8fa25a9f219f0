//! Carries this member's proposals over a change of leader, so that each is applied at most once.
//!
//! A *bound* proposal can enter the log only in the term in which it was submitted. Terms never fall along a log. So
//! once an entry of a later term is applied, a bound proposal that has not appeared never will, and is submitted again.
//!
//! An unbound proposal may still be relayed to the new leader, and a snapshot may hide one that was applied. Those are
//! never repeated. They fail one election timeout after the new term's first entry.
//!
//! On the wire, a bound proposal has its term in both `term` and `log_term`. The addressee may restart as another
//! program before it arrives. etcd ignores one of an old term.

use super::Core;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::{Index, MemberId, Term};
use std::collections::BTreeMap;

/// See the module.
#[derive(Default)]
pub(super) struct CarryOver {
    /// Whether each member ran rusd when it last connected. It outlasts the connection to a leader that dies.
    peers: BTreeMap<MemberId, bool>,
    /// The bound proposals of earlier terms have been submitted again.
    term: Term,
    doubt: Option<Doubt>,
}

/// What the unbound proposals of earlier terms wait for before they fail.
#[derive(Clone, Copy)]
enum Doubt {
    Time(u64),
    /// The end of the log at that time. A proposal in the log is only slow.
    Entry(Index),
}

pub(super) fn is_bound(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgPropose
        && message.term > 0
        && message.log_term == message.term
}

impl Core {
    /// Records whether a member runs rusd, on a new connection.
    pub fn peer_announced(&mut self, member: MemberId, is_rusd: bool) {
        let peers = &mut self.carry_over.peers;
        peers.retain(|peer, _| self.gate.knows(*peer));
        peers.insert(member, is_rusd);
    }

    pub(super) fn is_rusd(&self, member: MemberId) -> bool {
        self.carry_over.peers.get(&member) == Some(&true)
    }

    /// Whether the leader runs rusd, and no member is known to run etcd.
    pub(super) fn binds_proposals(&self) -> bool {
        let binds = |peer: MemberId| self.is_rusd(peer);
        let mut peers = self.carry_over.peers.iter();
        (self.gate.leads() || self.gate.standing().leader.is_some_and(binds))
            && peers.all(|(peer, is_rusd)| *is_rusd || !self.gate.knows(*peer))
    }

    /// Call it after entries were handed to the state machine. True if proposals are to be submitted again.
    pub(super) fn repeat_lost_proposals(&mut self) -> bool {
        let term = self.applying.handed_term;
        if term.0 <= self.carry_over.term.0 {
            return false;
        }
        self.carry_over.term = term;
        let repeats = self.proposals.hold_again(term);
        let doubt = Doubt::Time(self.now_ms + self.config.election_ms);
        self.carry_over.doubt = self.proposals.any_submitted_before(term).then_some(doubt);
        repeats
    }

    /// Call it once per heartbeat.
    pub(super) fn fail_doubtful_proposals(&mut self) {
        let doubt = &mut self.carry_over.doubt;
        if matches!(doubt, Some(Doubt::Time(at_ms)) if self.now_ms >= *at_ms) {
            *doubt = Some(Doubt::Entry(self.gate.last()));
        }
        if matches!(doubt, Some(Doubt::Entry(index)) if self.applying.handed_through() >= *index) {
            *doubt = None;
            self.proposals.fail_submitted_before(self.carry_over.term);
        }
    }

    pub(super) fn has_doubtful_proposals(&self) -> bool {
        self.carry_over.doubt.is_some()
    }
}
