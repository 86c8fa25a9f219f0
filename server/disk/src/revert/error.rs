//! Why a data directory is not reverted.

use crate::{DataDirError, OfflineError};
use rusd_etcd_files::BackupError;
use rusd_etcd_files::rusd_only::RusdOnly;
use std::path::PathBuf;
use thiserror::Error;

/// Why a data directory is not reverted. The texts say "it": the caller names the directory.
#[derive(Debug, Error)]
pub enum RevertError {
    /// The directory cannot be taken, read or written.
    #[error(transparent)]
    Dir(#[from] OfflineError),
    /// It has files of format 1.
    #[error(
        "it has files of data format 1 outside member/. Start this version of rusd on it once. If log/ or store/ is a \
         mount point, then copy member/ to a new data directory with `cp -aL`"
    )]
    OldFormat,
    /// The storage cannot be renamed.
    #[error(
        "{0} is a mount point, and etcd needs a file there. Mount the volume at member/snap instead"
    )]
    MountPoint(PathBuf),
    /// `--wal-dir` is missing or wrong.
    #[error("{0} does not hold its log. Give the member's --wal-dir")]
    NoLog(PathBuf),
    /// A file system is too full.
    #[error(
        "{path} needs {needed} more bytes, and {available} are available. Free some space on its file system"
    )]
    NoSpace {
        /// A directory on it.
        path: PathBuf,
        /// Bytes that are still to be written.
        needed: u64,
        /// Bytes that are free.
        available: u64,
    },
    /// rusd would not start on it either.
    #[error("it failed the integrity check: {0}")]
    Damaged(String),
    /// Its state lacks the member itself, or the cluster version.
    #[error(
        "its member was removed or has not joined the cluster yet. If it is new, run rusd until it serves"
    )]
    NotMember,
    /// etcd would exit at its start.
    #[error(
        "the cluster version is {cluster}, and etcd {target} cannot join such a cluster. Give --target-version \
         {cluster}, or start rusd and lower the cluster version with `etcdctl downgrade enable`"
    )]
    Version {
        /// As `3.7`.
        cluster: String,
        /// As `3.6`.
        target: String,
    },
    /// The member would apply some entries differently from the others.
    #[error(
        "no patch of etcd {0} applies requests as this cluster does. Omit --target-version, or first restart each rusd \
         member with a --report-version of {0}"
    )]
    Mode(String),
    /// It has something that etcd cannot take over.
    #[error(transparent)]
    RusdOnly(#[from] RusdOnly),
    /// Its state cannot be exported.
    #[error(transparent)]
    Export(#[from] BackupError),
}

impl RevertError {
    /// Whether another process has the directory.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Dir(error) if error.is_in_use())
    }
}

impl From<DataDirError> for RevertError {
    fn from(error: DataDirError) -> Self {
        Self::Dir(error.into())
    }
}
