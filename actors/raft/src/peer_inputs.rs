//! The inputs of the core that come from shared state: what the transport knows of peers, and when a message arrives.

use crate::actor::Raft;
use crate::core::{Core, LostData};
use actix::{Context, Handler};
use raft::eraftpb::Message;
use rusd_messages::Clock;
use rusd_messages::cells::capabilities::Capability;
use rusd_messages::cells::connections::Connections;
use rusd_messages::raft::PeerReport;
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
    /// The input for a message that has arrived. Only a member with read leases reads the clock for it.
    pub(crate) fn stepping(&self) -> impl FnOnce(&mut Core, Message) + use<> {
        let now_ms = self.peers.clock.map(|clock| clock.now_ms());
        move |core: &mut Core, message: Message| match now_ms {
            Some(now_ms) => core.step_at(message, now_ms),
            None => core.step(message),
        }
    }

    /// The input for a report of the transport.
    pub(crate) fn reporting(&self, report: PeerReport) -> impl FnOnce(&mut Core) + use<> {
        let connections = self.peers.connections.clone();
        move |core: &mut Core| match report {
            PeerReport::Connected(member) => {
                core.connection(member, true);
                if let Some(announced) = connections.capabilities(member) {
                    core.peer_announced(member, announced);
                    core.peer_supports_read_lease(
                        member,
                        announced.contains(Capability::ReadLease),
                    );
                }
            }
            PeerReport::Disconnected(member) => core.connection(member, false),
            PeerReport::Unreachable(member) if connections.take_refusal(member) => {
                core.connection_refused(member)
            }
            PeerReport::Unreachable(member) => core.unreachable(member),
            PeerReport::KnowsMore(_) => core.lost_data(LostData::Incarnation),
            PeerReport::Snapshot { member, arrived } => core.snapshot_sent(member, arrived),
        }
    }
}
