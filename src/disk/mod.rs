//! What a member finds on disk: its log, and the storage that the log is replayed into.
//!
//! ```text
//!   DataDir    the directory is ours, and nobody else's  (data_dir)
//!              created or migrated step by step          (layout, plan, migration)
//!              or converted from etcd's                  (adoption)
//!   Log        opened                                    (log)
//!   storage    opened, or rebuilt from the log           (recovery)
//!              or else to be fetched from another member (others)
//! ```
//!
//! Everything here happens before the first actor starts, on the thread that starts the member; or in
//! `rusdutl`, which makes data directories (restore) and works on those of stopped members (offline, stopped).

pub(crate) mod adoption;
pub(crate) mod compatibility;
mod data_dir;
mod error;
mod force;
mod held_lock;
mod incarnation;
pub(crate) mod inherited;
mod layout;
mod log;
mod migration;
mod note;
mod offline;
mod others;
mod plan;
mod promise;
pub(crate) mod quota;
mod recovery;
mod restore;
mod revert;
mod sharing;
mod stopped;

pub use data_dir::DataDir;
pub(crate) use data_dir::DataDirError;
pub(crate) use error::DiskError;
pub(crate) use log::open as open_log;
pub use offline::{Finding, Offline, OfflineError};
pub use others::{Damaged, note_others};
pub(crate) use promise::PromiseMarker;
pub use restore::Restoring;
pub(crate) use restore::restored_from;
pub use revert::{Checked, Revert, RevertError};
pub use stopped::Stopped;

use crate::config::{Cluster, Storage, StorageEngine};
use recovery::{LogSpan, Opened, RecoveryError};
use rusd_messages::{Index, Term};
use rusd_mvcc::{CheckpointPolicy, EngineSetup, PersistPolicy, Progress};
use rusd_proto::Incarnation;
use rusd_raft::log::Truncated;
use rusd_raft::{Identity, Log};
use rusd_snapshot::recovery::{Applied, LogRange, Recovery, Store, decide};
use rusd_state::StateMachine;
use rusd_storage::engine::{EngineDir, EngineError, EngineKind, EngineOptions};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// What is configured about the disk.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) storage: Storage,
    /// Whether the member is to go on alone, and with how many learners if not.
    pub(crate) cluster: Cluster,
    /// The shortest lease, in seconds.
    pub(crate) min_lease_ttl_s: i64,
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
pub(crate) struct Disk {
    pub(crate) log: Log,
    /// Whose log it is.
    pub(crate) identity: Identity,
    /// This start of the member.
    pub(crate) incarnation: Incarnation,
    /// The state that was found.
    pub(crate) machine: StateMachine,
    /// The storage engine, to be written to.
    pub(crate) setup: EngineSetup,
    /// Whether a rewrite of the engine would give back more than its owner wants to spare.
    pub(crate) has_grown: bool,
}

impl Disk {
    /// Opens the storage that belongs to a log, which is that of `identity`.
    pub(crate) fn open(
        settings: Settings,
        data_dir: &DataDir,
        mut log: Log,
        identity: Identity,
    ) -> Result<Self, DiskError> {
        let Settings {
            storage,
            cluster,
            min_lease_ttl_s,
        } = settings;
        let Storage {
            engine,
            cache_bytes,
            persist_bytes,
            persist_interval,
            checkpoint_interval,
            bootstrap_defrag_threshold_bytes,
        } = storage;
        let forces = cluster.force_new || log.is_forcing();
        if !forces {
            check_may_start(&log)?;
        }
        let kind = engine_kind(engine, &data_dir.store)?;
        let options = engine_options(kind, cache_bytes);
        let open = |log: &mut Log| -> Result<Opened, DiskError> {
            let mut opened = open_storage(data_dir, options.clone(), log, forces)?;
            opened.machine.limit_learners(cluster.learners_max);
            opened.machine.raise_leases_to(min_lease_ttl_s);
            Ok(opened)
        };
        let mut opened = open(&mut log)?;
        if forces && force::is_needed(&log, &opened.machine, identity.member) {
            let urls = cluster.advertise_peer_urls.to_strings();
            force::run(&mut log, opened, &data_dir.store, identity, urls)?;
            opened = open(&mut log)?;
        }
        let Opened { engines, machine } = opened;
        restore::note_started(&data_dir.store);
        let (applied, _) = machine.applied();
        cluster.check_learners(machine.members().learners())?;
        let incarnation = log.begin_incarnation(rand::random())?;
        info!(
            local_member_id = %identity.member,
            cluster_id = %identity.cluster,
            applied_index = applied.0,
            last_index = log.last_index(),
            storage_engine = engines.engine().name(),
            "restored the member"
        );
        let stats = engines.engine().stats()?;
        let reclaimable_bytes = stats.reclaimable_bytes(machine.sizes().logical_bytes);
        Ok(Self {
            identity,
            incarnation,
            has_grown: has_grown(bootstrap_defrag_threshold_bytes, reclaimable_bytes),
            setup: EngineSetup {
                checkpoints: checkpoints(checkpoint_interval, &engines, &log)?,
                engines: Arc::new(engines),
                progress: Progress::of(&machine),
                persist: PersistPolicy {
                    bytes: usize::try_from(persist_bytes).unwrap_or(usize::MAX),
                    interval: persist_interval,
                },
            },
            machine,
            log,
        })
    }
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
    let span = LogSpan {
        begins_after: log.truncated().index,
        ends_at: log.last_index(),
        term: &|index| log.term(index).ok().flatten(),
    };
    let opened = recovery::open(&data_dir.store, &options, &span);
    let (store, reason) = match &opened {
        Ok(opened) => {
            let checkpoint = opened.engines.checkpoint();
            let checkpoint = checkpoint.map_or(0, |checkpoint| checkpoint.index);
            let store = describe(&opened.machine, checkpoint, log)?;
            (Some(store), "it is older than the log".to_owned())
        }
        Err(RecoveryError::Lost {
            damage,
            with_log: false,
            ..
        }) => (None, damage.clone()),
        Err(_) => return Ok(opened?),
    };
    let others = others::read(&data_dir.store);
    let decision = decide(range(log), store, !goes_alone && !others.is_empty());
    if decision == Recovery::Fetch {
        return Err(DiskError::Damaged(Box::new(Damaged {
            store: data_dir.store.clone(),
            reason,
            log_begins_after: Index(log.truncated().index),
            others,
            options,
        })));
    }
    let mut opened = opened?;
    recover_log(decision, data_dir, log)?;
    inherited::seed(log, &mut opened.machine)?;
    Ok(opened)
}

