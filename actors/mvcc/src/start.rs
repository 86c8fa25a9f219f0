//! How the state machine's actor is started and linked, and its doors.

use crate::actor::Mvcc;
use crate::connection::Connect;
use crate::core::{Core, published};
use crate::engine::{EngineReplaced, EngineSetup, EngineWriter, Install};
use crate::index_gauge::IndexGauge;
use crate::metrics;
use crate::readers::compaction_hash::CompactionHasher;
use actix::{Actor, Addr, ArbiterHandle};
use arc_swap::ArcSwap;
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::compactor::{CompactStepped, CompactionPending, RevisionAdvanced};
use rusd_messages::lease::LeasesChanged;
use rusd_messages::members::MembersChanged;
use rusd_messages::mvcc::{
    Apply, CheckLeases, CompactStep, Defragment, DigestAt, EngineWrote, LeaseKeys, PinState,
};
use rusd_messages::raft::{Applied, ConfApplied, EnginePersisted};
use rusd_messages::reader::Read;
use rusd_messages::ticker::StartTicking;
use rusd_messages::watch::{Committed, Compacted, Lagged, WatchDemand};
use rusd_messages::{
    Clock, Index, LiveLeases, MemoryBudget, Moment, Port, Published, RaftStatus, Stop, Tick,
};
use rusd_state::StateMachine;
use rusd_state::auth::AuthViews;
use rusd_state::lease::Leases;
use rusd_state::snapshot::Pin;
use rusd_storage::Views;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Batches of the log that may wait. Raft withholds entries until the credits of earlier ones come back, so this
/// is never reached; it only names the bound.
const APPLY_QUEUE: usize = 64;
/// Rare requests (keys of a lease, digests, defragmentation, pins).
const REQUEST_QUEUE: usize = 256;
/// Permission checks of leases. Each renewal by a user who is not root makes one.
const LEASE_CHECKS_QUEUE: usize = 1024;
/// What the engine's threads report: a few per batch that they have.
const ENGINE_QUEUE: usize = 64;

/// Whom the state machine tells.
#[derive(Clone, Debug)]
pub struct Links {
    /// Raft: credits.
    pub applied: Port<Applied>,
    /// Raft: membership changes.
    pub conf_applied: Port<ConfApplied>,
    /// Raft: what the engine has made durable.
    pub engine_persisted: Port<EnginePersisted>,
    /// Watch hub: new revisions.
    pub committed: Port<Committed>,
    /// Watch hub: what it wants to be told.
    pub demand: Arc<WatchDemand>,
    /// Watch hub: revisions it is not told one by one.
    pub lagged: Port<Lagged>,
    /// Watch hub: the compacted revision.
    pub compacted: Port<Compacted>,
    /// Lease timer: leases granted, revoked, checkpointed.
    pub leases: Port<LeasesChanged>,
    /// Compactor: how far the store is.
    pub revision: Port<RevisionAdvanced>,
    /// Compactor: there is something to remove.
    pub compaction: Port<CompactionPending>,
    /// Compactor: a step is done.
    pub stepped: Port<CompactStepped>,
    /// Those who follow the membership: members, alarms or cluster version changed.
    pub members: Vec<Port<MembersChanged>>,
    /// Nobody, but what the lease timer is told says when it happened.
    pub clock: Clock,
    /// Readers: replies to be completed.
    pub read: Port<Read>,
}

/// What the state machine receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// Committed entries.
    pub apply: Port<Apply>,
    /// Paced physical compaction.
    pub compact_step: Port<CompactStep>,
    /// The keys of a lease.
    pub lease_keys: Port<LeaseKeys>,
    /// What the state beside the keys adds up to.
    pub digest_at: Port<DigestAt>,
    /// Online rewrite.
    pub defragment: Port<Defragment>,
    /// The whole state, for another member.
    pub pin: Port<PinState<Pin>>,
    /// That of another member.
    pub install: Port<Install>,
    /// The time: batches are due by it.
    pub tick: Port<Tick>,
    /// The end.
    pub stop: Port<Stop>,
}

impl Ports {
    fn of(address: &Addr<Mvcc>) -> Self {
        Self {
            apply: Port::new("mvcc_apply", APPLY_QUEUE, address),
            compact_step: Port::new("mvcc_compact_step", 1, address),
            lease_keys: Port::new("mvcc_lease_keys", REQUEST_QUEUE, address),
            digest_at: Port::new("mvcc_digest_at", REQUEST_QUEUE, address),
            defragment: Port::new("mvcc_defragment", REQUEST_QUEUE, address),
            pin: Port::new("mvcc_pin", REQUEST_QUEUE, address),
            install: Port::new("mvcc_install", 1, address),
            tick: Port::new("mvcc_tick", 1, address),
            stop: Port::new("mvcc_stop", 1, address),
        }
    }
}

/// What the engine's threads tell the actor.
pub(crate) struct EnginePorts {
    pub(crate) wrote: Port<EngineWrote>,
    pub(crate) replaced: Port<EngineReplaced>,
    pub(crate) persisted: Port<EnginePersisted>,
}

