//! Why what is on disk cannot be served.

use super::others::Damaged;
use super::recovery::RecoveryError;
use rusd_messages::MemberId;
use rusd_raft::{LogError, StartError, WAY_OUT};
use rusd_settings::ConfigError;
use rusd_storage::engine::EngineError;
use std::path::PathBuf;
use thiserror::Error;

/// Why what is on disk cannot be served. Each text says what to do.
#[derive(Debug, Error)]
#[allow(missing_docs)] // The messages explain the fields.
pub enum DiskError {
    /// The log cannot be opened or set up.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A file of the data directory cannot be synced.
    #[error(transparent)]
    DataDir(#[from] super::DataDirError),
    /// There is storage, but no log.
    #[error(
        "the storage in {} holds data, but the log in {} is empty or missing. Nothing was changed. Mount its volume, \
         correct --wal-dir, or put the log back. The rest applies only if the log is gone for good, so that this \
         member's acknowledged writes are lost. {WAY_OUT}",
        store.display(), log.display()
    )]
    LostLog { store: PathBuf, log: PathBuf },
    /// The log is that of another member, or of another cluster.
    #[error(
        "the log in {} and the storage in {} do not belong together: the log is that of {owner}, and the storage \
         {storage}. Nothing was changed. Give this member's own --data-dir and --wal-dir, or put its own files back",
        log.display(), store.display()
    )]
    ForeignLog {
        store: PathBuf,
        log: PathBuf,
        /// The IDs in the log.
        owner: String,
        /// What is known of the storage.
        storage: String,
    },
    /// The storage is older than the log, and cannot be rebuilt.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The log ends before what the storage has applied.
    #[error(
        "the storage in {} has applied entry {applied} of the log, but the log in {} ends at entry {last}: \
         acknowledged writes are lost, so this member refuses to start. Was one of them damaged, or restored from an \
         older copy? Put the log that belongs to the storage back. {WAY_OUT}",
        store.display(), log.display()
    )]
    ShortLog {
        store: PathBuf,
        log: PathBuf,
        /// What the storage has applied.
        applied: u64,
        /// Where the log ends.
        last: u64,
    },
    /// The log ends before a record that was synced to it.
    #[error(
        "the log in {} ends at record {last}, but record {synced} had been synced to it: the disk has lost its end, or \
         an older copy has overwritten it. Acknowledged writes may be lost, so this member refuses to start. The log \
         is left as it is. {WAY_OUT}. If no member and no backup has those writes, accept the loss with: rm {}",
        log.display(), quoted(witnesses)
    )]
    LostEnd {
        log: PathBuf,
        /// The serial number of its last record.
        last: u64,
        /// That of the last record which is known to have been synced.
        synced: u64,
        /// The files that prove it.
        witnesses: Vec<PathBuf>,
    },
    /// The storage engine failed, though not because its data is damaged.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The storage is damaged and cannot be rebuilt, or reading it failed.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The storage is damaged, and there are other members to ask.
    #[error("the storage in {} is damaged ({}). {WAY_OUT}", .0.store.display(), .0.reason)]
    Damaged(Box<Damaged>),
    /// The log records that a peer reported this member's removal.
    #[error("the member has been permanently removed from the cluster (reported by member {0})")]
    Removed(MemberId),
    /// The log names an apply mode or a version that this build does not know.
    #[error(
        "the log has the apply mode and version {0:?}, which this build does not know: start a newer build of rusd"
    )]
    UnknownMode(String),
    /// The configuration is not that of the cluster that the member is in.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

fn quoted(paths: &[PathBuf]) -> String {
    let paths = paths.iter().map(rusd_proto::shell::path);
    Vec::from_iter(paths).join(" ")
}
