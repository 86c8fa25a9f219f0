//! What a partition is opened with.

use crate::block::PAGE_BYTES;
use crate::wal::WalMode;

const STEP_PAGES_MIN: usize = 8;

/// The settings of a partition. Its memory is the cache and two write buffers, each taken as it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct PartitionConfig {
    pub(super) cache_pages: usize,
    pub(super) write_buffer_bytes: usize,
    pub(super) wal_mode: WalMode,
    pub(super) wal_pages: u64,
    pub(super) snapshot_alarm_pages: u64,
}

impl Default for PartitionConfig {
    fn default() -> Self {
        Self {
            cache_pages: 16 << 10,
            write_buffer_bytes: 16 << 20,
            wal_mode: WalMode::None,
            wal_pages: 16 << 10,
            snapshot_alarm_pages: 64 << 10,
        }
    }
}

impl PartitionConfig {
    /// Work that is cut into several commits is not cut finer than this.
    pub(super) fn step_pages(&self) -> usize {
        (self.write_buffer_bytes / PAGE_BYTES).max(STEP_PAGES_MIN)
    }

    /// The most pages that the cache holds; 64 MiB unless set.
    pub fn cache_size(self, pages: usize) -> Self {
        Self {
            cache_pages: pages,
            ..self
        }
    }

    /// The size of each write buffer, with its index; 16 MiB unless set, and at most 2 GiB. With a larger one, more
    /// changes share the writing of a leaf.
    pub fn write_buffer_bytes(self, bytes: usize) -> Self {
        Self {
            write_buffer_bytes: bytes.min(2 << 30),
            ..self
        }
    }

    /// When writes are durable; unless set, at the next commit. A partition that is created without a log never has
    /// one. One that has a log replays it in every mode.
    pub fn wal_mode(self, wal_mode: WalMode) -> Self {
        Self { wal_mode, ..self }
    }

    /// The size of the log, which is fixed at creation; 64 MiB unless set, and at least 4 pages.
    pub fn wal_pages(self, pages: u64) -> Self {
        Self {
            wal_pages: pages.max(4),
            ..self
        }
    }

    /// How many pages snapshots may hold back without [`snapshot_alarm`](crate::Stats::snapshot_alarm); 256 MiB unless
    /// set.
    pub fn snapshot_alarm_pages(self, pages: u64) -> Self {
        Self {
            snapshot_alarm_pages: pages,
            ..self
        }
    }
}
