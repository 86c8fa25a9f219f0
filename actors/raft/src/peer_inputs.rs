//! The inputs of the core that come from shared state: what the transport knows of peers, and when a message arrives.

use crate::actor::Raft;
use crate::core::{Core, LostData};
use crate::gate::Refusal;
use crate::wire;
use actix::{Context, Handler};
use rusd_messages::cells::capabilities::Capability;
use rusd_messages::cells::connections::Connections;
use rusd_messages::raft::{PeerEvent, PeerReport, Step};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{Clock, MemberId};
use rusd_proto::Incarnation;
use rusd_proto::raftpb::MessageType;
use std::sync::Arc;

/// Sent before the actor is connected.
#[derive(Default)]
pub(crate) struct PeerInputs {
    /// Only with read leases.
    pub(crate) clock: Option<Clock>,
    pub(crate) connections: Arc<Connections>,
}

impl actix::Message for PeerInputs {
    type Result = ();
}

impl Handler<PeerInputs> for Raft {
    type Result = ();

    fn handle(&mut self, inputs: PeerInputs, context: &mut Context<Self>) {
        self.peers.connections = inputs.connections;
        if inputs.clock.is_some() {
            self.peers.clock = inputs.clock;
            self.input(0, context, Core::enable_read_lease);
        }
    }
}

impl Raft {
    /// Takes a message. Only a member with read leases reads the clock for it.
    pub(crate) fn step(
        &mut self,
        step: Step,
        sender: Option<(MemberId, Incarnation)>,
        context: &mut Context<Self>,
    ) {
        let bytes = step
            .message
            .entries
            .iter()
            .map(|entry| entry.data.len())
            .sum();
        if step.message.r#type == MessageType::MsgApp as i32 {
            self.withheld.extend(step.room);
        }
        let now_ms = self.peers.clock.map(|clock| clock.now_ms());
        let sender = sender.unwrap_or((MemberId(step.message.from), Incarnation::default()));
        self.input(bytes, context, |core| match wire::received(step.message) {
            Some(message) => core.step(message, sender, now_ms),
            None => core.refuse(Refusal::Type),
        });
    }

    pub(crate) fn take(&mut self, input: PeerInput, context: &mut Context<Self>) {
        match input {
            PeerInput::Step(step, member, process) => {
                self.step(step, Some((member, process)), context)
            }
            PeerInput::Sighting(seen, reply) => {
                self.input(0, context, |core| reply.send(core.judge(&seen)))
            }
            PeerInput::Snapshot(offer, source) => {
                self.input(0, context, |core| core.offer_snapshot(offer, &source))
            }
            PeerInput::Lineage(reply) => self.input(0, context, |core| reply.send(core.lineage())),
            PeerInput::Event(member, event) => self.peer_event(member, event, context),
        }
    }

    fn peer_event(&mut self, member: MemberId, event: PeerEvent, context: &mut Context<Self>) {
        let announced = self.peers.connections.capabilities(member);
        self.input(0, context, |core| match event {
            PeerEvent::Connected => {
                core.connection(member, true);
                if let Some(announced) = announced {
                    core.peer_announced(member, announced);
                    core.peer_supports_read_lease(
                        member,
                        announced.contains(Capability::ReadLease),
                    );
                }
            }
            PeerEvent::Disconnected => core.connection(member, false),
            PeerEvent::Unreachable => core.unreachable(member),
            PeerEvent::Refused => core.connection_refused(member),
        });
    }

    /// Takes a report of the snapshot actor, or of a transport that sends no [`PeerEvent`]s.
    pub(crate) fn report(&mut self, report: PeerReport, context: &mut Context<Self>) {
        let (member, event) = match report {
            PeerReport::Connected(member) => (member, PeerEvent::Connected),
            PeerReport::Disconnected(member) => (member, PeerEvent::Disconnected),
            PeerReport::Unreachable(member) if self.peers.connections.take_refusal(member) => {
                (member, PeerEvent::Refused)
            }
            PeerReport::Unreachable(member) => (member, PeerEvent::Unreachable),
            PeerReport::KnowsMore(_) => {
                return self.input(0, context, |core| core.lost_data(LostData::Incarnation));
            }
            PeerReport::Snapshot { member, arrived } => {
                return self.input(0, context, |core| core.snapshot_sent(member, arrived));
            }
        };
        self.peer_event(member, event, context);
    }
}
