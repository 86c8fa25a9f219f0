//! The data directory, from its lock until the start is known to be accepted.

use super::{ServeError, restore};
use crate::node::{NodeError, NodeParts, Parts};
use rusd_disk::Untouched;
use rusd_disk::adoption::Locked;
use std::path::PathBuf;

/// A data directory that this process holds.
pub(super) enum Directory {
    /// It has no data, and is created only once the member has passed the start gate.
    Unused {
        path: PathBuf,
        wal_dir: Option<PathBuf>,
    },
    /// It is new, or etcd's.
    Opened(Locked),
    /// It has data of rusd. Nothing is migrated, converted or repaired before the start has been rehearsed.
    Untouched {
        held: Untouched,
        path: PathBuf,
        wal_dir: Option<PathBuf>,
    },
}

impl Directory {
    pub(super) fn unused(parts: &Parts) -> Self {
        let (path, wal_dir) = (parts.data_dir.clone(), parts.wal_dir.clone());
        Self::Unused { path, wal_dir }
    }

    pub(super) fn lock(parts: &Parts) -> Result<Self, ServeError> {
        let (path, wal_dir) = (parts.data_dir.clone(), parts.wal_dir.clone());
        Ok(match Untouched::hold(&path, wal_dir.as_deref()) {
            Some(held) => Self::Untouched {
                held,
                path,
                wal_dir,
            },
            None => Self::Opened(Locked::open(
                &path,
                wal_dir.as_deref(),
                parts.adopts_etcd_data,
            )?),
        })
    }

    /// Rehearses the start, and opens the directory for writing.
    pub(super) fn open(self, parts: &NodeParts) -> Result<Locked, ServeError> {
        match self {
            Self::Unused { path, wal_dir } => Ok(Locked::open(&path, wal_dir.as_deref(), false)?),
            Self::Opened(locked) => Ok(locked),
            Self::Untouched {
                held,
                path,
                wal_dir,
            } => {
                held.rehearse(&parts.disk).map_err(NodeError::from)?;
                let wal_dir = wal_dir.as_deref();
                restore::convert_if_asked(&path, wal_dir, parts.disk.storage.engine)?;
                Ok(Locked::open(&path, wal_dir, false)?)
            }
        }
    }
}
