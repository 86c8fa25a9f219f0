//! What takes two members: connections, and what one learns of itself from the other.

use super::World;
use crate::clock::ms;
use crate::host::Event;
use crate::member::message::{Input, Message};
use crate::member::peers::Identity;
use crate::network::{MemberNumber, Party, id, number};
use crate::planted::Planted;
use rusd_messages::MemberId;
use rusd_messages::participation::{PeerVerdict, Verdict};
use rusd_raft::PeerMessage;

const DIAL_INTERVAL_MS: u64 = 200;

impl World {
    /// Whether what a process has sent comes to a member. The sender may have ended meanwhile.
    pub(super) fn reaches(&self, from: Identity, to: MemberNumber) -> bool {
        let (sender, now_us) = (number(from.member), self.host.now_us());
        self.process(to).is_some_and(|receiver| {
            !self.host.weather.is_cut(sender, to, now_us)
                && !receiver.peers.refuses(from, now_us)
                && self
                    .process(sender)
                    .is_none_or(|sender| !sender.peers.refuses(receiver.identity, now_us))
        })
    }

    pub(super) fn deliver(&mut self, sender: Identity, message: Box<PeerMessage>) {
        let member = number(MemberId(message.to));
        if self.reaches(sender, member) {
            self.stall_transferring_leader(sender, &message);
            let (from, to, message) = (Party::Peers, Party::Raft, Message::Step(message));
            self.input(member, Input::Message { from, to, message });
        }
    }

    pub(super) fn dial(&mut self) {
        self.host.clock.after(ms(DIAL_INTERVAL_MS), Event::Dial);
        for member in 0..self.members.len() {
            let Some(identity) = self.process(member).map(|process| process.identity) else {
                continue;
            };
            self.host.member = member;
            for other in (0..self.members.len()).filter(|other| *other != member) {
                let peer = self.process(other).map(|other| other.identity);
                let peer = peer.filter(|peer| self.reaches(*peer, member));
                let process = self.members[member].process.as_mut().unwrap();
                process.connection(id(other), peer, &mut self.host);
                self.report_verdict(identity, other);
            }
            self.exit_if_removed(member);
        }
    }

    /// Tells the members actor the outcome of dialling another member. A partition gives no answer.
    fn report_verdict(&mut self, own: Identity, other: MemberNumber) {
        let (member, now_us) = (number(own.member), self.host.now_us());
        let process = self.process(member).unwrap();
        let is_dialled = process.peers.lists(id(other)) || !process.peers.lists(own.member);
        if !is_dialled || self.host.weather.is_cut(other, member, now_us) {
            return;
        }
        let verdict = match self.process(other).map(|other| other.peers.verdict_on(own)) {
            Some(Verdict::Removed) if !self.may_leave() || self.is_contradicted(own) => {
                Verdict::NoObjection
            }
            verdict => verdict.unwrap_or(Verdict::NoObjection),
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
        let (process, roster) = (self.process(member).unwrap(), self.host.checks.roster());
        let mut current = (0..self.members.len()).map(id).filter(|id| roster.has(*id));
        let is_stranded = roster.has_removed(id(member))
            && process.supervision.core.is_admitted()
            && !current.any(|peer| process.peers.lists(peer));
        if (process.supervision.may_exit || is_stranded) && self.may_leave() {
            self.host.mark("members left");
            self.members[member].is_retired = true;
            self.crash(member);
        }
    }

    /// Of two voters, the one that stays needs the other's vote until it knows for good of the removal. Nothing but
    /// `--force-new-cluster` helps if that one is gone by then, so here it waits.
    fn may_leave(&self) -> bool {
        let roster = self.host.checks.roster();
        match roster.voters()[..] {
            [last] => self.members[number(MemberId(last))]
                .disks
                .knows_of(roster.index),
            _ => true,
        }
    }
}
