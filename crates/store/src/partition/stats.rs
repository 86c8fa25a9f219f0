//! What a partition tells about itself.

use crate::block::DeviceKind;

/// The state of a partition, and its work since it was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// How the device is reached.
    pub backend: DeviceKind,
    /// The number of the last commit.
    pub generation: u64,
    /// The keys in the tree; after a flush, all.
    pub keys: u64,
    /// The levels of the tree; 0 if it is empty.
    pub height: u32,
    /// The size of the device as of the last commit.
    pub device_pages: u64,
    /// What that commit needs, with metas, log and free list.
    pub used_pages: u64,
    /// What the next commit may write.
    pub free_pages: u64,
    /// What would be free but for snapshots and scans.
    pub pending_pages: u64,
    /// Whether that is more than [is allowed](crate::PartitionConfig::snapshot_alarm_pages).
    pub snapshot_alarm: bool,
    /// What the cache holds.
    pub cached_pages: u64,
    /// What the two write buffers hold.
    pub buffered_bytes: u64,
    /// The write buffers that would be gone but for snapshots and scans.
    pub pending_bytes: u64,
    /// Reads of the device for what was not cached.
    pub reads: u64,
    /// Their size.
    pub pages_read: u64,
    /// Writes to the device by commits.
    pub writes: u64,
    /// Their size.
    pub pages_written: u64,
    /// How often a write had to wait for a commit.
    pub stalls: u64,
}

/// What opening a partition found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The commit that it went on from.
    pub generation: u64,
    /// The other meta, or its root or free list, was damaged, so one later commit may be lost. All of this generation
    /// has been verified. Until something is written, each opening looks at both anew.
    pub fell_back: bool,
    /// The batches that the log added.
    pub replayed_batches: u64,
}

/// Where the pages of a device are. The first three add up to the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accounting {
    /// Found from the newest meta.
    pub reachable: u64,
    /// Open to the next commit.
    pub free: u64,
    /// Held back by snapshots.
    pub pending: u64,
    /// The size of the device.
    pub total: u64,
}
