//! Opens what a member has on disk: its log, and the storage that the log is replayed into.
//!
//! Of `server`, it may use `process` and `settings`.
//!
//! ```text
//!   first      all of this is tried without any change   (rehearsal)
//!   DataDir    the directory is ours, and nobody else's  (data_dir)
//!              created or migrated step by step          (layout, plan, migration)
//!              or converted from etcd's                  (adoption)
//!   Log        opened, and compared with the storage     (log, identity, witness)
//!   storage    opened, or rebuilt from the log           (recovery)
//!              or else to be fetched from another member (others)
//! ```
//!
//! Everything here happens before the first actor starts, on the thread that starts the member; or in
//! `rusdutl`, which makes data directories (restore) and works on those of stopped members (offline, stopped).

#![forbid(unsafe_code)]

pub mod adoption;
pub mod arrivals;
mod check;
mod copied;
mod copy_mark;
mod data_dir;
mod error;
mod force;
mod force_marker;
mod foreign;
mod held_lock;
mod identity;
mod incarnation;
pub mod inherited;
mod layout;
pub mod lineage;
mod log;
pub mod membership;
mod migration;
mod missing_writes;
mod naming;
mod note;
mod offline;
mod others;
mod own_files;
mod plan;
mod promise;
pub mod quota;
pub mod raise;
mod recovery;
mod rehearsal;
mod replaced;
mod restore;
mod restore_mark;
mod revert;
mod sharing;
mod small_files;
pub mod space;
mod stopped;
pub mod witness;

pub use data_dir::DataDir;
pub use data_dir::DataDirError;
pub use error::DiskError;
pub use force_marker::ForceMarker;
pub use foreign::foreign_entry;
pub use log::{disk_bytes as log_bytes, open as open_log, segment_bytes};
pub use missing_writes::MissingWrites;
pub use offline::{Finding, Offline, OfflineError};
pub use others::{Damaged, note_others};
pub use promise::PromiseMarker;
pub use rehearsal::{Untouched, rehearse};
pub use replaced::Replaced;
pub use restore::Restoring;
pub use restore::restored_from;
pub use revert::{Checked, Revert, RevertError};
pub use stopped::Stopped;

use recovery::{Candidate, LogSpan, Opened, Outline, RecoveryError};
use rusd_messages::Index;
use rusd_mvcc::{CheckpointPolicy, EngineSetup, PersistPolicy, Progress};
use rusd_proto::Incarnation;
use rusd_proto::etcdserverpb::Member;
use rusd_raft::log::Truncated;
use rusd_raft::{Identity, Log};
use rusd_settings::{Cluster, Storage, StorageEngine};
use rusd_snapshot::recovery::{Applied, LogRange, Recovery, Store, decide};
use rusd_state::StateMachine;
use rusd_storage::engine::{EngineDir, EngineError, EngineKind, EngineOptions, Volume};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// What is configured about the disk.
#[derive(Clone)]
pub struct Settings {
    /// The settings of the storage engine.
    pub storage: Storage,
    /// Whether the member is to go on alone, and with how many learners if not.
    pub cluster: Cluster,
    /// The shortest lease, in seconds.
    pub min_lease_ttl_s: i64,
    /// `--raft-log-compression`, unless it is `auto`.
    pub log_compression: Option<bool>,
    /// `--assume-no-copy`.
    pub assumes_no_copy: bool,
    /// `--vote-from-copy`.
    pub voting_copies: Vec<String>,
}

impl Settings {
    fn engine_options(&self, kind: EngineKind) -> EngineOptions {
        engine_options(&self.storage, kind)
    }
}

/// Without `--engine-cache-bytes`, the cache is a share of the memory limit.
pub fn engine_options(storage: &Storage, kind: EngineKind) -> EngineOptions {
    match (storage.cache_bytes, rusd_process::memory_limit()) {
        (Some(cache_bytes), _) => EngineOptions { kind, cache_bytes },
        (None, Some(limit)) => EngineOptions::within(kind, limit),
        (None, None) => EngineOptions::new(kind),
    }
}

