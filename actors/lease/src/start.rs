//! How the lease timer is started, and what it receives.

use crate::actor::{Lease, Links};
use crate::metrics;
use crate::timer::{LeaseConfig, LeaseTimer};
use actix::ArbiterHandle;
use rusd_messages::lease::{KeepAlive, LeaseTimes, LeasesChanged, ListLeases, TimeToLive};
use rusd_messages::{Clock, LiveLeases, Mailbox, Port, RoleChanged, Stop, Tick};
use std::sync::Arc;

/// Batches of changes. The credits of Apply bound them; this only names the bound.
const CHANGES_QUEUE: usize = 4_096;
/// Renewals and questions of clients: about ten milliseconds of work.
const REQUESTS_QUEUE: usize = 16_384;
/// Listings cost in proportion to the leases, and nobody needs many at a time.
const LISTINGS_QUEUE: usize = 64;
/// Pages of remaining times. Those of a million leases fit while the actor is busy with its new term.
const TIMES_QUEUE: usize = 512;
/// Role changes come seconds apart.
const ROLES_QUEUE: usize = 64;

/// What the lease timer receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// Replicated changes, from the state machine.
    pub changes: Port<LeasesChanged>,
    /// Renewals that cannot be made in place.
    pub keep_alive: Port<KeepAlive>,
    /// Questions for what is left.
    pub time_to_live: Port<TimeToLive>,
    /// Questions for all leases.
    pub list: Port<ListLeases>,
    /// The remaining times that the previous leader has sent.
    pub times: Port<LeaseTimes>,
    /// Whether this member leads, from Raft.
    pub role: Port<RoleChanged>,
    /// Time, at least once per [`CHECK_INTERVAL_MS`](crate::timer::CHECK_INTERVAL_MS).
    pub tick: Port<Tick>,
    /// Ends the actor; renewals that wait are dropped.
    pub stop: Port<Stop>,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Lease>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        changes: mailbox.port("lease_changes", CHANGES_QUEUE),
        keep_alive: mailbox.port("lease_keep_alive", REQUESTS_QUEUE),
        time_to_live: mailbox.port("lease_time_to_live", REQUESTS_QUEUE),
        list: mailbox.port("lease_list", LISTINGS_QUEUE),
        times: mailbox.port("lease_times", TIMES_QUEUE),
        role: mailbox.port("lease_role", ROLES_QUEUE),
        tick: mailbox.port("lease_tick", 1),
        stop: mailbox.port("lease_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on an arbiter, which it may share. `live` is the table that the state machine publishes, and
/// `clock` the one that ticks are made from.
pub fn start(
    mailbox: Mailbox<Lease>,
    arbiter: &ArbiterHandle,
    config: LeaseConfig,
    live: Arc<LiveLeases>,
    clock: Clock,
    links: Links,
) {
    metrics::init();
    let timer = LeaseTimer::new(config, live);
    mailbox.start(arbiter, Lease::new(timer, clock, links));
}
