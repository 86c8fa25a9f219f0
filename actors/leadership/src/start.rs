//! How the leadership actor is started, and what it receives.

use crate::actor::{Leadership, Links};
use crate::metrics;
use crate::priority::PriorityConfig;
use actix::ArbiterHandle;
use rusd_messages::leadership::{HandOver, Joined, Notice};
use rusd_messages::members::MembersChanged;
use rusd_messages::{Mailbox, Port, RoleChanged, Stop, Tick};

/// Changes of members and alarms are rare; the credits of Apply bound them.
const CHANGES_QUEUE: usize = 4_096;
/// Each peer sends one notice per election timeout.
const NOTICES_QUEUE: usize = 64;
/// Role changes come seconds apart.
const ROLES_QUEUE: usize = 64;

/// What the leadership actor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// From the state machine.
    pub changed: Port<MembersChanged>,
    /// From Raft.
    pub role: Port<RoleChanged>,
    /// From the members actor.
    pub joined: Port<Joined>,
    /// From the transport.
    pub notice: Port<Notice>,
    /// From the shutdown.
    pub hand_over: Port<HandOver>,
    /// Time, for an actor that does not tick itself.
    pub tick: Port<Tick>,
    /// Ends the actor.
    pub stop: Port<Stop>,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Leadership>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        changed: mailbox.port("leadership_changed", CHANGES_QUEUE),
        role: mailbox.port("leadership_role", ROLES_QUEUE),
        joined: mailbox.port("leadership_joined", 1),
        notice: mailbox.port("leadership_notice", NOTICES_QUEUE),
        hand_over: mailbox.port("leadership_hand_over", 1),
        tick: mailbox.port("leadership_tick", 1),
        stop: mailbox.port("leadership_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on an arbiter, which it may share.
pub fn start(
    mailbox: Mailbox<Leadership>,
    arbiter: &ArbiterHandle,
    config: PriorityConfig,
    links: Links,
) {
    metrics::init(config.priority);
    let changed = mailbox.port("leadership_health", 1);
    mailbox.start(arbiter, Leadership::new(config, links, changed));
}