impl EnginePorts {
    fn of(address: &Addr<Mvcc>) -> Self {
        Self {
            wrote: Port::new("mvcc_wrote", ENGINE_QUEUE, address),
            replaced: Port::new("mvcc_replaced", 1, address),
            persisted: Port::new("mvcc_persisted", ENGINE_QUEUE, address),
        }
    }
}

/// Settings of the state machine's actor.
#[derive(Clone, Copy, Debug)]
pub struct MvccConfig {
    /// `--warning-apply-duration`; zero for no warnings.
    pub warning_apply: Duration,
}

/// What the state machine publishes for everybody to read in place.
#[derive(Clone)]
pub struct Publications {
    /// Read views.
    pub views: Views,
    /// The index through which the newest view has applied the log.
    pub applied: watch::Receiver<Index>,
    /// Members, alarms, cluster version.
    pub published: Arc<ArcSwap<Published>>,
    /// Users and roles.
    pub auth: AuthViews,
    /// The simple tokens that were issued through the log.
    pub tokens: Arc<SimpleTokens>,
    /// Signals each change of users or roles, and each sign-out.
    pub access_changes: watch::Sender<()>,
    /// The leases that exist, to be renewed in place.
    pub live_leases: Arc<LiveLeases>,
    /// Since when the thread is waited for. While it sleeps, this is the time of its next tick.
    pub ticked: Arc<Moment>,
}

/// A started actor that does nothing until it is connected.
pub struct Started {
    /// What it receives.
    pub ports: Ports,
    /// What it publishes.
    pub publications: Publications,
    address: Addr<Mvcc>,
    machine: StateMachine,
    writer: EngineWriter,
    hasher: CompactionHasher,
}

/// Starts the actor on `arbiter`, which should be its own, and the threads of the engine. An error if the operating
/// system gives no thread.
pub fn start(
    arbiter: &ArbiterHandle,
    machine: StateMachine,
    setup: EngineSetup,
    config: MvccConfig,
) -> io::Result<Started> {
    start_with(arbiter, machine, setup, config, false)
}

/// As [`start()`]. With `auto_defragment`, the engine is also defragmented without a request, once most of its data is
/// gone.
pub fn start_with(
    arbiter: &ArbiterHandle,
    mut machine: StateMachine,
    setup: EngineSetup,
    config: MvccConfig,
    auto_defragment: bool,
) -> io::Result<Started> {
    metrics::init();
    machine
        .store_mut()
        .enable_bulk_deletes(MemoryBudget::of_process().store.bulk_delete_keys as u64);
    let (sender, receiver) = watch::channel(machine.applied().0);
    let publications = Publications {
        views: machine.views(),
        applied: receiver,
        published: Arc::new(ArcSwap::from_pointee(published(&machine))),
        auth: machine.auth_views(),
        tokens: Arc::default(),
        access_changes: watch::Sender::default(),
        live_leases: Arc::default(),
        ticked: Arc::default(),
    };
    let Publications {
        views,
        published,
        ticked,
        ..
    } = publications.clone();
    let address = Mvcc::start_in_arbiter(arbiter, move |_| {
        Mvcc::new(config, views, sender, published, ticked)
    });
    let engine_ports = EnginePorts::of(&address);
    Ok(Started {
        ports: Ports::of(&address),
        publications,
        writer: EngineWriter::spawn_with(
            setup,
            auto_defragment,
            engine_ports.wrote,
            engine_ports.replaced,
            engine_ports.persisted,
        )?,
        hasher: CompactionHasher::spawn()?,
        address,
        machine,
    })
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        Port::new("mvcc_ticker", 1, &self.address)
    }

    /// The port for permission checks on the keys of leases.
    pub fn lease_checks(&self) -> Port<CheckLeases<Leases>> {
        Port::new("mvcc_check_leases", LEASE_CHECKS_QUEUE, &self.address)
    }

    /// Where the disk monitor sends its reports.
    pub fn disk_reports(&self) -> crate::engine::DiskReports {
        self.writer.disk_reports()
    }

    /// See [`EngineWriter::check_memory_with`].
    pub fn check_memory_with(&self, check: crate::engine::MemoryCheck) {
        self.writer.check_memory_with(check);
    }

    /// Connects it: it tells everybody what was found on disk.
    pub fn connect(self, links: Links) -> Ports {
        self.connect_reporting(links, Arc::default())
    }

    /// As [`connect`](Self::connect). It also publishes its load in `status`, for the write scheduler.
    pub fn connect_reporting(self, links: Links, status: Arc<RaftStatus>) -> Ports {
        self.writer.follow(status.clone());
        let live_leases = self.publications.live_leases;
        self.address.do_send(Connect {
            core: Core::new(self.machine, live_leases, links.demand.clone())
                .sharing_tokens(self.publications.tokens)
                .budgeted(MemoryBudget::of_process()),
            index: IndexGauge::new(MemoryBudget::of_process()),
            status,
            access_changes: self.publications.access_changes,
            links,
            writer: self.writer,
            hasher: self.hasher,
            switched: Port::new("mvcc_switched", 1, &self.address),
        });
        self.ports
    }
}