/// The engine that is asked for, or that of the data in `store`.
fn engine_kind(engine: StorageEngine, store: &Path) -> Result<EngineKind, EngineError> {
    match engine {
        StorageEngine::Auto => Ok(EngineDir::kind_of(store)?.unwrap_or(EngineKind::FOR_NEW_DATA)),
        StorageEngine::Redb => Ok(EngineKind::Redb),
        StorageEngine::Sled => Ok(EngineKind::Sled),
        StorageEngine::Store => Ok(EngineKind::Store),
    }
}

/// All that is on disk, open.
pub struct Disk {
    /// The Raft log.
    pub log: Log,
    /// Whose log it is.
    pub identity: Identity,
    /// This start of the member.
    pub incarnation: Incarnation,
    /// Signs the member's requests to its peers.
    pub private_key: [u8; 32],
    /// The state that was found.
    pub machine: StateMachine,
    /// The storage engine, to be written to.
    pub setup: EngineSetup,
    /// Whether a rewrite of the engine would give back more than its owner wants to spare.
    pub has_grown: bool,
    /// Whether this start has overruled a stop for another cluster.
    pub has_overruled: bool,
}

/// The same before this start is recorded. Restored data stays unstarted if it is dropped.
pub struct Unstarted {
    log: Log,
    identity: Identity,
    opened: Opened,
    storage: Storage,
    is_sole_copy: bool,
    has_overruled: bool,
    voting_copies: Vec<String>,
}

impl Unstarted {
    /// Opens the storage that belongs to a log, which is that of `identity`.
    pub fn open(
        settings: Settings,
        data_dir: &DataDir,
        mut log: Log,
        identity: Identity,
    ) -> Result<Self, DiskError> {
        let options =
            settings.engine_options(engine_kind(settings.storage.engine, &data_dir.store)?);
        report_cache(&options);
        let Settings {
            storage,
            cluster,
            min_lease_ttl_s,
            log_compression: _,
            assumes_no_copy,
            voting_copies,
        } = settings;
        let forces = cluster.force_new || log.is_forcing();
        let has_overruled = log.has_stop(&cluster.overruled_stop);
        if has_overruled {
            log.overrule_stop()?;
            warn!(
                "--overrule-other-cluster has cleared the stop; this start yields to no other cluster"
            );
        } else if !cluster.overruled_stop.is_empty() {
            warn!(
                "--overrule-other-cluster has no effect, because no recorded stop has this code. Remove the flag"
            );
        }
        let open = |log: &mut Log| -> Result<Opened, DiskError> {
            let mut opened = open_storage(data_dir, options.clone(), log, forces)?;
            opened.machine.limit_learners(cluster.learners_max);
            opened.machine.raise_leases_to(min_lease_ttl_s);
            Ok(opened)
        };
        let opened = match forces {
            true => open_forced(open, &mut log, (&data_dir.store, identity), &cluster)?,
            false => check_may_start(&log).and_then(|()| open(&mut log))?,
        };
        cluster.check_learners(opened.machine.members().limited_learners())?;
        Ok(Self {
            is_sole_copy: !assumes_no_copy && raise::is_sole_copy(data_dir, &log, identity.member),
            log,
            identity,
            opened,
            storage,
            has_overruled,
            voting_copies,
        })
    }

    /// If this is the first start of restored data, stores its fingerprint, and returns that and the members.
    pub fn note_restore(&self) -> Result<Option<(u64, &[Member])>, DiskError> {
        let machine = &self.opened.machine;
        if machine.applied().0 == Index(0) || !self.log.is_as_restored()? {
            return Ok(None);
        }
        info!("computing the fingerprint of the restored data");
        let fingerprint = machine.fingerprint();
        let fingerprint = fingerprint.map_err(|error| RecoveryError::State(error.into()))?;
        self.log.note_restore(fingerprint)?;
        Ok(Some((fingerprint, machine.members().list())))
    }

