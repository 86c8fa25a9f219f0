//! What takes two members: connections, and what one learns of itself from the other.

use super::World;
use crate::clock::ms;
use crate::host::Event;
use crate::member::message::{Input, Message};
use crate::member::peers::Identity;
use crate::network::{MemberNumber, Party, id, number};
use rusd_messages::MemberId;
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
                let stands = self
                    .process(other)
                    .is_some_and(|other| self.reaches(other.identity, member));
                let process = self.members[member].process.as_mut().unwrap();
                process.connection(id(other), stands, &mut self.host);
            }
            self.hear_of_itself(identity);
        }
    }

    /// A process learns that it has lost data or was removed, from its own state or from whom it can reach.
    fn hear_of_itself(&mut self, own: Identity) {
        let (member, now_us) = (number(own.member), self.host.now_us());
        let reached = (0..self.members.len())
            .filter(|other| !self.host.weather.is_cut(*other, member, now_us));
        let mut reached = reached.filter_map(|other| self.process(other));
        if reached.clone().any(|other| other.peers.has_lost_data(own)) {
            self.host
                .send(Party::Peers, Party::Raft, Message::KnowsMore);
        } else if reached.any(|other| other.peers.is_gone(own.member, now_us)) && self.may_leave() {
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
