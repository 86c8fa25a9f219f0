//! The inputs of the core that a read lease adds: the time at which a message arrives, and the capabilities of peers.

use crate::actor::Raft;
use crate::core::Core;
use actix::{Context, Handler};
use raft::eraftpb::Message;
use rusd_messages::cells::capabilities::Capability;
use rusd_messages::cells::connections::Connections;
use rusd_messages::{Clock, MemberId};
use std::sync::Arc;

/// Sent once, by [`Started::enable_read_lease`](crate::Started::enable_read_lease).
pub(crate) struct LeaseInputs {
    pub(crate) clock: Clock,
    pub(crate) connections: Arc<Connections>,
}

impl actix::Message for LeaseInputs {
    type Result = ();
}

impl Handler<LeaseInputs> for Raft {
    type Result = ();

    fn handle(&mut self, inputs: LeaseInputs, context: &mut Context<Self>) {
        self.lease = Some(inputs);
        self.input(0, context, Core::enable_read_lease);
    }
}

impl Raft {
    /// The input for a message that has arrived. Only a member with read leases reads the clock for it.
    pub(crate) fn stepping(&self) -> impl FnOnce(&mut Core, Message) + use<> {
        let now_ms = self.lease.as_ref().map(|lease| lease.clock.now_ms());
        move |core: &mut Core, message: Message| match now_ms {
            Some(now_ms) => core.step_at(message, now_ms),
            None => core.step(message),
        }
    }

    /// The input for a new connection.
    pub(crate) fn connecting(&self) -> impl FnOnce(&mut Core, MemberId) + use<> {
        let connections = self.lease.as_ref().map(|lease| lease.connections.clone());
        move |core: &mut Core, member: MemberId| {
            let supports =
                connections.is_some_and(|all| all.supports(member, Capability::ReadLease));
            core.connection(member, true);
            core.peer_supports_read_lease(member, supports);
        }
    }
}
