//! Starts the backup actor, and shows it this member: the log, the published state, and pins.

mod clearance;
mod guards;
mod line;
pub(crate) mod obstacles;
mod placement;
mod presence;
pub(crate) mod restore;

use super::StartGate;
use super::clock::unix_ms;
use super::graph::Graph;
use super::millis;
use super::threads::Threads;
pub(crate) use clearance::Clearance;
use placement::Placement;
pub(super) use presence::has_backup;
use rusd_backup::{
    Config, Lineage, Member, Options, Ports, Reading, Sample, Settings, Surroundings,
};
use rusd_backup_archive::plan::Policy;
use rusd_backup_archive::segment::{Compaction, Entry, Mark, Segment};
use rusd_backup_archive::{Anchor, ArchiveError, Guard, Provenance, Result, base};
use rusd_disk::lineage::{Stored, archived};
use rusd_disk::{DataDir, Disk};
use rusd_messages::backup::BackUp;
use rusd_messages::cells::connections::Connections;
use rusd_messages::mvcc::{Digest, DigestAt, PinState};
use rusd_messages::raft::ReadIndex;
use rusd_messages::{Clock, Index, MemberStatus, MemoryBudget, Port, Reply, Stop, Writer};
use rusd_mvcc::Publications;
use rusd_peer::{Archives, Peers};
use rusd_raft::log::reader::LogReader;
use rusd_state::raise::RaiseView;
use rusd_storage::ReadAt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tracing::{info, warn};

/// A segment repeats the hashes of this many compactions. A hash is ready some time after its entry is applied.
const COMPACTIONS_RECORDED: usize = 2;

/// What the backup is told.
pub(super) struct BackupParts {
    pub config: rusd_settings::Backup,
    /// Identifies the timelines that this process claims.
    pub claim_id: u64,
    pub learners_max: u32,
    pub lease_ttl_min_s: i64,
}

/// The backup's part of the disk, taken before the actors get the rest. None without `--backup-url`.
pub(super) struct Prepared(
    Option<(BackupParts, Config, LogReader, PathBuf, Placement)>,
    RaiseView,
);

/// The ports of the running actor. None without `--backup-url`.
pub(super) struct Running(Option<Ports>, Arc<Archives>, Arc<Clearance>);

pub(super) fn prepare(parts: Option<BackupParts>, disk: &Disk, data_dir: &DataDir) -> Prepared {
    let prepared = parts.map(|parts| {
        let config = Config {
            member: disk.identity.member.0,
            cluster: disk.identity.cluster.0,
            claim_id: parts.claim_id,
            restored_from: rusd_disk::restored_from(data_dir),
            policy: Policy {
                interval_ms: millis(parts.config.interval),
                retention_ms: parts.config.retention.map(millis),
            },
        };
        let placement = Placement::new(&parts.config, data_dir);
        (
            parts,
            config,
            disk.log.reader(),
            data_dir.store.clone(),
            placement,
        )
    });
    Prepared(prepared, disk.machine.raise_view())
}

impl Prepared {
    /// Starts the actor. Raft has not started yet, so it has truncated nothing that the backup needs.
    pub fn start(
        self,
        graph: &Graph,
        threads: &Threads,
        gate: Arc<StartGate>,
    ) -> io::Result<Running> {
        let Some((parts, config, log, store, placement)) = self.0 else {
            return Ok(Running(None, Arc::default(), Clearance::granted()));
        };
        let rusd_settings::Backup {
            location,
            recipients,
            mut identities,
            verify_interval,
            ..
        } = parts.config;
        info!(url = %location, encrypted = !recipients.is_empty(), "continuous backup is enabled");
        let mut options = Options {
            verify_interval_ms: verify_interval.map(millis),
            ..Options::default()
        };
        let stored = rusd_disk::lineage::read(&store);
        let identity = identities.pop();
        options.lineage = stored.lineage;
        let archives = Arc::<Archives>::default();
        archives.publish(stored.provenance.archives());
        let clearance = Clearance::check(location.clone(), stored.provenance.clone(), graph, gate);
        let member = LiveMember {
            store,
            lineage: Mutex::new((stored, true)),
            connections: graph.connections.clone(),
            id: config.member,
            log,
            status: graph.status.clone(),
            publications: graph.publications.clone(),
            read_index: graph.ports.raft.read_index.clone(),
            mvcc: graph.ports.mvcc.clone(),
            learners_max: parts.learners_max,
            lease_ttl_min_s: parts.lease_ttl_min_s,
            clock: graph.clock,
            budget: graph.budget,
            placement,
            more_identities: identities,
            archives: archives.clone(),
            raise: self.1,
            clearance: clearance.clone(),
        };
        if let Some(last) = member.log.last_index() {
            member.amend(&|it| it.limit_to(last.0));
        }
        let settings = Settings {
            config,
            location,
            recipients,
            lower_priority: rusd_mvcc::readers::lower_priority,
        };
        let (mailbox, ports) = rusd_backup::mailbox();
        rusd_backup::start(
            mailbox.ticking(threads.ticks()),
            &threads.timers,
            settings,
            (options, identity),
            Arc::new(member),
        )?;
        Ok(Running(Some(ports), archives, clearance))
    }
}

