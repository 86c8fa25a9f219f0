//! Why a state cannot be taken from one form to the other.

use rusd_state::StateError;
use rusd_storage::StorageError;
use rusd_storage::engine::EngineError;
use thiserror::Error;

/// See the module. The texts say "it": the caller names the file.
#[derive(Debug, Error)]
pub enum BackupError {
    /// An image, or a part of a snapshot.
    #[error(
        "it does not end with a SHA-256: it is truncated, or is not a snapshot. For a `db` file copied from a data \
         directory, pass --skip-hash-check"
    )]
    NoChecksum,
    /// Changed since it was saved.
    #[error(
        "it does not match the SHA-256 at its end: it was damaged after it was saved. Take another copy"
    )]
    Checksum,
    /// The file of another program.
    #[error("it has no bucket {0:?}: it is not an etcd database")]
    MissingBucket(&'static str),
    /// It has data that would be lost.
    #[error(
        "its bucket {bucket:?} has a record that etcd 3.4 to 3.7 do not write, under the key \"{key}\""
    )]
    Record {
        /// Where.
        bucket: String,
        /// The beginning of the key, escaped.
        key: String,
    },
    /// Of a later etcd.
    #[error("its storage version is {0:?}: bring it to 3.7 with that version's `etcdutl migrate`")]
    Version(String),
    /// etcd's log cannot be replayed.
    #[error(
        "its write-ahead log {0}. Start etcd on it and save a snapshot, or take another member's directory"
    )]
    Wal(String),
    /// The two passes of an export have read different records.
    #[error("the data changed while the snapshot was read")]
    Changed,
    /// A revision beyond all measure.
    #[error("its revision cannot be raised by {0}: use a smaller --bump-revision")]
    Bump(u64),
    /// It is no sound bbolt file.
    #[error(transparent)]
    Read(#[from] rusd_bbolt::ReadError),
    /// It does not fit into one.
    #[error(transparent)]
    Write(#[from] rusd_bbolt::WriteError),
    /// Its keys cannot be read or written, or do not fit together.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The same of the rest.
    #[error(transparent)]
    State(#[from] StateError),
    /// The system refused.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl BackupError {
    /// Whether a read or the local storage has failed, which says nothing about the content of the source.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Io(_) | Self::Read(rusd_bbolt::ReadError::Io(_)) | Self::Storage(_) => true,
            Self::State(StateError::Storage { error, .. }) => !error.is_damage(),
            _ => false,
        }
    }

    pub(crate) fn record(bucket: &str, key: &[u8]) -> Self {
        Self::Record {
            bucket: bucket.chars().take(40).collect(),
            key: key.escape_ascii().take(80).map(char::from).collect(),
        }
    }
}

impl From<EngineError> for BackupError {
    fn from(error: EngineError) -> Self {
        Self::Storage(error.into())
    }
}
