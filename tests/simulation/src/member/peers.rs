//! What `src/peer` does: whom a member listens to, and how Raft's messages leave and arrive.

use super::Process;
use super::message::Message;
use crate::clock::{Micros, ms};
use crate::host::{Event, Host};
use crate::network::{Party, number};
use crate::planted::Planted;
use raft::eraftpb::{Entry, MessageType};
use rusd_messages::cells::capabilities::Capabilities;
use rusd_messages::participation::Verdict;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::{Index, MemberId, Published, Term};
use rusd_proto::Incarnation;
use rusd_raft::PeerMessage;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a member that was removed is still listened to.
const LAST_WORDS_MS: u64 = 1_000;

/// What a process shows to the others.
#[derive(Clone, Copy)]
pub struct Identity {
    pub member: MemberId,
    pub incarnation: Incarnation,
    pub capabilities: Capabilities,
}

/// The other members, as one knows them.
#[derive(Default)]
pub struct Peers {
    pub published: Arc<Published>,
    /// Since when each removal is known.
    removed_us: BTreeMap<MemberId, Micros>,
    /// Since when each connection stands, by the clock of this process.
    pub connected: BTreeMap<MemberId, u64>,
    /// The name of the newest read round, for a planted bug.
    newest_round: Vec<Entry>,
}

impl Peers {
    /// Goes by the applied state.
    pub fn follow(&mut self, published: Arc<Published>, now_us: Micros) {
        for id in &published.removed {
            self.removed_us.entry(*id).or_insert(now_us);
        }
        self.published = published;
    }

    /// Whether a member was removed, and has had its last words.
    fn is_gone(&self, member: MemberId, now_us: Micros) -> bool {
        let removed_us = self.removed_us.get(&member);
        removed_us.is_some_and(|removed_us| now_us > removed_us + ms(LAST_WORDS_MS))
    }

    /// Whether a process has less data than its member is known to have had.
    fn has_lost_data(&self, other: Identity) -> bool {
        let known = self.published.incarnations.get(&other.member);
        known.is_some_and(|known| other.incarnation.has_lost(*known))
    }

    /// Whether the applied state has a member.
    pub fn lists(&self, member: MemberId) -> bool {
        let mut members = self.published.members.iter();
        members.any(|listed| listed.id == member.0)
    }

    /// What a process is told when it dials.
    pub fn verdict_on(&self, other: Identity) -> Verdict {
        if self.published.removed.contains(&other.member) {
            Verdict::Removed
        } else if self.has_lost_data(other) {
            Verdict::LostData
        } else {
            Verdict::NoObjection
        }
    }

    /// Whether some start of a member is known.
    pub fn remembers(&self, member: MemberId) -> bool {
        self.published.incarnations.contains_key(&member)
    }

    /// Whether a process is neither listened nor talked to.
    pub fn refuses(&self, other: Identity, now_us: Micros) -> bool {
        self.is_gone(other.member, now_us) || self.has_lost_data(other)
    }
}

impl Process {
    /// Tells Raft of a connection that has begun or ended.
    pub fn connection(&mut self, member: MemberId, peer: Option<Identity>, host: &mut Host) {
        let stands = peer.is_some();
        if stands != self.peers.connected.contains_key(&member) {
            let now_ms = self.now_ms(host);
            match stands {
                true => self.peers.connected.insert(member, now_ms),
                false => self.peers.connected.remove(&member),
            };
            host.send(
                Party::Peers,
                Party::Raft,
                Message::Connection(member, stands),
            );
            if let Some(peer) = peer {
                host.send(
                    Party::Peers,
                    Party::Raft,
                    Message::Announced(member, peer.capabilities),
                );
            } else if host.random.percent(50) {
                // Also after a cut: a proxy may refuse for a member that runs.
                host.tally.count("connections refused");
                host.send(Party::Peers, Party::Raft, Message::Refused(member));
            }
        }
    }

    /// Puts a message of Raft on its way.
    pub(super) fn post(&mut self, message: PeerMessage, host: &mut Host) {
        self.tamper_with_sent(&message, host);
        self.observe_for_lease_bugs(&message, host);
        let (from, to, kind) = (self.identity, MemberId(message.to), message.get_msg_type());
        if kind == MessageType::MsgSnapshot {
            let wanted = SendSnapshot {
                member: to,
                term: Term(message.term),
                log_begins_after: Index(message.get_snapshot().get_metadata().index),
            };
            return self.send_snapshot(wanted, host);
        }
        let message = Box::new(message);
        if kind == MessageType::MsgTimeoutNow && host.has_read_leases && host.fails(50) {
            // Often the leader has aborted the transfer by then.
            host.mark("transfers delayed");
            let after_us = host.random.within(ms(700)..ms(2_000));
            return host.clock.after(after_us, Event::Peer(from, message));
        }
        if kind == MessageType::MsgPropose && host.fails(3) {
            // Long enough for several terms, restarts and snapshots.
            host.tally.count("proposals delayed");
            let after_us = host.random.within(0..ms(10_000));
            return host.clock.after(after_us, Event::Peer(from, message));
        }
        // A forwarded proposal is delivered at most once.
        let may_repeat = kind != MessageType::MsgPropose || host.has(Planted::RepeatedProposal);
        if may_repeat && let Some(after_us) = host.weather.echo_us(&mut host.random) {
            host.clock
                .after(after_us, Event::Peer(from, message.clone()));
        }
        let (way, now_us) = ((host.member, number(to)), host.now_us());
        match host.weather.arrival_us(way, kind, now_us, &mut host.random) {
            Some(at_us) => host.clock.at(at_us, Event::Peer(from, message)),
            None if host.random.percent(30) => {
                host.send(Party::Peers, Party::Raft, Message::Unreachable(to))
            }
            None => {}
        }
    }

    fn tamper_with_sent(&mut self, message: &PeerMessage, host: &mut Host) {
        match (host.planted, message.get_msg_type()) {
            (Some(Planted::RepeatedReadContext), MessageType::MsgReadIndex) => {
                self.peers.newest_round = message.entries.to_vec();
            }
            (Some(Planted::AcknowledgedBeforeCommit), MessageType::MsgAppend) => {
                let answer = PeerMessage {
                    msg_type: MessageType::MsgAppendResponse,
                    from: message.to,
                    to: message.from,
                    term: message.term,
                    index: message.index + message.entries.len() as u64,
                    ..PeerMessage::default()
                };
                host.send(Party::Peers, Party::Raft, Message::Step(Box::new(answer)));
            }
            _ => {}
        }
    }

    /// What planted bugs make of a message that has arrived.
    pub(super) fn tamper_with_received(&self, message: &mut PeerMessage, host: &Host) {
        match (host.planted, message.get_msg_type()) {
            (Some(Planted::RepeatedReadContext), MessageType::MsgReadIndexResp) => {
                message.set_entries(self.peers.newest_round.clone().into());
            }
            (Some(Planted::StaleMessageWithNewTerm), _) if message.term > 0 => {
                message.term = message.term.max(self.status.term().0);
            }
            _ => {}
        }
    }
}