impl Running {
    /// Lets the backup ask the other members about their archives, and respond to them.
    pub fn connect(&self, peers: &Arc<Peers>) {
        self.1.connect(peers);
    }

    pub(crate) fn clearance(&self) -> Arc<Clearance> {
        self.2.clone()
    }

    pub fn orders(&self) -> Option<Port<BackUp>> {
        self.0.as_ref().map(|ports| ports.orders.clone())
    }

    /// Makes the actor stop before the others, while the log is still open.
    pub(crate) fn with_stops(&self, stops: Vec<Port<Stop>>) -> Vec<Port<Stop>> {
        let own = self.0.iter().map(|ports| ports.stop.clone());
        own.chain(stops).collect()
    }
}

struct LiveMember {
    id: u64,
    /// The storage directory, its lineage, and whether the last write of that has succeeded.
    store: PathBuf,
    lineage: Mutex<(Stored, bool)>,
    connections: Arc<Connections>,
    log: LogReader,
    status: MemberStatus,
    publications: Publications,
    read_index: Port<ReadIndex>,
    mvcc: rusd_mvcc::Ports,
    learners_max: u32,
    lease_ttl_min_s: i64,
    clock: Clock,
    budget: &'static MemoryBudget,
    placement: Placement,
    more_identities: Vec<PathBuf>,
    archives: Arc<Archives>,
    raise: RaiseView,
    clearance: Arc<Clearance>,
}

/// Sends a request to an actor and blocks for the reply.
fn ask<M: Send, T>(port: &Port<M>, request: impl FnOnce(Reply<T>) -> M) -> Option<T> {
    let (reply, pending) = Reply::channel();
    port.tell(request(reply)).ok()?;
    pending.wait().ok()
}

impl LiveMember {
    /// Uploads go on if the write fails. The member then has less to show after a restart.
    fn store_lineage(&self, change: impl FnOnce(&mut Stored)) {
        let (stored, is_durable) =
            &mut *self.lineage.lock().unwrap_or_else(PoisonError::into_inner);
        let before = (stored.lineage, stored.provenance.clone());
        change(stored);
        if *is_durable && (before.0, &before.1) == (stored.lineage, &stored.provenance) {
            return;
        }
        self.archives.publish(stored.provenance.archives());
        let written = stored.write(&self.store);
        if let (true, Err(error)) = (std::mem::replace(is_durable, written.is_ok()), written) {
            warn!(%error, "cannot record which backup this member's data belongs to");
        }
    }

    fn digest(&self, index: Index) -> Digest {
        let digest = ask(&self.mvcc.digest_at, |reply| DigestAt { index, reply });
        digest.flatten().unwrap_or_default()
    }
}

/// How long the backup waits for the sync of an entry that was applied early.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

impl Member for LiveMember {
    fn sample(&self) -> Sample {
        let view = self.publications.views.load();
        let applied = view.applied_index();
        // While a snapshot is installed, the view is ahead of a log whose last entries may never have been committed.
        let is_in_log = applied <= self.status.raft.committed().0;
        let published = self.publications.published.load();
        let lower = published.members.iter().filter(|it| it.id < self.id);
        // A timeline begins only under a leader. One that began before the raise would span the revisions of others.
        let is_raise_due = self.raise.load().due().is_some();
        let leader = self.status.raft.leader().filter(|_| !is_raise_due);
        Sample {
            mark: Mark {
                index: if is_in_log { applied } else { 0 },
                time_ms: unix_ms(),
                revision: view.revision().0,
                keys: view.sizes().keys,
                since_ms: 0,
            },
            log_begins_after: self.log.begins_after().map_or(applied, |index| index.0),
            leader: leader.map(|leader| leader.0),
            members: published.members.len() as u64,
            rank: lower.count() as u64,
        }
    }

