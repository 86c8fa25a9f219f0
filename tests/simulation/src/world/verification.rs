//! What `server/peer/src/vetting.rs` does: it reports each process that it meets to Raft, and enforces the judgement.

use super::World;
use crate::member::message::{Input, Message};
use crate::member::peers::Headers;
use crate::network::{MemberNumber, Party, number};
use crate::planted::Planted;
use rusd_messages::Reply;
use rusd_messages::vetting::{Contact, Found, Judgement, Sighting};

impl World {
    /// Reports a contact to the Raft of a member. None if that is stalled: it gets the report later, and too late.
    pub(super) fn judge(
        &mut self,
        member: MemberNumber,
        other: Headers,
        contact: Contact,
    ) -> Option<Judgement> {
        let (own, peer) = (self.process(member)?, other.identity.member);
        let (applied, state) = (own.status.raft.applied(), own.peers.published.clone());
        let seen = Sighting::new(peer, other.process, contact, applied, state, own.serves);
        let (reply, mut pending) = Reply::channel();
        let (from, to) = (Party::Peers, Party::Raft);
        let message = Message::Sighting(Box::new(seen), reply);
        self.input(member, Input::Message { from, to, message });
        self.process(member)?;
        let judgement = pending.now()?.ok()?;
        self.host.note(format_args!("judges {peer}: {judgement:?}"));
        match judgement {
            Judgement::LostData if self.host.has(Planted::LostDataAccepted) => {
                return Some(Judgement::Accepted);
            }
            Judgement::LostData => self.host.tally.count("processes refused: lost data"),
            Judgement::Unconfirmed => self.host.tally.count("processes refused: unconfirmed"),
            Judgement::Superseded => self.host.tally.count("processes refused: superseded"),
            _ => {}
        }
        Some(judgement)
    }

    /// A request comes to a member, which may call back. None if the caller gets no judgement.
    pub(super) fn judge_caller(
        &mut self,
        member: MemberNumber,
        caller: Headers,
    ) -> Option<Judgement> {
        if self
            .process(member)?
            .peers
            .has_removed(caller.identity.member)
        {
            return None;
        }
        let called = |found| Contact::Called {
            at_own_url: true,
            found,
        };
        let judgement = self.judge(member, caller, called(None))?;
        if judgement != Judgement::CallBack {
            return Some(judgement);
        }
        self.host.tally.count("calls back");
        let at_url = number(caller.identity.member);
        let found = match self
            .process(at_url)
            .filter(|_| self.can_dial(member, at_url))
        {
            Some(it) if it.identity.incarnation == caller.identity.incarnation => Found::Caller,
            Some(_) => Found::Twin,
            None => Found::Nobody,
        };
        self.judge(member, caller, called(Some(found)))
    }

    /// Whether a member serves a request that changes something.
    pub(super) fn accepts(&mut self, member: MemberNumber, caller: Headers) -> bool {
        !self.host.weather.has_firewall(member, self.host.now_us())
            && self.judge_caller(member, caller) == Some(Judgement::Accepted)
    }
}
