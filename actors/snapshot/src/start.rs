//! How the snapshot actor is started and connected, and what it receives.

use crate::actor::{Connect, Snapshots};
use actix::{Actor, Addr, ArbiterHandle};
use rusd_messages::peers::SendSnapshot;
use rusd_messages::raft::PeerReport;
use rusd_messages::snapshot::{
    AcceptImage, Attempted, CatchUp, FindPin, PageRead, Progress, Rescue, StartFetch, StartSend,
};
use rusd_messages::ticker::StartTicking;
use rusd_messages::{Port, RaftStatus, Stop, Tick};
use rusd_state::snapshot::Pin;
use std::sync::Arc;

/// Each peer causes one message of a kind at a time.
const PEERS_QUEUE: usize = 64;

/// What the snapshot actor sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// Raft, for the result of an outgoing transfer.
    pub report: Port<PeerReport>,
    /// The transport, to start an outgoing transfer.
    pub send: Port<StartSend>,
    /// The transport, to start an incoming transfer.
    pub fetch: Port<StartFetch>,
}

/// What the snapshot actor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// From Raft.
    pub send: Port<SendSnapshot>,
    /// From the task of an outgoing transfer.
    pub attempted: Port<Attempted>,
    /// From the peer port, before it reads a page.
    pub find_pin: Port<FindPin<Arc<Pin>>>,
    /// From the peer port, after it has read a page.
    pub page_read: Port<PageRead<Arc<Pin>>>,
    /// From the peer port, for a rusd leader.
    pub catch_up: Port<CatchUp>,
    /// From the peer port, for an etcd leader.
    pub accept_image: Port<AcceptImage>,
    /// From a member that cannot start.
    pub rescue: Port<Rescue>,
    /// From the task of the incoming transfer.
    pub progress: Port<Progress>,
    /// Time, about ten times a second.
    pub tick: Port<Tick>,
    /// Ends the actor, releases its pins and drops the replies that it holds.
    pub stop: Port<Stop>,
}

/// A started actor that is not connected.
#[derive(Debug)]
pub struct Started {
    /// Its ports.
    pub ports: Ports,
    address: Addr<Snapshots>,
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        Port::new("snapshot_ticker", 1, &self.address)
    }

    /// Connects it. Do so before sending it anything.
    pub fn connect(self, links: Links) -> Ports {
        self.address.do_send(Connect(links));
        self.ports
    }
}

/// Starts the actor on an arbiter, which it may share.
pub fn start(arbiter: &ArbiterHandle, raft: Arc<RaftStatus>) -> Started {
    let address = Snapshots::start_in_arbiter(arbiter, move |_| Snapshots::new(raft));
    let ports = Ports {
        send: Port::new("send_snapshot", PEERS_QUEUE, &address),
        attempted: Port::new("snapshot_attempted", PEERS_QUEUE, &address),
        find_pin: Port::new("snapshot_find_pin", PEERS_QUEUE, &address),
        page_read: Port::new("snapshot_page_read", PEERS_QUEUE, &address),
        catch_up: Port::new("snapshot_catch_up", PEERS_QUEUE, &address),
        accept_image: Port::new("snapshot_accept_image", PEERS_QUEUE, &address),
        rescue: Port::new("snapshot_rescue", 1, &address),
        progress: Port::new("snapshot_progress", 1, &address),
        tick: Port::new("snapshot_tick", 1, &address),
        stop: Port::new("snapshot_stop", 1, &address),
    };
    Started { ports, address }
}
