//! What the disk monitor has decided. None of it is a message, because it must not queue behind appends, and handlers
//! and the log's threads read it while Raft may wait for space.

use super::space_wait::SpaceWait;
use super::writer::{Flag, Writer, setters};
use std::sync::atomic::{AtomicU64, Ordering};

/// See the module.
#[derive(Debug, Default)]
pub struct DiskStatus {
    /// The disk has no room for more data.
    pub short_of_space: Flag,
    /// The log takes no entries, because the disk is full or files are missing.
    pub appends_paused: Flag,
    /// Open files were deleted, moved or replaced. It is set before that pause, and cleared after it.
    pub lacks_files: Flag,
    /// Where the writers of the log and the engine wait for space.
    pub space: SpaceWait,
    /// The log that is retained for other members and the backup, while the disk is short of space. It takes effect
    /// when the engine is next persisted.
    pub retained_bytes_max: Limit,
    /// A follower takes no more entries while the storage engine has not persisted so many bytes of them.
    pub unpersisted_bytes_max: Limit,
    /// What a purge of the log may copy.
    pub purge_bytes_max: Limit,
    /// The log may keep a spare segment.
    pub has_room_for_spare: Flag,
    /// The size of the data and its history, before compression.
    pub data_bytes: Limit,
    /// The largest snapshot for which this member has disk space and memory to spare.
    pub snapshot_room_bytes: Limit,
}

setters! { DiskStatus:
    set_short_of_space(short_of_space: bool) -> bool;
    set_appends_paused(appends_paused: bool) -> bool;
    set_lacks_files(lacks_files: bool) -> bool;
    set_retained_bytes_max(retained_bytes_max: Option<u64>);
    set_unpersisted_bytes_max(unpersisted_bytes_max: Option<u64>);
    set_purge_bytes_max(purge_bytes_max: Option<u64>);
    set_has_room_for_spare(has_room_for_spare: bool) -> bool;
    set_data_bytes(data_bytes: Option<u64>);
    set_snapshot_room_bytes(snapshot_room_bytes: Option<u64>);
}

impl Writer<DiskStatus> {
    /// A measurement has ended. The writes that lack space are repeated if they `may_wait`, and fail otherwise.
    pub fn release_writes(&self, may_wait: bool) {
        self.space.release(may_wait);
    }
}

/// A limit of at least one byte, or none.
#[derive(Debug, Default)]
pub struct Limit(AtomicU64);

impl Limit {
    /// The limit, if there is one.
    pub fn get(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Acquire)).filter(|bytes| *bytes > 0)
    }

    fn store(&self, bytes: Option<u64>) {
        let bytes = bytes.map_or(0, |bytes| bytes.max(1));
        self.0.store(bytes, Ordering::Release);
    }
}
