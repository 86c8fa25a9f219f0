//! How the actor is started, and connected to its neighbours.
//!
//! # Who writes
//!
//! A sole voter's batches are written and synced by the Raft thread itself: it saves the two hops to the writer thread
//! and back, and while it blocks the mailbox collects the next batch just as well. Measured on two cores and ext4,
//! callers in a closed loop, writer thread against Raft thread, median latency in microseconds: 1 caller 192 to 165, 16
//! callers 305 to 226, 64 callers 380 to 300, 256 and 1000 callers alike; CPU per proposal 123 to 103 at 1 caller, 4.7
//! to 3.9 at 64. Large batches take long enough for their encoding to be worth a second thread.
//!
//! With other voters, the writer thread writes every batch, so that a stalled disk cannot block Raft. A follower waits
//! a few milliseconds for it (`log/brief_wait.rs`).

use crate::actor::Raft;
use crate::core::Core;
use crate::deferring::Deferring;
use crate::limits;
use crate::log::writer::{WriterThread, failed};
use crate::log::{Append, LogWriter};
use crate::metrics;
use crate::peer_inputs::PeerInputs;
use actix::{Actor, Addr, ArbiterHandle};
use rusd_messages::cells::connections::Connections;
use rusd_messages::cells::outbox::Outbox;
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::mvcc::Apply;
use rusd_messages::participation::Ruling;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::raft::{
    Applied, ConfApplied, EnginePersisted, IsInSync, OfferSnapshot, PeerReport, Propose,
    ProposeChange, ReadIndex, SnapshotInstalled, Step, TransferLeader, UrgentReadIndex,
};
use rusd_messages::ticker::StartTicking;
use rusd_messages::vetting::PeerInput;
use rusd_messages::{Clock, MemoryBudget, Port, RoleChanged, Stop, Tick};
use std::sync::Arc;

/// The neighbours that Raft sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// Committed entries, for the state machine.
    pub apply: Port<Apply>,
    /// Those who act on leadership: lease timer, compactor, members.
    pub role_changed: Vec<Port<RoleChanged>>,
    /// Snapshots for members that the log does not reach.
    pub send_snapshot: Port<SendSnapshot>,
    /// Messages for other members.
    pub outbox: Arc<Outbox>,
}

/// What the actor works with until it stops.
pub(crate) struct Running {
    pub(crate) core: Core,
    pub(crate) writer: LogWriter,
    pub(crate) deferring: Deferring,
}

impl Running {
    /// Performs [`Effect::Append`](crate::core::Effect::Append). True if the batch is durable already.
    pub(crate) fn write(
        &mut self,
        append: Append,
        thread: &WriterThread,
        config: RaftConfig,
    ) -> bool {
        let (ready, lineage) = (append.ready, self.core.take_lineage());
        if !self.core.may_wait_for_disk() || !append.fits_inline(config.inline_bytes_max) {
            thread.append_with(append, lineage);
            return false;
        }
        if self.core.is_sole_voter() {
            if let Err(error) = self.writer.write_lineage(&append, lineage) {
                failed(&error);
            }
        } else if !thread.append_and_wait(append, lineage) {
            return false;
        }
        self.core.persisted(ready);
        true
    }
}

/// Sent once, by [`Started::connect`].
pub(crate) struct Connect {
    pub(crate) links: Links,
    pub(crate) thread: WriterThread,
}

impl actix::Message for Connect {
    type Result = ();
}

/// What Raft receives. The bounds are in [`limits`](crate::limits).
#[derive(Clone, Debug)]
pub struct Ports {
    /// Proposals of this member's callers and actors.
    pub propose: Port<Propose>,
    /// Changes of the membership.
    pub propose_change: Port<ProposeChange>,
    /// Whether a learner may get a vote.
    pub is_in_sync: Port<IsInSync>,
    /// Linearizable reads that cannot be answered from the published status.
    pub read_index: Port<ReadIndex>,
    /// Credits of the state machine.
    pub applied: Port<Applied>,
    /// Its answers to membership changes.
    pub conf_applied: Port<ConfApplied>,
    /// What the engine has made durable.
    pub engine_persisted: Port<EnginePersisted>,
    /// The state of another member, staged.
    pub offer_snapshot: Port<OfferSnapshot>,
    /// The same, installed.
    pub snapshot_installed: Port<SnapshotInstalled>,
    /// Leadership for another member, as MoveLeader asks.
    pub transfer_leader: Port<TransferLeader>,
    /// Messages of other members.
    pub step: Port<Step>,
    /// How the connections to other members are.
    pub peer: Port<PeerReport>,
    /// Time, at least once per heartbeat interval.
    pub tick: Port<Tick>,
    /// Fail what waits, write everything down, close the log.
    pub stop: Port<Stop>,
}

