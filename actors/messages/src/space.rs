//! What the disk monitor decides.

/// What the member does about its disk until the next measurement. The default limits nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskPlan {
    /// The disk has no room for more data.
    pub short_of_space: bool,
    /// The log takes no entries, because the disk is full or files are missing.
    pub appends_paused: bool,
    /// Open files were deleted, moved or replaced.
    pub lacks_files: bool,
    /// A write that finds no space waits for it. Otherwise it ends the process.
    pub waits_for_space: bool,
    /// The log may keep a spare segment.
    pub has_room_for_spare: bool,
    /// The log that is retained for other members and the backup. It is set only while the disk is short of space, and
    /// takes effect when the engine is next persisted.
    pub retained_bytes_max: Option<u64>,
    /// A follower takes no more entries while the storage engine has not persisted so many bytes of them.
    pub unpersisted_bytes_max: Option<u64>,
    /// What may still be written before the storage's disk is full, once housekeeping has given way.
    pub room_bytes: Option<u64>,
    /// What a purge of the log may copy.
    pub purge_bytes_max: Option<u64>,
    /// The size of the data and its history, before compression.
    pub data_bytes: Option<u64>,
    /// The largest snapshot for which this member has disk space and memory to spare.
    pub snapshot_room_bytes: Option<u64>,
}

impl DiskPlan {
    /// Whether housekeeping must give way.
    pub fn is_short(&self) -> bool {
        self.retained_bytes_max.is_some()
    }
}

/// Why writes that add data are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This member is full, and raises NOSPACE for that.
    Alarm,
    /// No quorum has room. This ends by itself.
    NoQuorum,
    /// This member is full or lacks files, and any others continue without it.
    Paused,
}
