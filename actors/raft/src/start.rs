//! The actor's ports, and how it is started.

use crate::actor::deferring::Deferring;
use crate::actor::{Links, Raft};
use crate::core::Core;
use crate::limits::{self, CONTROL_QUEUE, DEFERRED_BATCH_MAX, READ_INDEX_QUEUE};
use crate::log::LogWriter;
use crate::log::writer::WriterThread;
use actix::ArbiterHandle;
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::participation::Ruling;
use rusd_messages::raft::{
    Applied, ConfApplied, EnginePersisted, IsInSync, Propose, ProposeChange, ReadIndex,
    SnapshotInstalled, TransferLeader, UrgentReadIndex,
};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{Mailbox, MemoryBudget, Port, Stop, Tick};

/// What Raft receives. The bounds are in [`limits`].
///
/// A *deferring* port wakes Raft only if it can act on the message. Otherwise the message waits for Raft's next input,
/// at most a tick, and may pass earlier messages.
#[derive(Clone, Debug)]
pub struct Ports {
    /// Proposals of clients, which have no order. Deferring.
    pub propose: Port<Propose>,
    /// Proposals of actors, which stay in order. It shares its bound with `propose`.
    pub propose_in_order: Port<Propose>,
    /// Changes of the membership.
    pub propose_change: Port<ProposeChange>,
    /// Whether a learner may get a vote.
    pub is_in_sync: Port<IsInSync>,
    /// Linearizable reads that cannot be answered from the published status. Deferring.
    pub read_index: Port<ReadIndex>,
    /// Reads for which a leader starts a round at once. The reads of one burst share a round.
    pub urgent_reads: Port<UrgentReadIndex>,
    /// Credits of the state machine. Deferring, so the applied index in Raft's status may lag by a tick.
    pub applied: Port<Applied>,
    /// Its answers to membership changes.
    pub conf_applied: Port<ConfApplied>,
    /// What the engine has made durable.
    pub engine_persisted: Port<EnginePersisted>,
    /// The snapshot that Raft has accepted is installed.
    pub snapshot_installed: Port<SnapshotInstalled>,
    /// Leadership for another member, as MoveLeader asks.
    pub transfer_leader: Port<TransferLeader>,
    /// These wait for Raft's next tick, so a new ranking wakes no idle member.
    pub leader_commands: Port<LeaderCommand>,
    /// Whether this member takes part in the cluster.
    pub rulings: Port<Ruling>,
    /// Messages of other members, and what happens to their connections and snapshots.
    pub peer_inputs: Port<PeerInput>,
    /// Time, at least once per heartbeat interval.
    pub tick: Port<Tick>,
    /// Fail what waits, write everything down, close the log.
    pub stop: Port<Stop>,
    deferring: Deferring,
}

/// The mailbox and its ports. Messages wait there until [`start`].
pub fn mailbox(budget: &MemoryBudget) -> (Mailbox<Raft>, Ports) {
    let (mailbox, deferring) = (Mailbox::default(), Deferring::default());
    let bytes_max = budget.raft.propose_queue;
    let propose = mailbox.port_with_bytes("raft_propose", limits::PROPOSE_QUEUE, bytes_max);
    let _is_not_due = deferring.commands.defer(true);
    let ports = Ports {
        propose: (propose.clone()).deferring(deferring.proposals.clone(), DEFERRED_BATCH_MAX),
        propose_in_order: propose,
        propose_change: mailbox.port("raft_propose_change", CONTROL_QUEUE),
        is_in_sync: mailbox.port("raft_is_in_sync", CONTROL_QUEUE),
        read_index: (mailbox.port("raft_read_index", READ_INDEX_QUEUE))
            .deferring(deferring.reads.clone(), DEFERRED_BATCH_MAX),
        urgent_reads: (mailbox.port("raft_urgent_read_index", READ_INDEX_QUEUE))
            .deferring(deferring.urgent_reads.clone(), limits::URGENT_BATCH_MAX),
        applied: (mailbox.port("raft_applied", limits::APPLIED_QUEUE))
            .deferring(deferring.credits.clone(), 1),
        conf_applied: mailbox.port("raft_conf_applied", CONTROL_QUEUE),
        engine_persisted: mailbox.port("raft_engine_persisted", CONTROL_QUEUE),
        snapshot_installed: mailbox.port("raft_snapshot_installed", 1),
        transfer_leader: mailbox.port("raft_transfer_leader", CONTROL_QUEUE),
        leader_commands: (mailbox.port("raft_leader_command", CONTROL_QUEUE))
            .deferring(deferring.commands.clone(), 1),
        rulings: mailbox.port("raft_ruling", CONTROL_QUEUE),
        peer_inputs: mailbox.port("raft_step", limits::STEP_QUEUE),
        tick: mailbox.port("raft_tick", 1),
        stop: mailbox.port("raft_stop", CONTROL_QUEUE),
        deferring,
    };
    (mailbox, ports)
}

/// Starts the actor of these ports on `arbiter`, which should be its own, and its writer thread. It begins at once to
/// hand committed entries to the state machine.
pub fn start(
    (mailbox, ports): (Mailbox<Raft>, &Ports),
    arbiter: &ArbiterHandle,
    core: Core,
    writer: LogWriter,
    links: Links,
) -> std::io::Result<()> {
    writer.attach(core.cells.clone());
    let persisted = mailbox.port("raft_persisted", CONTROL_QUEUE);
    let thread = WriterThread::start(writer.another(), persisted)?;
    let raft = Raft::new(core, (writer, thread), ports.deferring.clone(), links);
    mailbox.start(arbiter, raft);
    Ok(())
}
