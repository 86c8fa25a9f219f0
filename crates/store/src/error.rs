//! What can go wrong.

use std::io;
use std::sync::Arc;

use crate::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

/// The result of an operation on a partition.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an operation on a partition failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The device failed or is full.
    #[error("the device failed: {0}")]
    Io(Arc<io::Error>),
    /// The device returned something else than what was written.
    #[error("page {page} is damaged: {reason}; restore the data from a copy")]
    Corrupt {
        /// Where.
        page: u64,
        /// How it shows.
        reason: &'static str,
    },
    /// There is no trace of a partition on the device.
    #[error("the device holds no partition: create one, or name another device")]
    NotAStore,
    /// The partition is of a format that this release does not know.
    #[error("the partition is of format {found}: open it with the release that wrote it")]
    Version {
        /// The number of its format.
        found: u32,
    },
    /// Creating a partition would destroy one.
    #[error("the device already holds a partition: open it instead")]
    AlreadyExists,
    /// A log was asked of a partition that has no room for one.
    #[error("the partition was created without a log: open it with WalMode::None")]
    NoLog,
    /// A key is longer than [`MAX_KEY_BYTES`].
    #[error("a key of {bytes} bytes is too long: the limit is {MAX_KEY_BYTES}")]
    KeyTooLong {
        /// Its length.
        bytes: usize,
    },
    /// A value is longer than [`MAX_VALUE_BYTES`].
    #[error("a value of {bytes} bytes is too long: the limit is {MAX_VALUE_BYTES}")]
    ValueTooLong {
        /// Its length.
        bytes: usize,
    },
    /// The keys of a bulk load do not ascend.
    #[error("the keys of a bulk load must be in strictly ascending order")]
    Unsorted,
    /// The partition was closed or dropped.
    #[error("the partition is closed")]
    Closed,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}

/// An assertion about what was read from the device.
pub(crate) fn intact(holds: bool, page: u64, reason: &'static str) -> Result<()> {
    if holds {
        Ok(())
    } else {
        Err(Error::Corrupt { page, reason })
    }
}
