//! Opens the log.

use super::error::DiskError;
use super::{DataDir, identity, layout, restore, space, witness};
use rusd_raft::{Log, LogConfig};
use rusd_settings::RaftLog;
use rusd_storage::engine::{EngineDir, Volume};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Lowers a size of segments to what the file system of `dir` can afford.
pub fn segment_bytes(configured: u64, dir: &Path) -> u64 {
    space::segment_bytes(configured, Volume::of(dir).unwrap_or(Volume::UNLIMITED))
}

/// What the segments in `dir` take on the disk.
pub fn disk_bytes(dir: &Path) -> Result<u64, super::DataDirError> {
    const BLOCK_BYTES: u64 = 512;
    let segments = layout::segments(dir)?.into_iter();
    let found = segments.filter_map(|name| dir.join(name).metadata().ok());
    Ok(found.map(|file| file.blocks() * BLOCK_BYTES).sum())
}

/// Opens the log. One without an identity is new: it has yet to be given its beginning.
///
/// Without `compresses`, a log keeps its format. A new one compresses. So does a restored one from its first start:
/// the restore cannot know which release or flags will serve it.
pub fn open(
    config: RaftLog,
    compresses: Option<bool>,
    data_dir: &DataDir,
) -> Result<Log, DiskError> {
    let RaftLog {
        compression: _,
        segment_bytes: configured,
        unsafe_no_fsync,
    } = config;
    let usual = LogConfig::new(&data_dir.log);
    let config = LogConfig {
        fsync: !unsafe_no_fsync,
        segment_bytes: segment_bytes(configured, &data_dir.log),
        purge_threshold_bytes: 2 * segment_bytes(usual.purge_threshold_bytes / 2, &data_dir.log),
        free_bytes: |dir| Ok(Volume::of(dir)?.free_bytes),
        ..usual
    };
    let is_first_start =
        data_dir.is_new && check_is_new(data_dir).is_ok() || restore::is_unstarted(&data_dir.store);
    let compresses = compresses.or(is_first_start.then_some(true));
    let is_whole = |log: &Log| witness::check(log, &data_dir.log, &data_dir.store);
    checked(
        Log::open_checked(
            LogConfig {
                compresses,
                ..config
            },
            is_whole,
        )?,
        data_dir,
    )
}

pub(super) fn open_with(config: LogConfig, data_dir: &DataDir) -> Result<Log, DiskError> {
    checked(Log::open(config)?, data_dir)
}

fn checked(log: Log, data_dir: &DataDir) -> Result<Log, DiskError> {
    if log.identity().is_none() {
        check_is_new(data_dir)?;
    }
    Ok(log)
}

/// Opens the log without a change to any file. None if the member has never had one.
pub(super) fn open_read_only(data_dir: &DataDir) -> Result<Option<Log>, DiskError> {
    // If the directory cannot be examined, opening it says why.
    let exists = !matches!(layout::is_dir(&data_dir.log), Ok(false));
    match exists
        .then(|| Log::open_read_only(&data_dir.log))
        .transpose()?
    {
        Some(log) if log.identity().is_some() => Ok(Some(log)),
        _ => check_is_new(data_dir).map(|()| None),
    }
}

/// Whether no member has ever had a log or a storage here.
pub(super) fn is_unused(data_dir: &DataDir) -> bool {
    check_is_new(data_dir).is_ok() && matches!(open_read_only(data_dir), Ok(None))
}

/// The log is set up before the storage. So if there is any storage, an empty log is one that was lost, and a damaged
/// storage must not be rebuilt from it.
fn check_is_new(data_dir: &DataDir) -> Result<(), DiskError> {
    let has_engine = EngineDir::holds_anything(&data_dir.store)?;
    match has_engine || identity::file(&data_dir.store).try_exists()? {
        true => Err(DiskError::LostLog {
            store: data_dir.store.clone(),
            log: data_dir.log.clone(),
        }),
        false => Ok(()),
    }
}