/// A started actor that does nothing until it is connected.
#[derive(Debug)]
pub struct Started {
    /// Its doors, usable before it is connected: what comes in early waits.
    pub ports: Ports,
    address: Addr<Raft>,
    deferring: Deferring,
    thread: WriterThread,
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        Port::new("raft_ticker", 1, &self.address)
    }

    /// Ports whose credits, proposals and reads wake Raft only if it can act on them. Otherwise they wait for its next
    /// input, at most a tick, and may pass earlier messages. The applied index in Raft's status lags by as much.
    pub fn deferring_ports(&self) -> Ports {
        self.deferring.ports(self.ports.clone())
    }

    /// A port for [`Core::urgent_read_index`]. The reads of one burst share a round.
    pub fn urgent_reads(&self) -> Port<UrgentReadIndex> {
        Port::new(
            "raft_urgent_read_index",
            limits::READ_INDEX_QUEUE,
            &self.address,
        )
        .deferring(
            self.deferring.urgent_reads.clone(),
            limits::URGENT_BATCH_MAX,
        )
    }

    /// A port for the rulings of the members actor: see [`Core::ruled`].
    pub fn rulings(&self) -> Port<Ruling> {
        Port::new("raft_ruling", limits::CONTROL_QUEUE, &self.address)
    }

    /// A port for [`Core::command`]. Commands wait for Raft's next tick, so a new ranking wakes no idle member.
    pub fn leader_commands(&self) -> Port<LeaderCommand> {
        let commands = self.deferring.commands.clone();
        let _is_not_due = commands.defer(true);
        Port::new("raft_leader_command", limits::CONTROL_QUEUE, &self.address)
            .deferring(commands, 1)
    }

    /// A port for a transport that names the process behind each input.
    pub fn peer_inputs(&self) -> Port<PeerInput> {
        Port::new("raft_step", limits::STEP_QUEUE, &self.address)
    }

    /// Turns on read leases: see [`Core::enable_read_lease`]. `clock` must be the one that ticks are made from.
    pub fn enable_read_lease(&self, clock: Clock, connections: Arc<Connections>) {
        self.observe_peers(connections, Some(clock));
    }

    /// Lets Raft use the capabilities of its peers, and notice refused connections. A clock turns on read leases.
    pub fn observe_peers(&self, connections: Arc<Connections>, clock: Option<Clock>) {
        self.address.do_send(PeerInputs { clock, connections });
    }

    /// Connects it: it begins to campaign and to hand on what is committed.
    pub fn connect(self, links: Links) -> Ports {
        self.address.do_send(Connect {
            links,
            thread: self.thread,
        });
        self.ports
    }
}

/// Settings of the shell; those of the core are in [`CoreConfig`](crate::CoreConfig).
#[derive(Clone, Copy, Debug)]
pub struct RaftConfig {
    /// Up to this size a sole voter's Raft thread writes batches itself, and a follower's waits briefly for them.
    pub inline_bytes_max: usize,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            inline_bytes_max: limits::INLINE_BYTES_MAX,
        }
    }
}

/// Starts the actor on `arbiter`, which should be its own, and its writer thread.
pub fn start(
    arbiter: &ArbiterHandle,
    mut core: Core,
    writer: LogWriter,
    config: RaftConfig,
) -> std::io::Result<Started> {
    metrics::init();
    core.keep_within(MemoryBudget::of_process());
    writer.attach(core.status.clone());
    let thread_writer = writer.another();
    let deferring = Deferring::default();
    let running = Running {
        core,
        writer,
        deferring: deferring.clone(),
    };
    let address = Raft::start_in_arbiter(arbiter, move |_| Raft::new(running, config));
    let persisted = Port::new("raft_persisted", limits::CONTROL_QUEUE, &address);
    let thread = WriterThread::start(thread_writer, persisted)?;
    let ports = Ports {
        propose: Port::with_bytes(
            "raft_propose",
            limits::PROPOSE_QUEUE,
            MemoryBudget::of_process().raft.propose_queue,
            &address,
        ),
        propose_change: Port::new("raft_propose_change", limits::CONTROL_QUEUE, &address),
        is_in_sync: Port::new("raft_is_in_sync", limits::CONTROL_QUEUE, &address),
        read_index: Port::new("raft_read_index", limits::READ_INDEX_QUEUE, &address),
        applied: Port::new("raft_applied", limits::APPLIED_QUEUE, &address),
        conf_applied: Port::new("raft_conf_applied", limits::CONTROL_QUEUE, &address),
        engine_persisted: Port::new("raft_engine_persisted", limits::CONTROL_QUEUE, &address),
        offer_snapshot: Port::new("raft_offer_snapshot", 1, &address),
        snapshot_installed: Port::new("raft_snapshot_installed", 1, &address),
        transfer_leader: Port::new("raft_transfer_leader", limits::CONTROL_QUEUE, &address),
        step: Port::new("raft_step", limits::STEP_QUEUE, &address),
        peer: Port::new("raft_peer", limits::CONTROL_QUEUE, &address),
        tick: Port::new("raft_tick", 1, &address),
        stop: Port::new("raft_stop", limits::CONTROL_QUEUE, &address),
    };
    Ok(Started {
        ports,
        address,
        deferring,
        thread,
    })
}
