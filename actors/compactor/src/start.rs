//! How the actor is started, and what it receives.

use crate::actor::{Compactor, CompactorConfig, Links};
use crate::metrics;
use actix::ArbiterHandle;
use rusd_messages::compactor::{CompactStepped, CompactionPending, RevisionAdvanced};
use rusd_messages::{Mailbox, Port, RoleChanged, Stop, Tick};

/// Revisions: only the last one counts, but a port cannot replace what is queued, so there is some room.
const REVISIONS_QUEUE: usize = 64;
/// Compactions to carry out; they come through Apply, whose credits bound them.
const PENDING_QUEUE: usize = 4_096;
/// Role changes come seconds apart.
const ROLES_QUEUE: usize = 64;

/// New settings come from an operator.
const CONFIGS_QUEUE: usize = 16;

/// What the compactor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// From the state machine: where the store is.
    pub revision: Port<RevisionAdvanced>,
    /// From the state machine: there is something to remove.
    pub pending: Port<CompactionPending>,
    /// From the state machine: a step is done. There is never more than one.
    pub stepped: Port<CompactStepped>,
    /// Settings in the place of those that it has.
    pub configure: Port<CompactorConfig>,
    /// From Raft.
    pub role: Port<RoleChanged>,
    /// The time: compactions and their steps are due by it.
    pub tick: Port<Tick>,
    /// The end.
    pub stop: Port<Stop>,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Compactor>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        revision: mailbox.port("compactor_revision", REVISIONS_QUEUE),
        pending: mailbox.port("compactor_pending", PENDING_QUEUE),
        stepped: mailbox.port("compactor_stepped", 1),
        configure: mailbox.port("compactor_configure", CONFIGS_QUEUE),
        role: mailbox.port("compactor_role", ROLES_QUEUE),
        tick: mailbox.port("compactor_tick", 1),
        stop: mailbox.port("compactor_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on an arbiter, which it may share.
pub fn start(
    mailbox: Mailbox<Compactor>,
    arbiter: &ArbiterHandle,
    config: CompactorConfig,
    links: Links,
) {
    metrics::init();
    mailbox.start(arbiter, Compactor::new(config, links));
}
