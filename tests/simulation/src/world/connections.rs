//! What takes two members: connections, and what one learns of itself from the other.

use super::World;
use crate::checks::consensus;
use crate::clock::ms;
use crate::host::Event;
use crate::member::message::{Input, Message};
use crate::member::peers::{Identity, Parcel};
use crate::network::{MemberNumber, Party, id, number};
use crate::planted::Planted;
use crate::vetting;
use raft::eraftpb::MessageType;
use rusd_messages::MemberId;
use rusd_messages::health::Report;
use rusd_messages::participation::{PeerVerdict, Verdict};
use rusd_messages::vetting::{Contact, Judgement};
use rusd_raft::wire;

const DIAL_INTERVAL_MS: u64 = 200;
/// An open stream is probed every 4 seconds on average.
const PROBE_PERCENT: u64 = 5;

impl World {
    /// Whether what a process has sent comes to a member. The sender may have ended meanwhile.
    pub(super) fn reaches(&self, from: Identity, to: MemberNumber) -> bool {
        let (sender, now_us) = (number(from.member), self.host.now_us());
        self.process(to).is_some_and(|receiver| {
            !self.host.weather.is_cut(sender, to, now_us)
                && !receiver.peers.is_gone(from.member, now_us)
                && self
                    .process(sender)
                    .is_none_or(|sender| !sender.peers.is_gone(id(to), now_us))
        })
    }

    /// Whether a new connection gets a response. A cut in the other direction does not prevent that here.
    pub(super) fn can_dial(&self, member: MemberNumber, other: MemberNumber) -> bool {
        let (weather, now_us) = (&self.host.weather, self.host.now_us());
        !weather.is_cut(other, member, now_us) && !weather.has_firewall(other, now_us)
    }

    /// Without a stream, a message arrives in a request. The last ones of an ended process may still be on its stream.
    pub(super) fn deliver(
        &mut self,
        Parcel {
            headers,
            mut message,
        }: Parcel,
    ) {
        let (sender, member) = (headers.identity, number(MemberId(message.to)));
        if !self.reaches(sender, member) {
            return;
        }
        let disks = &self.members[member].disks;
        if !disks.is_wiped {
            consensus::received(&message, &disks.log);
        }
        let has_ended = self.running(sender).is_none();
        let peers = &self.process(member).unwrap().peers;
        let is_on_stream =
            peers.reads(sender) || has_ended && peers.streamed.contains(&sender.incarnation);
        if !is_on_stream {
            if !self.accepts(member, headers) {
                return;
            }
            if message.get_msg_type() == MessageType::MsgHeartbeat {
                message.commit = 0;
            }
        }
        self.stall_transferring_leader(sender, &message);
        let message = Box::new(wire::received(wire::sent(*message)).unwrap());
        let message = Message::Step((sender.member, sender.incarnation), message);
        let (from, to) = (Party::Peers, Party::Raft);
        self.input(member, Input::Message { from, to, message });
    }

    /// A report travels only on a stream.
    pub(super) fn deliver_report(
        &mut self,
        sender: Identity,
        member: MemberNumber,
        report: Box<Report>,
    ) {
        if self.reaches(sender, member) && self.process(member).unwrap().peers.reads(sender) {
            self.input(member, Input::Report(sender.member, report));
        }
    }

    pub(super) fn dial(&mut self) {
        self.host.clock.after(ms(DIAL_INTERVAL_MS), Event::Dial);
        for member in 0..self.members.len() {
            if self.process(member).is_none() {
                continue;
            }
            for other in (0..self.members.len()).filter(|other| *other != member) {
                let verdict = match self.keeps_stream(member, other) {
                    true => Some(Verdict::NoObjection),
                    false => self.open_stream(member, other),
                };
                self.report_verdict(member, other, verdict);
            }
            self.exit_if_removed(member);
        }
    }

