//! Opens the log.

use super::DataDir;
use super::error::DiskError;
use crate::config::RaftLog;
use rusd_raft::{Log, LogConfig};
use rusd_storage::engine::EngineDir;

/// Opens the log. One without an identity is new: it has yet to be given its beginning.
pub(crate) fn open(config: RaftLog, data_dir: &DataDir) -> Result<Log, DiskError> {
    let RaftLog {
        segment_bytes,
        unsafe_no_fsync,
    } = config;
    let config = LogConfig {
        fsync: !unsafe_no_fsync,
        segment_bytes,
        ..LogConfig::new(&data_dir.log)
    };
    open_with(config, data_dir)
}

pub(super) fn open_with(config: LogConfig, data_dir: &DataDir) -> Result<Log, DiskError> {
    let log = Log::open(config)?;
    // The log is set up before the storage: this one was, and is gone. A damaged storage must not be rebuilt from
    // nothing.
    if log.identity().is_none() && !matches!(EngineDir::holds_anything(&data_dir.store), Ok(false))
    {
        return Err(DiskError::LostLog {
            store: data_dir.store.clone(),
            log: data_dir.log.clone(),
        });
    }
    Ok(log)
}
