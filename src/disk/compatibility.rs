//! The items behind [`crate::store`] and [`crate::data_dir`]: storage recovery with the types of release 0f808c7.

use super::recovery::{self, RecoveryError};
use rusd_state::{StateError, StateMachine};
use rusd_storage::engine::{EngineDir, EngineError, EngineOptions};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Why a data directory cannot be opened.
pub type DataDirError = super::DataDirError;

/// Why the storage cannot be opened.
#[derive(Debug, Error)]
pub enum StoreError {
    /// The engine failed, and its data is not damaged.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// Reading the state failed, and its data is not damaged.
    #[error(transparent)]
    State(#[from] StateError),
    /// The storage is damaged and cannot be rebuilt.
    #[error(
        "the storage in {} is damaged ({damage}), and it cannot be rebuilt: {reason}. Nothing was changed or deleted. \
         Restore the member from a backup",
        path.display()
    )]
    Lost {
        /// The directory of the storage.
        path: PathBuf,
        /// What is wrong with the engine in use.
        damage: String,
        /// Why it cannot be rebuilt.
        reason: String,
    },
}

impl From<RecoveryError> for StoreError {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Engine(error) => Self::Engine(error),
            RecoveryError::State(error) => Self::State(error),
            RecoveryError::Lost {
                path,
                damage,
                reason,
                ..
            } => Self::Lost {
                path,
                damage,
                reason,
            },
        }
    }
}

/// The entries that the Raft log has.
pub struct LogSpan<'a> {
    /// The last entry that was truncated; 0 if none was.
    pub begins_after: u64,
    /// The last entry.
    pub ends_at: u64,
    /// The term of an entry from `begins_after` through `ends_at`.
    pub term: &'a dyn Fn(u64) -> Option<u64>,
}

/// The open storage.
pub struct Opened {
    /// The directory of its engine.
    pub engines: EngineDir,
    /// The state in it.
    pub machine: StateMachine,
}

/// Opens the storage in `base`. Damaged storage is replaced by the checkpoint, or by an empty engine if the log is
/// complete. The caller then replays the log.
pub fn open(base: &Path, options: &EngineOptions, log: &LogSpan<'_>) -> Result<Opened, StoreError> {
    let log = recovery::LogSpan {
        begins_after: log.begins_after,
        ends_at: log.ends_at,
        term: &|index| Ok((log.term)(index)),
    };
    let recovery::Opened { engines, machine } = recovery::open(base, options, &log)?;
    if machine.applied().0.0 >= log.begins_after {
        engines.tidy()?;
    }
    Ok(Opened { engines, machine })
}
