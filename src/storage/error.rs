//! The errors of the embeddable store.

use rusd_storage::engine::EngineError;

/// The result of a call to a [`Backend`](super::Backend).
pub type BackendResult<T> = Result<T, BackendError>;

/// The result of a call to an [`MvccStore`](super::MvccStore) or a [`Compactor`](super::Compactor).
pub type StorageResult<T> = Result<T, StorageError>;

/// Why a [`Backend`](super::Backend) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The call was refused, and changed nothing.
    #[error("{0}")]
    InvalidArgument(String),
    /// The backend was closed.
    #[error("the backend is closed: open its directory again")]
    Closed,
    /// The directory or a snapshot is damaged.
    #[error("{0}")]
    Damaged(String),
    /// The disk or the engine failed. A write may or may not have been stored.
    #[error("{0}")]
    Failed(String),
}

/// Why an [`MvccStore`](super::MvccStore) or a [`Compactor`](super::Compactor) failed.
///
/// The library returns `Backend`, `Compaction` and `InvalidArgument`. The other variants are for a program's own use.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The backend failed.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A key does not exist.
    #[error("the key does not exist")]
    NotFound,
    /// A condition of a transaction did not hold.
    #[error("the transaction conflicts with another write")]
    Conflict,
    /// An error about keys or revisions.
    #[error("{0}")]
    Mvcc(String),
    /// An error about an index.
    #[error("{0}")]
    Index(String),
    /// The revision is compacted, or a compaction did not finish.
    #[error("{0}")]
    Compaction(String),
    /// The call was refused, and changed nothing.
    #[error("{0}")]
    InvalidArgument(String),
}

impl From<rusd_storage::StorageError> for BackendError {
    fn from(error: rusd_storage::StorageError) -> Self {
        match error {
            rusd_storage::StorageError::Engine(EngineError::Closed { .. }) => Self::Closed,
            _ if error.is_deterministic() => Self::InvalidArgument(error.to_string()),
            _ if error.is_damage() => Self::Damaged(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl From<EngineError> for BackendError {
    fn from(error: EngineError) -> Self {
        rusd_storage::StorageError::from(error).into()
    }
}

impl From<rusd_storage::StorageError> for StorageError {
    fn from(error: rusd_storage::StorageError) -> Self {
        match error {
            rusd_storage::StorageError::Compacted => Self::Compaction(error.to_string()),
            rusd_storage::StorageError::FutureRevision => Self::InvalidArgument(error.to_string()),
            _ => Self::Backend(error.into()),
        }
    }
}
