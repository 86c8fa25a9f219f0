//! The read lease (`--read-mode=lease`): a period in which no other member can be elected, so that the leader serves
//! linearizable reads without a ReadIndex round.
//!
//! ```text
//!   leader                                           follower
//!     MsgHeartbeat          index: time of sending --> promises not to vote, counted from the arrival
//!     MsgHeartbeatResponse  index: the same        <-- reject_hint: the length of the promise
//! ```
//!
//! Raft uses neither field in these messages. The leader counts each promise from the time of sending, by its own
//! clock, and shortens it to allow for drift. The lease lasts while the promises and the leader are a quorum. Any
//! quorum that elects another leader then needs a member that has promised, or this leader, which withdraws the lease
//! before its vote is sent. `gate/promise.rs` keeps the follower's promise.
//!
//! There is no lease:
//!
//! * before the leader has applied an entry of its term, because its commit index may be behind;
//! * while its log has an unapplied membership change, so that every possible electing quorum overlaps its own;
//! * for the rest of the term after it has sent `MsgTimeoutNow`, which can arrive long after the transfer was aborted.

use super::Core;
use crate::limits;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::{MemberId, Term};
use std::collections::BTreeMap;

/// The leader's part. See the module.
#[derive(Default)]
pub(super) struct ReadLease {
    is_enabled: bool,
    /// The connected members that have announced support, with their newest promise to this member.
    peers: BTreeMap<MemberId, Option<Grant>>,
    /// The last term in which this member has sent `MsgTimeoutNow`.
    transferred_in: Option<Term>,
}

/// A promise, as the leader counts it. Later ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    term: Term,
    expiry_ms: u64,
}

impl ReadLease {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            ..Self::default()
        }
    }

    /// Looks at messages that are about to be sent. `now_ms` may be stale, which only shortens the lease.
    pub(super) fn sends(&mut self, messages: &mut [Message], now_ms: u64) {
        if !self.is_enabled {
            return;
        }
        for message in messages {
            match message.get_msg_type() {
                MessageType::MsgHeartbeat if self.peers.contains_key(&MemberId(message.to)) => {
                    message.index = now_ms;
                }
                MessageType::MsgTimeoutNow => self.transferred_in = Some(Term(message.term)),
                _ => {}
            }
        }
    }

    /// The member's next process does not know of the promise.
    pub(super) fn forget_promise(&mut self, member: MemberId) {
        self.peers.entry(member).and_modify(|it| *it = None);
    }

    fn granted(&mut self, by: MemberId, term: Term, sent_ms: u64, promise_ms: u64) {
        let length_ms = promise_ms.min(limits::PROMISE_MS_MAX) * limits::READ_LEASE_PERCENT / 100;
        let expiry_ms = sent_ms + length_ms;
        if let Some(newest) = self.peers.get_mut(&by) {
            *newest = (*newest).max(Some(Grant { term, expiry_ms }));
        }
    }

    /// Until when the leader of `term` and the promises to it are a quorum of `voters`, which include the leader.
    fn expiry_ms(&self, term: Term, voters: &[u64]) -> Option<u64> {
        if !self.is_enabled || self.transferred_in == Some(term) {
            return None;
        }
        let expiries = || {
            let grants = voters
                .iter()
                .filter_map(|id| *self.peers.get(&MemberId(*id))?);
            grants.filter(|it| it.term == term).map(|it| it.expiry_ms)
        };
        let has_quorum = |at: &u64| expiries().filter(|it| it >= at).count() >= voters.len() / 2;
        expiries().filter(has_quorum).max()
    }
}

impl Core {
    /// Whether [`Core::step`] needs the time of each message.
    pub(crate) fn has_read_lease(&self) -> bool {
        self.lease.is_enabled
    }

    /// Records whether a member has announced support for read leases on its current connection. The promises of a
    /// member stop counting when its connection ends, because it may return as a program that does not keep them.
    pub fn peer_supports_read_lease(&mut self, member: MemberId, supports: bool) {
        if supports {
            self.lease.peers.entry(member).or_default();
        } else {
            self.lease.peers.remove(&member);
        }
    }

    /// Steps raft-rs, and gives or counts a promise. `now_ms` was read after the message arrived. The time of the last
    /// tick would not do: after a pause of the process, a promise counted from it could expire at once.
    pub(super) fn step_at(&mut self, message: Message, now_ms: u64) {
        let (kind, from, term) = (message.get_msg_type(), message.from, message.term);
        let (sent_ms, promise_ms) = (message.index, message.reject_hint);
        let counts = self.lease.is_enabled && sent_ms > 0 && self.gate.hears(&message);
        self.gate.promise.advance(now_ms);
        self.step_raft(message);
        if !counts || self.is_passive() {
            return;
        }
        match kind {
            MessageType::MsgHeartbeat => self.promise(from, term, sent_ms, now_ms),
            MessageType::MsgHeartbeatResponse if self.leads_in(term) && sent_ms <= now_ms => {
                self.lease
                    .granted(MemberId(from), Term(term), sent_ms, promise_ms);
            }
            _ => {}
        }
    }

    /// A term has one leader and one process of it, so a timestamp of that term is by this process's clock.
    fn leads_in(&self, term: u64) -> bool {
        self.gate.leads() && self.gate.standing().term == Term(term)
    }

    fn promise(&mut self, leader: u64, term: u64, sent_ms: u64, now_ms: u64) {
        let length_ms = self.config.election_ms * limits::PROMISE_PERCENT / 100;
        let length_ms = length_ms.min(limits::PROMISE_MS_MAX);
        if let Some(response) = self.gate.heartbeat_response(leader, term) {
            (response.index, response.reject_hint) = (sent_ms, length_ms);
            self.gate.promise.extend(now_ms, length_ms);
        }
    }

    /// Publishes or withdraws the lease. `leads`: this member leads, and has applied an entry of its term.
    pub(super) fn publish_read_lease(&self, leads: bool) {
        let membership = self.gate.membership();
        let may_hold = leads && !self.is_passive() && !membership.is_changing();
        let (term, voters) = (self.standing.term, &membership.conf().state.voters);
        let expiry_ms = may_hold.then(|| self.lease.expiry_ms(term, voters));
        self.status.set_lease_expiry(expiry_ms.flatten());
    }
}
