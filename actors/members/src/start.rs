//! How the members actor is started, and what it receives.

use crate::actor::{Links, Members, Notifier};
use crate::core::Core;
use crate::metrics;
use crate::participation::Participation;
use crate::reconciler::MembersConfig;
use actix::ArbiterHandle;
use rusd_messages::members::{MembersChanged, RaiseAlarm};
use rusd_messages::participation::PeerVerdict;
use rusd_messages::{Mailbox, Port, RoleChanged, Stop, Tick};
use std::sync::Arc;

/// Changes of members, alarms and version are rare; the credits of Apply bound them.
const CHANGES_QUEUE: usize = 4_096;
/// Every refused write asks for the same alarm; what does not fit is asked for again by the next.
const ALARMS_QUEUE: usize = 4_096;
/// Each stream to a peer reports at most ten times a second.
const VERDICTS_QUEUE: usize = 1_024;
/// Role changes come seconds apart.
const ROLES_QUEUE: usize = 64;
/// One may be in work, and one waits. Each reads all connections.
const CONNECTIONS_QUEUE: usize = 2;

/// What the members actor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// What is published now, from the state machine.
    pub changed: Port<MembersChanged>,
    /// From whoever sees a condition for an alarm.
    pub raise_alarm: Port<RaiseAlarm>,
    /// Whether this member leads and knows a leader, from Raft.
    pub role: Port<RoleChanged>,
    /// What peers say about this member, from the transport.
    pub verdict: Port<PeerVerdict>,
    /// Time, several times per [`RETRY_MS`](crate::reconciler::RETRY_MS).
    pub tick: Port<Tick>,
    /// Ends the actor; those who wait for an alarm are dropped.
    pub stop: Port<Stop>,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Members>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        changed: mailbox.port("members_changed", CHANGES_QUEUE),
        raise_alarm: mailbox.port("members_raise_alarm", ALARMS_QUEUE),
        role: mailbox.port("members_role", ROLES_QUEUE),
        verdict: mailbox.port("members_verdict", VERDICTS_QUEUE),
        tick: mailbox.port("members_tick", 1),
        stop: mailbox.port("members_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on an arbiter, which it may share.
pub fn start(
    mailbox: Mailbox<Members>,
    arbiter: &ArbiterHandle,
    config: MembersConfig,
    participation: Participation,
    links: Links,
) {
    metrics::init();
    let notifier = Notifier(mailbox.port("members_connections", CONNECTIONS_QUEUE));
    links.connections.wake_on_change(Arc::new(notifier).into());
    mailbox.start(
        arbiter,
        Members::new(Core::new(config, participation), links),
    );
}
