//! The cores of the snapshot actor in a process. `world/snapshots.rs` is the transport between them.

use super::Process;
use super::message::Message;
use crate::host::{Event, Host};
use crate::network::Party;
use crate::planted::Planted;
use crate::world::snapshots::CatchUp;
use rusd_messages::RaftStatus;
use rusd_messages::lineage::Lineage;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::raft::PeerEvent;
use rusd_snapshot::{Pins, Receiver, Sender, Timeouts};
use rusd_state::snapshot::Pin;
use std::sync::Arc;

/// The product's timeouts are longer than any partition here, and would never expire.
pub const TIMEOUTS: Timeouts = Timeouts {
    peer_ms: 3_000,
    no_space_ms: 1_000,
    linger_ms: 1_000,
};

pub struct Snapshots {
    pub sender: Sender,
    pub pins: Pins<Arc<Pin>>,
    pub receiver: Receiver,
}

impl Snapshots {
    pub fn start(status: &Arc<RaftStatus>) -> Self {
        Self {
            sender: Sender::new(TIMEOUTS),
            pins: Pins::new(TIMEOUTS),
            receiver: Receiver::new(TIMEOUTS, status.clone()),
        }
    }
}

impl Process {
    /// Whether the actor takes messages. It shares a thread with the members actor.
    pub fn snapshots_run(&self) -> bool {
        !self.stalls.holds(Party::Members)
    }

    /// For a member that fetches a snapshot from this one.
    pub fn lineage(&self) -> Lineage {
        self.raft.core.lineage()
    }

    pub(super) fn send_snapshot(&mut self, wanted: SendSnapshot, host: &mut Host) {
        let call = CatchUp::new(self.identity, self.snapshots.sender.send(wanted));
        let after_us = host.random.delay_us(host.weather.usual_us);
        host.clock.after(after_us, Event::CatchUp(call));
    }

    pub(super) fn tick_snapshots(&mut self, now_ms: u64, host: &mut Host) {
        if !self.snapshots_run() {
            return;
        }
        if !host.has(Planted::PinNeverReleased) {
            self.snapshots.pins.tick(now_ms);
        }
        self.snapshots.receiver.tick(now_ms);
        self.snapshots.sender.tick(now_ms);
        self.report_snapshots(host);
    }

    /// Sends Raft the results that are due.
    pub fn report_snapshots(&mut self, host: &mut Host) {
        for (member, event) in self.snapshots.sender.reports() {
            if let PeerEvent::SnapshotSent { arrived } = event
                && (arrived || !host.has(Planted::UnreportedSnapshotFailure))
            {
                let sent = Message::SnapshotSent(member, arrived);
                host.send(Party::Peers, Party::Raft, sent);
            }
        }
    }
}
