//! Reads committed entries on another thread than Raft's, for the backup.

use super::{Engine, EngineEntries, Log, LogError, REGION, StableEntries, force};
use rusd_messages::Index;
use rusd_messages::mvcc::CommittedEntry;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// A reader of the log. It does not keep the log open.
#[derive(Clone)]
pub struct LogReader {
    engine: Weak<Engine>,
    dir: PathBuf,
}

impl Log {
    /// A reader that stays valid while Raft runs.
    pub fn reader(&self) -> LogReader {
        LogReader {
            engine: Arc::downgrade(&self.engine),
            dir: self.config.dir.clone(),
        }
    }
}

impl LogReader {
    /// The last entry that is truncated. None if the log has no entries.
    pub fn begins_after(&self) -> Option<Index> {
        let first = self.engine.upgrade()?.first_index(REGION)?;
        Some(Index(first.saturating_sub(1)))
    }

    /// The last entry, committed or not. None if the log has no entries.
    pub fn last_index(&self) -> Option<Index> {
        self.engine.upgrade()?.last_index(REGION).map(Index)
    }

    /// The entries after `after` and through `through`, which must be applied: at least one, and about `bytes_max` at
    /// most. None if the first is truncated.
    pub fn entries(
        &self,
        after: Index,
        through: Index,
        bytes_max: u64,
    ) -> Result<Option<Vec<CommittedEntry>>, LogError> {
        let Some(engine) = self.engine.upgrade() else {
            return Ok(None);
        };
        let dir = self.dir.clone();
        let read =
            EngineEntries { engine, dir }.entries(after.0 + 1, through.0 + 1, Some(bytes_max));
        match read {
            Ok(entries) if entries.is_empty() => Ok(None),
            Ok(entries) => Ok(Some(entries.into_iter().map(force::committed).collect())),
            Err(_)
                if self
                    .begins_after()
                    .is_none_or(|truncated| truncated > after) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
