//! What the members actor's shell does with the core that decides on admission, removal and lost data.

use super::disks::Disks;
use super::message::Message;
use super::{ELECTION_MS, Process};
use crate::host::Host;
use crate::network::Party;
use crate::planted::Planted;
use rusd_members::participation::{Effect, Participation, ParticipationConfig};
use rusd_messages::MemberId;
use rusd_messages::participation::Ruling;
use rusd_state::StateMachine;

pub struct Supervision {
    pub core: Participation,
    /// It was removed, and has waited for its peers to learn of that.
    pub may_exit: bool,
    /// It knows of its removal.
    pub is_removed: bool,
    must_not_vote: bool,
}

impl Supervision {
    pub fn start(disks: &Disks, machine: &StateMachine, now_ms: u64, host: &Host) -> Self {
        let stored = machine.members().list().iter().map(|member| member.id);
        let peers = stored.chain(disks.log.durable_members());
        let config = ParticipationConfig {
            member: disks.id,
            incarnation: disks.incarnation,
            peers: peers.map(MemberId).collect(),
            // Only one member is forced here, so a poll would tell it nothing.
            former_peers: Vec::new(),
            bootstrapped_ms_ago: None,
            has_overruled: false,
            timeout_ms: 1_000 + ELECTION_MS,
        };
        Self {
            core: Participation::new(config, now_ms),
            may_exit: false,
            is_removed: false,
            must_not_vote: host.checks.must_not_vote(disks),
        }
    }
}

impl Process {
    /// Gives the core what concerns it of a message to the members actor. True if this member may serve.
    pub(super) fn supervise(&mut self, message: &Message, host: &mut Host) -> bool {
        let core = &mut self.supervision.core;
        match message {
            Message::Tick(now_ms) => core.tick(*now_ms),
            Message::Members(published) => {
                if self.status.raft.vetted.read(|it| it.was_admitted) {
                    core.expect_foreign_starts();
                }
                core.changed(published.clone());
            }
            Message::Verdict(verdict) => {
                core.logged_removal(self.status.raft.vetted.read(|it| it.has_own_removal));
                core.heard(verdict.clone());
            }
            _ => {}
        }
        let member = self.identity.member;
        for effect in core.effects() {
            match effect {
                Effect::Rule(ruling) => {
                    let is_wrong = ruling == Ruling::Admitted && self.supervision.must_not_vote;
                    assert!(!is_wrong, "{member} was forced out, and may vote");
                    host.send(Party::Members, Party::Raft, Message::Ruling(ruling));
                }
                Effect::Removed(_) => {
                    let was_removed = host.checks.roster().has_removed(member);
                    assert!(was_removed, "{member} stops, and was not removed");
                    (self.serves, self.supervision.is_removed) = (false, true);
                }
                Effect::Exit => self.supervision.may_exit = true,
                Effect::Delayed(_) => {
                    host.mark("exits delayed for the remaining voters");
                    self.supervision.may_exit = host.has(Planted::ExitWithoutQuorum);
                }
                Effect::Poll(_) => {}
            }
        }
        self.supervision.core.is_admitted()
    }
}
