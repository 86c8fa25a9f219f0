//! How the consistency actor is started, and what it receives.

use crate::actor::{Consistency, Links};
use crate::checker::Checker;
use actix::ArbiterHandle;
use rusd_messages::members::MembersChanged;
use rusd_messages::{Mailbox, Port, RoleChanged, Stop, Tick};

/// Changes of members and alarms are rare; the credits of Apply bound them.
const CHANGES_QUEUE: usize = 4_096;
/// Role changes come seconds apart.
const ROLES_QUEUE: usize = 64;

/// What the consistency actor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// Members and alarms, from the state machine.
    pub changed: Port<MembersChanged>,
    /// The leader, from Raft.
    pub role: Port<RoleChanged>,
    /// Time, about ten times a second. Replies of the transport are read at the next tick.
    pub tick: Port<Tick>,
    /// Ends the actor.
    pub stop: Port<Stop>,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Consistency>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        changed: mailbox.port("consistency_changed", CHANGES_QUEUE),
        role: mailbox.port("consistency_role", ROLES_QUEUE),
        tick: mailbox.port("consistency_tick", 1),
        stop: mailbox.port("consistency_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on an arbiter, which it may share.
pub fn start(
    mailbox: Mailbox<Consistency>,
    arbiter: &ArbiterHandle,
    checker: Checker,
    links: Links,
) {
    mailbox.start(arbiter, Consistency::new(checker, links));
}