    /// Records the start.
    pub fn begin(self, data_dir: &DataDir) -> Result<Disk, DiskError> {
        let Self {
            mut log,
            identity,
            opened: Opened {
                engines,
                mut machine,
            },
            storage,
            is_sole_copy,
            has_overruled,
            voting_copies,
        } = self;
        let Storage {
            engine: _,
            cache_bytes: _,
            persist_bytes,
            persist_interval,
            checkpoint_interval,
            bootstrap_defrag_threshold_bytes,
        } = storage;
        if log.syncs() {
            copied::sync(data_dir)?;
        }
        let (applied, _) = machine.applied();
        // The log continues from this engine, which proves the others obsolete. Removals come first: they make room.
        if applied.0 >= log.truncated().index {
            engines.tidy()?;
        }
        let incarnation = begin(data_dir, &engines, &mut log, applied, checkpoint_interval)?;
        if is_sole_copy {
            raise::mark(&data_dir.store, &log, &mut machine)?;
        }
        copy_mark::update(data_dir, &log, identity.member, &voting_copies)?;
        let private_key = log.private_key_or(rand::random())?;
        identity::record(&data_dir.store, &log, machine.members());
        restore::note_started(&data_dir.store);
        data_dir.note_started(&log);
        info!(
            local_member_id = %identity.member,
            cluster_id = %identity.cluster,
            applied_index = applied.0,
            last_index = log.last_index(),
            storage_engine = engines.engine().name(),
            log_compression = log.compresses(),
            "restored the member"
        );
        let stats = engines.engine().stats()?;
        let reclaimable_bytes = stats.reclaimable_bytes(machine.sizes().logical_bytes);
        Ok(Disk {
            identity,
            incarnation,
            private_key,
            has_overruled,
            has_grown: has_grown(bootstrap_defrag_threshold_bytes, reclaimable_bytes),
            setup: EngineSetup {
                checkpoints: checkpoint_policy(checkpoint_interval, &log),
                engines: Arc::new(engines),
                progress: Progress::of(&machine),
                persist: persist_policy(persist_bytes, persist_interval, &data_dir.store),
            },
            machine,
            log,
        })
    }
}

fn report_cache(options: &EngineOptions) {
    info!(
        cache_bytes = options.cache_bytes,
        memory_limit_bytes = rusd_process::memory_limit(),
        "sized the storage engine's cache"
    );
}

/// `--force-new-cluster`. `open` opens the storage.
fn open_forced(
    open: impl Fn(&mut Log) -> Result<Opened, DiskError>,
    log: &mut Log,
    (store, identity): (&Path, Identity),
    cluster: &Cluster,
) -> Result<Opened, DiskError> {
    force::refuse_after_restore(log)?;
    let mut opened = open(log)?;
    if !force::is_needed(log, &opened.machine, identity.member) {
        // The data of a single member may be from a snapshot of its volume, which no start can detect.
        raise::mark(store, log, &mut opened.machine)?;
        return Ok(opened);
    }
    let urls = cluster.advertise_peer_urls.to_strings();
    force::run(log, opened, store, identity, urls)?;
    open(log)
}

/// Refuses a member that was removed, or has lost data. Only `--force-new-cluster` starts it again.
fn check_may_start(log: &Log) -> Result<(), DiskError> {
    match log.removed_by() {
        Some(peer) => Err(DiskError::Removed(peer)),
        None => Ok(log.check_promises()?),
    }
}