fn range(log: &Log) -> LogRange {
    LogRange {
        begins_after: log.truncated().index,
        ends_at: log.last_index(),
    }
}

/// Reads the facts about a store that the recovery decision needs.
fn describe(machine: &StateMachine, checkpoint: u64, log: &Log) -> Result<Store, DiskError> {
    let (Index(index), Term(term)) = machine.applied();
    let is_installed = machine.is_as_installed();
    let is_installed = is_installed.map_err(|error| RecoveryError::State(error.into()))?;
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

/// Performs the part of the recovery decision that concerns the log.
fn recover_log(decision: Recovery, data_dir: &DataDir, log: &mut Log) -> Result<(), DiskError> {
    match decision {
        Recovery::ResetLog { index, term } => {
            info!(index, term, "reset Raft log after snapshot install");
            Ok(log.reset(Truncated { index, term })?)
        }
        Recovery::ShortLog { applied, last } => Err(DiskError::ShortLog {
            store: data_dir.store.clone(),
            log: data_dir.log.clone(),
            applied,
            last,
        }),
        Recovery::Resume | Recovery::Fetch | Recovery::Lost => Ok(()),
    }
}

/// Without `--engine-cache-bytes`, the cache is a share of the memory limit.
fn engine_options(kind: EngineKind, cache_bytes: Option<u64>) -> EngineOptions {
    let memory_limit_bytes = crate::process::memory_limit();
    let options = match (cache_bytes, memory_limit_bytes) {
        (Some(cache_bytes), _) => EngineOptions { kind, cache_bytes },
        (None, Some(limit)) => EngineOptions::within(kind, limit),
        (None, None) => EngineOptions::new(kind),
    };
    info!(
        cache_bytes = options.cache_bytes,
        memory_limit_bytes, "sized the storage engine's cache"
    );
    options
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

/// How checkpoints are kept. One that is of no use is removed: because none are to be kept, or because the log has been
/// cut behind it.
fn checkpoints(
    interval: Option<Duration>,
    engines: &EngineDir,
    log: &Log,
) -> Result<CheckpointPolicy, EngineError> {
    if interval.is_none() {
        if let Some(removed) = engines.remove_checkpoint()? {
            info!(
                checkpoint = removed.name(),
                "removed the checkpoint, as --checkpoint-interval is 0"
            );
        }
    } else if let Some(checkpoint) = engines.checkpoint()
        && checkpoint.index < log.truncated().index
    {
        warn!(
            checkpoint = checkpoint.name(),
            index = checkpoint.index,
            log_begins_after = log.truncated().index,
            "the Raft log is truncated past the checkpoint; creating a new checkpoint"
        );
        engines.remove_checkpoint()?;
    }
    Ok(CheckpointPolicy {
        interval,
        log_is_whole: log.truncated().index == 0,
        kept_bytes: log.kept_bytes(),
    })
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
