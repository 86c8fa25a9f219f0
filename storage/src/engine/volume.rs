//! Free disk space, and the margins that work on the disk leaves.
//!
//! ```text
//!   free space below   2 x reserve   the checkpoint and the retained log give way
//!                      reserve       writes are refused with NOSPACE; unused pages of the engine count as free
//!                      floor         nothing more is copied, whoever asked for it
//! ```

use std::io;
use std::path::Path;

use super::EngineError;

const RESERVE_BYTES_MIN: u64 = 4 << 20;
const RESERVE_BYTES_MAX: u64 = 256 << 20;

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
        let stats = fs2::statvfs(path)?;
        Ok(match stats.total_space() {
            0 => Self::UNLIMITED,
            total_bytes => Self {
                free_bytes: stats.available_space(),
                total_bytes,
            },
        })
    }

    /// The space that is kept for the Raft log, deletes and compaction: an eighth of the size, from 4 to 256 MiB.
    pub fn reserve_bytes(self) -> u64 {
        (self.total_bytes / 8).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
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
        let volume = Self::of(path)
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