/// Opens the storage that the log goes on from, or rebuilds it.
fn open_storage(
    data_dir: &DataDir,
    options: EngineOptions,
    log: &mut Log,
    goes_alone: bool,
) -> Result<Opened, DiskError> {
    identity::check(data_dir, log)?;
    let opened = LogSpan::of(log, |span| recovery::open(&data_dir.store, &options, span));
    let (mut opened, reset) = judge(data_dir, log, opened, options, goes_alone)?;
    if let Some(after @ Truncated { index, term }) = reset {
        info!(index, term, "reset Raft log after snapshot install");
        log.reset(after)?;
    }
    inherited::seed(log, &mut opened.machine)?;
    Ok(opened)
}

/// Decides whether a start continues from what recovery has found. It changes nothing. If the log must first be reset,
/// it also returns the entry after which that begins.
fn judge<T: Candidate>(
    data_dir: &DataDir,
    log: &Log,
    found: Result<T, RecoveryError>,
    options: EngineOptions,
    goes_alone: bool,
) -> Result<(T, Option<Truncated>), DiskError> {
    let (store, reason) = match &found {
        Ok(found) => {
            let outline = found.outline()?;
            identity::check_members(data_dir, log, &outline.members)?;
            let store = describe(&outline, checkpoint_index(&data_dir.store, log)?, log)?;
            (Some(store), "it is older than the log".to_owned())
        }
        Err(RecoveryError::Lost {
            damage,
            with_log: false,
            ..
        }) => (None, damage.clone()),
        Err(_) => return Ok((found?, None)),
    };
    let others = others::read(&data_dir.store);
    match decide(range(log), store, !goes_alone && !others.is_empty()) {
        Recovery::Fetch => Err(DiskError::Damaged(Box::new(Damaged {
            store: data_dir.store.clone(),
            reason,
            log_begins_after: Index(log.truncated().index),
            others,
            options,
        }))),
        Recovery::ShortLog { applied, last } => Err(DiskError::ShortLog {
            store: data_dir.store.clone(),
            log: data_dir.log.clone(),
            applied,
            last,
        }),
        Recovery::ResetLog { index, term } => Ok((found?, Some(Truncated { index, term }))),
        Recovery::Resume | Recovery::Lost => {
            let found = found?;
            identity::check_starts(data_dir, log, &found.outline()?.members)?;
            Ok((found, None))
        }
    }
}

/// The entry that the checkpoint has applied; 0 without one. An index beyond the log refuses the start. If no checksum
/// vouches for such an index, the content of the checkpoint must.
fn checkpoint_index(store: &Path, log: &Log) -> Result<u64, RecoveryError> {
    let checkpoint = match EngineDir::checkpoint_of(store) {
        Ok(Some(checkpoint)) => checkpoint,
        Err(error) if !error.is_rebuild() => return Err(error.into()),
        _ => return Ok(0),
    };
    let is_doubtful = checkpoint.index > log.last_index() && !checkpoint.is_checked();
    let is_wrong = is_doubtful && recovery::verify(store, &checkpoint)?.is_err();
    Ok(if is_wrong { 0 } else { checkpoint.index })
}

fn range(log: &Log) -> LogRange {
    LogRange {
        begins_after: log.truncated().index,
        ends_at: log.last_index(),
    }
}

/// Reads the facts about a store that the recovery decision needs.
fn describe(outline: &Outline, checkpoint: u64, log: &Log) -> Result<Store, DiskError> {
    let (index, term) = (outline.applied.index, outline.applied.term);
    let is_installed = outline.is_installed;
    let term_in_log = if is_installed { log.term(index)? } else { None };
    Ok(Store {
        is_installed,
        applied: Applied {
            index,
            term,
            term_in_log,
        },
        checkpoint,
    })
}

fn persist_policy(bytes: u64, interval: Duration, store: &Path) -> PersistPolicy {
    let bytes = space::persist_bytes(bytes, Volume::of(store).unwrap_or(Volume::UNLIMITED));
    PersistPolicy {
        bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
        interval,
    }
}

