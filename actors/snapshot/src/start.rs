//! How the snapshot actor is started, and what it receives.

use crate::actor::{Links, Snapshots};
use actix::ArbiterHandle;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::snapshot::{
    AcceptImage, Attempted, CatchUp, FindPin, PageRead, Progress, Rescue,
};
use rusd_messages::{Mailbox, Port, RaftStatus, Stop, Tick};
use rusd_state::snapshot::Pin;
use std::sync::Arc;

/// Each peer causes one message of a kind at a time.
const PEERS_QUEUE: usize = 64;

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

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Snapshots>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        send: mailbox.port("send_snapshot", PEERS_QUEUE),
        attempted: mailbox.port("snapshot_attempted", PEERS_QUEUE),
        find_pin: mailbox.port("snapshot_find_pin", PEERS_QUEUE),
        page_read: mailbox.port("snapshot_page_read", PEERS_QUEUE),
        catch_up: mailbox.port("snapshot_catch_up", PEERS_QUEUE),
        accept_image: mailbox.port("snapshot_accept_image", PEERS_QUEUE),
        rescue: mailbox.port("snapshot_rescue", 1),
        progress: mailbox.port("snapshot_progress", 1),
        tick: mailbox.port("snapshot_tick", 1),
        stop: mailbox.port("snapshot_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on an arbiter, which it may share.
pub fn start(
    mailbox: Mailbox<Snapshots>,
    arbiter: &ArbiterHandle,
    raft: Arc<RaftStatus>,
    links: Links,
) {
    mailbox.start(arbiter, Snapshots::new(raft, links));
}
