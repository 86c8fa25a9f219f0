//! Free disk space, and the one table of the margins that work on the disk leaves.
//!
//! ```text
//!   free space below   3 x reserve       an archive on this disk stops growing; the log's spare goes a segment earlier
//!                      margin + floor    the backup writes no temporary files
//!                      margin            the checkpoint and the retained log give way
//!                      write reserve     no data is added; unused pages of the engine count as free
//!                      floor             nothing more is copied, even on request
//! ```

use rustix::fs::StatVfs;
use std::io;
use std::path::Path;

use super::EngineError;

const RESERVE_BYTES_MIN: u64 = 4 << 20;
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// ext4 keeps up to so many of its free blocks even from root.
const EXT4_KEPT_BLOCKS: u64 = 4096;

/// A file system at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// What this user may still write.
    pub free_bytes: u64,
    /// Its size.
    pub total_bytes: u64,
}

impl Volume {
    /// Stands for a file system that does not report its size.
    pub const UNLIMITED: Self = Self {
        free_bytes: 1 << 60,
        total_bytes: 1 << 60,
    };

    /// Measures the file system that has `path`.
    pub fn of(path: &Path) -> io::Result<Self> {
        let stats = rustix::fs::statvfs(path)?;
        if stats.f_blocks == 0 || stats.f_frsize == 0 {
            return Ok(Self::UNLIMITED);
        }
        let free_blocks = match may_use_reserved_blocks(path, &stats) {
            true => (stats.f_bfree.saturating_sub(EXT4_KEPT_BLOCKS)).max(stats.f_bavail),
            false => stats.f_bavail,
        };
        Ok(Self {
            free_bytes: free_blocks.saturating_mul(stats.f_frsize),
            total_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
        })
    }

    /// The space that is kept for the Raft log, deletes and compaction: an eighth of the size, from 4 to 256 MiB.
    pub fn reserve_bytes(self) -> u64 {
        (self.total_bytes / 8).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
    }

    /// The space that writes leave free, for a member whose files take `own_bytes`. Deletes and compaction need room in
    /// proportion to the data. So it is less than the reserve if other programs take most of the file system.
    pub fn write_reserve_bytes(self, own_bytes: u64) -> u64 {
        (2 * self.floor_bytes() + own_bytes / 8).min(self.reserve_bytes())
    }

    /// The same in a cluster. A member there pauses its log before its disk fills, so it keeps no second floor.
    /// It keeps what the log preallocates at once instead, which is a whole floor on the smallest disks.
    pub fn cluster_reserve_bytes(self, own_bytes: u64) -> u64 {
        let floor = self.floor_bytes();
        (floor + floor.min(RESERVE_BYTES_MIN) + own_bytes / 8).min(self.reserve_bytes())
    }

    /// The space that the backup's temporary files leave free.
    pub fn temporary_margin_bytes(self) -> u64 {
        self.margin_bytes() + self.floor_bytes()
    }

    /// The space that an archive leaves free. The member cannot take that space back.
    pub fn archive_margin_bytes(self) -> u64 {
        self.margin_bytes() + self.reserve_bytes()
    }

    /// The space that housekeeping leaves free.
    pub fn margin_bytes(self) -> u64 {
        2 * self.reserve_bytes()
    }

    /// The space that a requested copy leaves free, for the buffers of the engines and for the log.
    pub fn floor_bytes(self) -> u64 {
        (self.reserve_bytes() / 8).max(RESERVE_BYTES_MIN / 2)
    }

    /// Fails, with the amounts, unless `bytes` can be written at `path` and `spare` stays free.
    pub(super) fn require(
        path: &Path,
        what: &str,
        bytes: u64,
        spare: fn(Self) -> u64,
    ) -> Result<(), EngineError> {
        const PLACE: &str = "engine directory";
        let volume = rusd_held_files::check(path)
            .and_then(|()| Self::of(path))
            .map_err(|error| EngineError::io(PLACE, path, "measure the free space", &error))?;
        let (free, spare) = (volume.free_bytes, spare(volume));
        if free >= bytes.saturating_add(spare) {
            return Ok(());
        }
        let needs = match bytes {
            0 => String::new(),
            _ => format!("needs about {bytes} more bytes and "),
        };
        Err(EngineError::Full {
            engine: PLACE,
            path: path.to_owned(),
            reason: format!(
                "{what} {needs}must leave {spare} bytes free, but {free} bytes are free"
            ),
        })
    }
}

#[cfg(target_os = "linux")]
fn may_use_reserved_blocks(path: &Path, stats: &StatVfs) -> bool {
    stats.f_bfree > stats.f_bavail && super::reserved_blocks::are_usable(path)
}

#[cfg(not(target_os = "linux"))]
fn may_use_reserved_blocks(_: &Path, _: &StatVfs) -> bool {
    false
}

/// Whether `more_bytes` may be written to a copy of the data in this place. It fails while there still is some space,
/// because a full disk would end the live engine and the log as well.
pub fn check_room(copy: &Path, more_bytes: u64) -> Result<(), EngineError> {
    let what = "a second copy of the data";
    Volume::require(copy, what, more_bytes, Volume::floor_bytes)
}

/// As [`check_room`], for a checkpoint. That leaves much more space.
pub fn check_checkpoint_room(base: &Path, more_bytes: u64) -> Result<(), EngineError> {
    Volume::require(base, "the checkpoint", more_bytes, Volume::margin_bytes)
}
