//! How the members actor is started and connected, and what it receives.

use crate::actor::{Connect, Members};
use crate::metrics;
use crate::monitoring::Monitor;
use crate::participation::Participation;
use crate::prioritizing::{Prioritizing, PriorityLinks};
use crate::reconciler::MembersConfig;
use crate::supervision::{Supervision, SupervisionLinks};
use actix::{Actor, Addr, ArbiterHandle};
use rusd_leadership::priority::PriorityConfig;
use rusd_messages::cells::connections::Connections;
use rusd_messages::cells::outbox::Outbox;
use rusd_messages::leadership::{HandOver, LeaderCommand, Notice};
use rusd_messages::members::{MembersChanged, RaiseAlarm};
use rusd_messages::participation::PeerVerdict;
use rusd_messages::ticker::StartTicking;
use rusd_messages::{Port, Proposer, Reply, RoleChanged, Stop, Tick};
use std::sync::Arc;

/// Changes of members, alarms and version are rare; the credits of Apply bound them.
const CHANGES_QUEUE: usize = 4_096;
/// Every refused write asks for the same alarm; what does not fit is asked for again by the next.
const ALARMS_QUEUE: usize = 4_096;
/// Each stream to a peer reports at most ten times a second.
const VERDICTS_QUEUE: usize = 1_024;
/// Each peer sends one notice per election timeout.
const NOTICES_QUEUE: usize = 64;
/// Role changes come seconds apart.
const ROLES_QUEUE: usize = 64;

/// What the members actor sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// Takes its proposals to the log.
    pub proposer: Proposer,
    /// Nobody, but it says which versions the other members have.
    pub connections: Arc<Connections>,
}

/// What the members actor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// What is published now, from the state machine.
    pub changed: Port<MembersChanged>,
    /// From whoever sees a condition for an alarm.
    pub raise_alarm: Port<RaiseAlarm>,
    /// Whether this member leads and knows a leader, from Raft.
    pub role: Port<RoleChanged>,
    /// Time, several times per [`RETRY_MS`](crate::reconciler::RETRY_MS).
    pub tick: Port<Tick>,
    /// Ends the actor; those who wait for an alarm are dropped.
    pub stop: Port<Stop>,
}

impl Ports {
    fn new(address: &Addr<Members>) -> Self {
        Self {
            changed: Port::new("members_changed", CHANGES_QUEUE, address),
            raise_alarm: Port::new("members_raise_alarm", ALARMS_QUEUE, address),
            role: Port::new("members_role", ROLES_QUEUE, address),
            tick: Port::new("members_tick", 1, address),
            stop: Port::new("members_stop", 1, address),
        }
    }
}

/// A started actor, which proposes nothing until it is connected.
#[derive(Debug)]
pub struct Started {
    /// Usable at once; nothing is proposed before it is connected.
    pub ports: Ports,
    address: Addr<Members>,
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        Port::new("members_ticker", 1, &self.address)
    }

    /// Has it decide on this member's admission, removal and NOSPACE alarm. Call it before [`connect`](Self::connect).
    /// Returns the port for what peers say about this member.
    pub fn supervise(&self, core: Participation, links: SupervisionLinks) -> Port<PeerVerdict> {
        self.address.do_send(Supervision::new(core, links));
        Port::new("members_verdict", VERDICTS_QUEUE, &self.address)
    }

    /// Has it follow `--leader-priority`. Returns the port for the notices of peers.
    pub fn prioritize(&self, config: PriorityConfig, links: PriorityLinks) -> Port<Notice> {
        self.address.do_send(Prioritizing::new(config, links));
        Port::new("members_notice", NOTICES_QUEUE, &self.address)
    }

    /// Has it exchange health reports, and hand over when it is sick. Call it after [`prioritize`](Self::prioritize).
    /// Returns the port for the shutdown.
    pub fn monitor_with(&self, outbox: Arc<Outbox>, raft: Port<LeaderCommand>) -> Port<HandOver> {
        self.address.do_send(Monitor { outbox, raft });
        Port::new("members_hand_over", 1, &self.address)
    }

    /// Connects it. Do so before anything is told to it.
    pub fn connect(self, links: Links) -> Ports {
        self.address.do_send(Connect(links));
        self.ports
    }
}

/// Starts the actor on an arbiter, which it may share. `joined` is answered once this member has published itself
/// through the log, and so can serve.
pub fn start(arbiter: &ArbiterHandle, config: MembersConfig, joined: Reply<()>) -> Started {
    metrics::init();
    let address = Members::start_in_arbiter(arbiter, move |_| Members::new(config, joined));
    Started {
        ports: Ports::new(&address),
        address,
    }
}
