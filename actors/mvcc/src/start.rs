//! How the state machine's actor is started, and what it receives.

use crate::actor::Mvcc;
use crate::core::{Core, published};
use crate::engine::{DiskReports, EngineLinks, EngineSetup, EngineWriter, Install};
use crate::links::{Links, Publications};
use crate::metrics;
use crate::readers::compaction_hash::CompactionHasher;
use actix::ArbiterHandle;
use arc_swap::ArcSwap;
use rusd_messages::mvcc::{
    Apply, CheckLeases, CompactStep, Defragment, DigestAt, LeaseKeys, PinState,
};
use rusd_messages::{Mailbox, MemoryBudget, Port, Stop, Tick, Writer};
use rusd_state::StateMachine;
use rusd_state::lease::Leases;
use rusd_state::snapshot::Pin;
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

/// Settings of the state machine's actor.
#[derive(Clone, Copy, Debug)]
pub struct MvccConfig {
    /// `--warning-apply-duration`; zero for no warnings.
    pub warning_apply: Duration,
    /// Whether the engine is also defragmented without a request, once most of its data is gone.
    pub auto_defragment: bool,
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
    /// Permission checks on the keys of leases.
    pub check_leases: Port<CheckLeases<Leases>>,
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

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Mvcc>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        apply: mailbox.port("mvcc_apply", APPLY_QUEUE),
        compact_step: mailbox.port("mvcc_compact_step", 1),
        lease_keys: mailbox.port("mvcc_lease_keys", REQUEST_QUEUE),
        check_leases: mailbox.port("mvcc_check_leases", LEASE_CHECKS_QUEUE),
        digest_at: mailbox.port("mvcc_digest_at", REQUEST_QUEUE),
        defragment: mailbox.port("mvcc_defragment", REQUEST_QUEUE),
        pin: mailbox.port("mvcc_pin", REQUEST_QUEUE),
        install: mailbox.port("mvcc_install", 1),
        tick: mailbox.port("mvcc_tick", 1),
        stop: mailbox.port("mvcc_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on `arbiter`, which should be its own, and the threads of the engine. Returns what it publishes,
/// and where the disk monitor sends its reports. An error if the operating system gives no thread.
pub fn start(
    mailbox: Mailbox<Mvcc>,
    arbiter: &ArbiterHandle,
    (mut machine, setup): (StateMachine, EngineSetup),
    config: MvccConfig,
    budget: &MemoryBudget,
    links: Links,
) -> io::Result<(Publications, DiskReports)> {
    metrics::init();
    let store = machine.store_mut();
    store.enable_bulk_deletes(budget.store.bulk_delete_keys as u64);
    store.limit_compaction(budget.store.compaction_records);
    store.limit_ring(budget.store.record_ring);
    let (applied, applied_index) = watch::channel(machine.applied().0);
    let publications = Publications {
        views: machine.views(),
        applied: applied_index,
        published: Arc::new(ArcSwap::from_pointee(published(&machine))),
        auth: machine.auth_views(),
        tokens: Arc::default(),
        access_changes: watch::Sender::default(),
        live_leases: Arc::default(),
        ticked: Arc::default(),
    };
    let engine_links = EngineLinks {
        status: links.status.clone(),
        check_memory: links.check_memory,
        wrote: mailbox.port("mvcc_wrote", ENGINE_QUEUE),
        replaced: mailbox.port("mvcc_replaced", 1),
        persisted: mailbox.port("mvcc_persisted", ENGINE_QUEUE),
    };
    let writer = EngineWriter::spawn(setup, config.auto_defragment, budget, engine_links)?;
    let disk_reports = writer.disk_reports();
    let Publications {
        live_leases,
        tokens,
        ..
    } = publications.clone();
    let actor = Mvcc {
        ticker: Default::default(),
        core: Core::new(machine, live_leases, tokens, links.demand.clone(), budget),
        load: Writer::of(&links.status.apply_load),
        ticked: Writer::of(&publications.ticked),
        links,
        publications: publications.clone(),
        applied,
        writer,
        hasher: CompactionHasher::spawn(budget)?,
        switched: mailbox.port("mvcc_switched", 1),
        warning_apply: config.warning_apply,
        effects: Vec::new(),
    };
    mailbox.start(arbiter, actor);
    Ok((publications, disk_reports))
}
