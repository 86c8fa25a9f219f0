//! How the lease timer is started and connected, and what it receives.

use crate::actor::handover::HandoverLinks;
use crate::actor::{Connect, Lease};
use crate::metrics;
use crate::timer::{LeaseConfig, LeaseTimer};
use actix::{Actor, Addr, ArbiterHandle};
use rusd_messages::lease::{KeepAlive, LeaseTimes, LeasesChanged, ListLeases, TimeToLive};
use rusd_messages::ticker::StartTicking;
use rusd_messages::{Clock, LiveLeases, Port, Proposer, RaftStatus, RoleChanged, Stop, Tick};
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

/// What the lease timer sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// Takes revocations and checkpoints to the log.
    pub proposer: Proposer,
}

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
    /// Whether this member leads, from Raft.
    pub role: Port<RoleChanged>,
    /// Time, at least once per [`CHECK_INTERVAL_MS`](crate::timer::CHECK_INTERVAL_MS).
    pub tick: Port<Tick>,
    /// Ends the actor; renewals that wait are dropped.
    pub stop: Port<Stop>,
}

impl Ports {
    fn new(address: &Addr<Lease>) -> Self {
        Self {
            changes: Port::new("lease_changes", CHANGES_QUEUE, address),
            keep_alive: Port::new("lease_keep_alive", REQUESTS_QUEUE, address),
            time_to_live: Port::new("lease_time_to_live", REQUESTS_QUEUE, address),
            list: Port::new("lease_list", LISTINGS_QUEUE, address),
            role: Port::new("lease_role", ROLES_QUEUE, address),
            tick: Port::new("lease_tick", 1, address),
            stop: Port::new("lease_stop", 1, address),
        }
    }
}

/// A started lease timer, which proposes nothing until it is connected.
#[derive(Debug)]
pub struct Started {
    /// Usable at once; nothing is proposed before it is connected.
    pub ports: Ports,
    address: Addr<Lease>,
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        Port::new("lease_ticker", 1, &self.address)
    }

    /// Has it pass the remaining times of leases to `send` after a handover. Returns the port for those of peers.
    /// Call it before the state machine is connected.
    pub fn exchange_times(
        &self,
        raft: Arc<RaftStatus>,
        send: Port<LeaseTimes>,
    ) -> Port<LeaseTimes> {
        self.address.do_send(HandoverLinks { raft, send });
        Port::new("lease_times", TIMES_QUEUE, &self.address)
    }

    /// Connects it. Do so before anything is told to it.
    pub fn connect(self, links: Links) -> Ports {
        self.address.do_send(Connect(links));
        self.ports
    }
}

/// Starts the actor on an arbiter, which it may share. `live` is the table that the state machine publishes, and
/// `clock` the one that ticks are made from.
pub fn start(
    arbiter: &ArbiterHandle,
    config: LeaseConfig,
    live: Arc<LiveLeases>,
    clock: Clock,
) -> Started {
    metrics::init();
    let timer = LeaseTimer::new(config, live);
    let address = Lease::start_in_arbiter(arbiter, move |_| Lease::new(timer, clock));
    Started {
        ports: Ports::new(&address),
        address,
    }
}
