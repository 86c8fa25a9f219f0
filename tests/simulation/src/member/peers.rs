//! What `server/peer` does: whom a member listens to, and how Raft's messages leave and arrive.

use super::Process;
use super::message::Message;
use crate::clock::{Micros, ms};
use crate::host::{Event, Host};
use crate::network::{Party, number};
use crate::planted::Planted;
use crate::vetting;
use raft::eraftpb::{Entry, MessageType};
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
    pub is_rusd: bool,
}

/// The headers of a request or a response.
#[derive(Clone, Copy)]
pub struct Headers {
    pub identity: Identity,
    pub process: rusd_messages::vetting::Process,
}

/// A message of Raft on its way. Its headers count if it arrives in a request, and not on a stream.
#[derive(Clone)]
pub struct Parcel {
    pub headers: Headers,
    pub message: Box<PeerMessage>,
}

/// A stream that this process has dialled, and reads.
#[derive(Clone, Copy)]
pub struct Stream {
    pub peer: Identity,
    /// By the clock of this process.
    pub since_ms: u64,
}

/// The other members, as one knows them.
#[derive(Default)]
pub struct Peers {
    pub published: Arc<Published>,
    /// Since when each removal is known.
    removed_us: BTreeMap<MemberId, Micros>,
    pub connected: BTreeMap<MemberId, Stream>,
    /// The processes whose streams it has ever read.
    pub streamed: Vec<Incarnation>,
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
    pub fn is_gone(&self, member: MemberId, now_us: Micros) -> bool {
        let removed_us = self.removed_us.get(&member);
        removed_us.is_some_and(|removed_us| now_us > removed_us + ms(LAST_WORDS_MS))
    }

    /// Whether the applied state has a member.
    pub fn lists(&self, member: MemberId) -> bool {
        let mut members = self.published.members.iter();
        members.any(|listed| listed.id == member.0)
    }

    /// Whether the applied state has the removal of a member.
    pub fn has_removed(&self, member: MemberId) -> bool {
        self.published.removed.contains(&member)
    }

    /// Whether some start of a member is known.
    pub fn remembers(&self, member: MemberId) -> bool {
        self.published.incarnations.contains_key(&member)
    }

    /// Whether a stream from a process is open.
    pub fn reads(&self, sender: Identity) -> bool {
        let stream = self.connected.get(&sender.member);
        stream.is_some_and(|it| it.peer.incarnation == sender.incarnation)
    }
}

impl Process {
    /// What it states about itself now.
    pub fn headers(&self) -> Headers {
        Headers {
            identity: self.identity,
            process: vetting::describe(self.identity.incarnation, &self.status),
        }
    }

    /// A stream from a process has opened.
    pub fn connect(&mut self, peer: Identity, host: &mut Host) {
        let (member, since_ms) = (peer.member, self.now_ms(host));
        self.peers
            .connected
            .insert(member, Stream { peer, since_ms });
        self.peers.streamed.push(peer.incarnation);
        host.send(Party::Peers, Party::Raft, Message::Connection(member, true));
        host.send(
            Party::Peers,
            Party::Raft,
            Message::Announced(member, peer.is_rusd),
        );
        self.wake_monitor(host);
    }

    /// The stream from a member has ended.
    pub fn disconnect(&mut self, member: MemberId, host: &mut Host) {
        self.peers.connected.remove(&member);
        host.send(
            Party::Peers,
            Party::Raft,
            Message::Connection(member, false),
        );
        if host.random.percent(50) {
            // Also after a cut: a proxy may refuse for a member that runs.
            host.tally.count("connections refused");
            host.send(Party::Peers, Party::Raft, Message::Refused(member));
        }
        self.wake_monitor(host);
    }

    /// Puts a message of Raft on its way.
    pub(super) fn post(&mut self, message: PeerMessage, host: &mut Host) {
        self.tamper_with_sent(&message, host);
        self.observe_for_lease_bugs(&message, host);
        let (to, kind) = (MemberId(message.to), message.get_msg_type());
        if kind == MessageType::MsgSnapshot {
            let wanted = SendSnapshot {
                member: to,
                term: Term(message.term),
                log_begins_after: Index(message.get_snapshot().get_metadata().index),
            };
            return self.send_snapshot(wanted, host);
        }
        let (headers, message) = (self.headers(), Box::new(message));
        let parcel = Box::new(Parcel { headers, message });
        if kind == MessageType::MsgTimeoutNow && host.has_read_leases && host.fails(50) {
            // Often the leader has aborted the transfer by then.
            host.mark("transfers delayed");
            let after_us = host.random.within(ms(700)..ms(2_000));
            return host.clock.after(after_us, Event::Peer(parcel));
        }
        if kind == MessageType::MsgPropose && host.fails(3) {
            // Long enough for several terms, restarts and snapshots.
            host.tally.count("proposals delayed");
            let after_us = host.random.within(0..ms(10_000));
            return host.clock.after(after_us, Event::Peer(parcel));
        }
        // A forwarded proposal is delivered at most once.
        let may_repeat = kind != MessageType::MsgPropose || host.has(Planted::RepeatedProposal);
        if may_repeat && let Some(after_us) = host.weather.echo_us(&mut host.random) {
            host.clock.after(after_us, Event::Peer(parcel.clone()));
        }
        let (way, now_us) = ((host.member, number(to)), host.now_us());
        match host.weather.arrival_us(way, kind, now_us, &mut host.random) {
            Some(at_us) => host.clock.at(at_us, Event::Peer(parcel)),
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
                let sender = (MemberId(message.to), Incarnation::default());
                host.send(
                    Party::Peers,
                    Party::Raft,
                    Message::Step(sender, Box::new(answer)),
                );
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
                message.term = message.term.max(self.status.raft.term().0);
            }
            _ => {}
        }
    }
}
