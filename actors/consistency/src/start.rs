//! How the consistency actor is started and connected, and what it receives.

use crate::actor::{Connect, Consistency};
use crate::checker::Checker;
use actix::{Actor, Addr, ArbiterHandle};
use rusd_messages::consistency::Collect;
use rusd_messages::members::MembersChanged;
use rusd_messages::participation::Ruling;
use rusd_messages::ticker::StartTicking;
use rusd_messages::{Port, Proposer, RoleChanged, Stop, Tick};

/// Changes of members and alarms are rare; the credits of Apply bound them.
const CHANGES_QUEUE: usize = 4_096;
/// Role changes come seconds apart.
const ROLES_QUEUE: usize = 64;

/// What the consistency actor sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// The transport.
    pub collect: Port<Collect>,
    /// Raft, for the result of the check after a restore.
    pub raft: Port<Ruling>,
    /// Takes alarms to the log.
    pub proposer: Proposer,
}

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

/// A started actor, which checks nothing until it is connected.
#[derive(Debug)]
pub struct Started {
    /// Its ports.
    pub ports: Ports,
    address: Addr<Consistency>,
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        Port::new("consistency_ticker", 1, &self.address)
    }

    /// Connects it.
    pub fn connect(self, links: Links) -> Ports {
        self.address.do_send(Connect(links));
        self.ports
    }
}

/// Starts the actor on an arbiter, which it may share.
pub fn start(arbiter: &ArbiterHandle, checker: Checker) -> Started {
    let address = Consistency::start_in_arbiter(arbiter, move |_| Consistency::new(checker));
    let ports = Ports {
        changed: Port::new("consistency_changed", CHANGES_QUEUE, &address),
        role: Port::new("consistency_role", ROLES_QUEUE, &address),
        tick: Port::new("consistency_tick", 1, &address),
        stop: Port::new("consistency_stop", 1, &address),
    };
    Started { ports, address }
}