    fn hold(&self, index: u64) {
        Writer::of(&self.status.log_hold).set(Some(Index(index)));
    }

    fn entries(&self, after: u64, through: u64, bytes_max: u64) -> Result<Option<Vec<Entry>>> {
        // Until an applied entry is synced, the files may hold an uncommitted one at its index.
        if !self.status.raft.synced.wait(Index(through), SYNC_TIMEOUT) {
            return Err(ArchiveError::local(format!(
                "entry {through} was not synced to the Raft log within {SYNC_TIMEOUT:?}; check this member's disk"
            )));
        }
        let entries = self.log.entries(Index(after), Index(through), bytes_max);
        let entries = entries.map_err(ArchiveError::local)?;
        Ok(entries.map(|entries| entries.into_iter().map(archived).collect()))
    }

    fn commit_index(&self) -> Option<u64> {
        let index = ask(&self.read_index, |reply| ReadIndex { reply })?;
        index.ok().map(|index| index.0)
    }

    fn describe(&self, segment: &mut Segment) {
        let hashes = self.publications.views.compaction_hashes();
        let compactions = hashes
            .iter()
            .take(COMPACTIONS_RECORDED)
            .map(|hash| Compaction {
                revision: hash.revision.0,
                previous: hash.compact_revision.0,
                hash: hash.hash,
            });
        segment.compactions = compactions.collect();
        segment.digest = self.digest(Index(segment.last()));
        segment.learners_max = self.learners_max;
        segment.lease_ttl_min_s = self.lease_ttl_min_s;
    }

    fn pin(&self) -> Result<base::Source> {
        let pin = ask(&self.mvcc.pin, |reply| PinState { reply });
        let pin = pin.ok_or_else(|| {
            ArchiveError::local("the member's state is being replaced by a snapshot")
        })?;
        Ok(base::Source {
            time_ms: unix_ms(),
            digest: self.digest(pin.index()),
            snapshot: pin
                .into_snapshot()
                .for_reader(rusd_storage::SlowReader::Backup),
        })
    }

    fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    fn await_clearance(&self) {
        self.clearance.block();
    }

    fn surroundings(&self) -> Surroundings {
        let mut around = Surroundings {
            memory: self.budget.limit,
            last_index: self.log.last_index().map_or(0, |index| index.0),
            committed: self.status.raft.committed().0,
            ..Surroundings::default()
        };
        let waits = [&self.status.raft.ticked, &self.status.raft.writing];
        around.raft_waits_since_ms = waits.into_iter().filter_map(|it| it.get()).min();
        let clocks = self.connections.clocks().into_iter();
        around.clocks = clocks
            .map(|(at_ms, time_ms)| Reading::new(at_ms, time_ms))
            .collect();
        around
    }

    fn remember(&self, lineage: Lineage) {
        self.store_lineage(|it| (it.lineage, it.former) = (Some(lineage), Default::default()));
    }

    fn provenance(&self) -> Provenance {
        let stored = self.lineage.lock().unwrap_or_else(PoisonError::into_inner);
        stored.0.provenance.clone()
    }

    fn amend(&self, change: &dyn Fn(&mut Provenance)) {
        self.store_lineage(|it| change(&mut it.provenance));
    }

    fn had_anchor(&self, anchor: Anchor) -> bool {
        let stored = self.lineage.lock().unwrap_or_else(PoisonError::into_inner);
        stored.0.former.contains(anchor)
    }

    fn peer_had_archive(&self, archive: u32) -> Option<bool> {
        self.archives.peer_had(archive)
    }

    fn scratch(&self) -> Option<(PathBuf, Guard)> {
        Some((self.store.clone(), guards::disk(self.store.clone())))
    }

    fn pin_guard(&self) -> Guard {
        guards::compaction(self.publications.views.clone())
    }

    fn memory_guard(&self) -> Guard {
        guards::memory(&self.publications.views.load(), self.budget)
    }

    fn check_archive_space(&self, bytes: u64) -> Result<()> {
        self.placement.check_space(bytes)
    }

    fn member_ids(&self) -> Vec<u64> {
        let published = self.publications.published.load();
        published.members.iter().map(|it| it.id).collect()
    }

    fn more_identities(&self) -> &[PathBuf] {
        &self.more_identities
    }

    fn pause(&self, ms: u64) {
        std::thread::sleep(Duration::from_millis(ms));
    }
}