    /// Probes the stream that a member reads, or ends it. False if there is none afterwards.
    fn keeps_stream(&mut self, member: MemberNumber, other: MemberNumber) -> bool {
        let own = self.process(member);
        let Some((own, stream)) =
            own.and_then(|it| Some((it, it.peers.connected.get(&id(other))?)))
        else {
            return false;
        };
        let peer = stream.peer;
        let is_open = !vetting::excludes(&own.status, peer.member, peer.incarnation)
            && self.reaches(peer, member)
            && self.running(peer).is_some();
        if !is_open {
            self.host.member = member;
            let own = self.members[member].process.as_mut().unwrap();
            own.disconnect(peer.member, &mut self.host);
        } else if self.host.random.percent(PROBE_PERCENT) {
            let headers = self.process(other).unwrap().headers();
            self.judge(member, headers, Contact::Probed);
        }
        is_open
    }

    /// Each side judges the other. Returns what the member learns about its data. A stalled Raft gives no response.
    fn open_stream(&mut self, member: MemberNumber, other: MemberNumber) -> Option<Verdict> {
        let own = self.process(member)?;
        let is_there = self.process(other).is_some() && self.can_dial(member, other);
        if !is_there || own.peers.has_removed(id(other)) {
            return Some(Verdict::NoObjection);
        }
        let theirs = self.judge_caller(other, own.headers())?;
        let headers = self.process(other)?.headers();
        let reported = matches!(theirs, Judgement::Forked | Judgement::Copy).then_some(theirs);
        let ours = self.judge(member, headers, Contact::Answered(reported));
        if (theirs, ours) == (Judgement::Accepted, Some(Judgement::Accepted)) {
            let own = self.members[member].process.as_mut().unwrap();
            own.connect(headers.identity, &mut self.host);
        }
        Some(match theirs {
            Judgement::LostData => Verdict::LostData,
            _ => Verdict::NoObjection,
        })
    }

    /// Tells the members actor the outcome of dialling another member. A partition gives no answer.
    fn report_verdict(
        &mut self,
        member: MemberNumber,
        other: MemberNumber,
        verdict: Option<Verdict>,
    ) {
        self.host.member = member;
        let Some(process) = self.process(member) else {
            return;
        };
        let own = process.identity;
        let is_dialled = process.peers.lists(id(other)) || !process.peers.lists(own.member);
        if !is_dialled || self.host.weather.is_cut(other, member, self.host.now_us()) {
            return;
        }
        let is_removed = self
            .process(other)
            .is_some_and(|it| it.peers.has_removed(own.member) && self.can_dial(member, other));
        let verdict = match verdict {
            _ if is_removed && self.is_contradicted(own) => Verdict::NoObjection,
            _ if is_removed => Verdict::Removed,
            Some(verdict) => verdict,
            None => return,
        };
        if verdict != Verdict::NoObjection || !process.supervision.core.is_admitted() {
            let peer = id(other);
            let message = Message::Verdict(PeerVerdict { peer, verdict });
            self.host.send(Party::Peers, Party::Members, message);
        }
    }

    /// With a planted bug: whether another member still lists one that is told of its removal.
    fn is_contradicted(&self, own: Identity) -> bool {
        let others = (0..self.members.len()).filter(|other| id(*other) != own.member);
        let mut others = others.filter_map(|other| self.process(other));
        self.host.has(Planted::ContradictedRemoval)
            && others.any(|other| other.peers.lists(own.member))
    }

    /// A removed member exits by itself. If all peers that it knows have left too, the operator has to stop it.
    fn exit_if_removed(&mut self, member: MemberNumber) {
        let (Some(process), roster) = (self.process(member), self.host.checks.roster()) else {
            return;
        };
        let mut current = (0..self.members.len()).map(id).filter(|id| roster.has(*id));
        let is_stranded = roster.has_removed(id(member))
            && process.supervision.core.is_admitted()
            && !current.any(|peer| process.peers.lists(peer));
        if process.supervision.may_exit || is_stranded {
            self.host.mark("members left");
            self.members[member].is_retired = true;
            self.crash(member);
        }
    }
}