/// Whether the storage should be rewritten at start.
fn has_grown(threshold_bytes: Option<u64>, reclaimable_bytes: u64) -> bool {
    let Some(threshold) = threshold_bytes else {
        return false;
    };
    if reclaimable_bytes <= threshold {
        // etcd's words.
        info!(reclaimable_bytes, threshold, "Skipping defragmentation");
        return false;
    }
    info!(
        reclaimable_bytes,
        threshold, "defragmenting at startup: reclaimable space exceeds the threshold"
    );
    true
}

/// Records the start in the log. On a full disk it gives up the checkpoint and the applied log, because the replay
/// could otherwise fail before housekeeping gives way.
fn begin(
    data_dir: &DataDir,
    engines: &EngineDir,
    log: &mut Log,
    applied: Index,
    checkpoint_interval: Option<Duration>,
) -> Result<Incarnation, DiskError> {
    let is_full = |dir: &Path| Volume::of(dir).is_ok_and(space::is_too_full_to_replay);
    let is_full = is_full(&data_dir.store) || is_full(&data_dir.log);
    discard_checkpoint(checkpoint_interval, engines, log, is_full)?;
    if log.compresses() {
        data_dir.allow_compression()?;
    }
    let incarnation = log.begin_incarnation(
        rusd_proto::Incarnation::USER_AT_ADDRESS_MARK | u64::from(rand::random::<u32>()),
    )?;
    if is_full {
        let durable = engines.engine().persist().map_err(DiskError::from);
        let room = Volume::of(&data_dir.log).map_or(0, space::purge_bytes_max);
        if let Err(error) = durable.and_then(|()| Ok(log.shed(applied.0, room)?)) {
            warn!(%error, "the disk is full, and the Raft log could not be truncated");
        }
    }
    Ok(incarnation)
}

/// Removes the checkpoint if none are to be kept, if the log does not continue from it, or if the disk is full.
/// It verifies the storage first, also for the truncation of the log that follows on a full disk.
fn discard_checkpoint(
    interval: Option<Duration>,
    engines: &EngineDir,
    log: &Log,
    is_full: bool,
) -> Result<(), RecoveryError> {
    let continues = |index| (log.truncated().index..=log.last_index()).contains(&index);
    let checkpoint = engines.checkpoint();
    if is_full || checkpoint.is_some_and(|it| interval.is_none() || !continues(it.index)) {
        recovery::verify_last_copy(engines, log)?;
    }
    if interval.is_none() {
        if let Some(removed) = engines.remove_checkpoint()? {
            info!(
                checkpoint = removed.name(),
                "removed the checkpoint, as --checkpoint-interval is 0"
            );
        }
    } else if let Some(checkpoint) = engines.checkpoint()
        && !continues(checkpoint.index)
    {
        warn!(
            checkpoint = checkpoint.name(),
            index = checkpoint.index,
            log_begins_after = log.truncated().index,
            "the Raft log does not continue from the checkpoint; creating a new checkpoint"
        );
        engines.remove_checkpoint()?;
    } else if is_full && let Some(removed) = engines.remove_checkpoint()? {
        warn!(
            checkpoint = removed.name(),
            "removed the checkpoint, because the disk is full"
        );
    }
    Ok(())
}

fn checkpoint_policy(interval: Option<Duration>, log: &Log) -> CheckpointPolicy {
    CheckpointPolicy {
        interval,
        log_is_whole: log.truncated().index == 0,
        kept_bytes: log.kept_bytes(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_has_the_same_name_on_the_command_line_and_on_disk() {
        let new = tempfile::tempdir().unwrap();
        for engine in [
            StorageEngine::Redb,
            StorageEngine::Sled,
            StorageEngine::Store,
        ] {
            let kind = engine_kind(engine, new.path()).unwrap();
            assert_eq!(engine.as_str(), kind.name());
        }
        let kind = engine_kind(StorageEngine::Auto, new.path()).unwrap();
        assert_eq!(kind, EngineKind::Store);
    }
}
