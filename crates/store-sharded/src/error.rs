//! What can go wrong.

use std::io;
use std::path::PathBuf;

/// The result of every call.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A partition failed. If several did, this is the first.
    #[error("shard {shard}: {error}")]
    Shard {
        /// Its number.
        shard: usize,
        /// How.
        error: store::Error,
    },
    /// The directory, or a file of it, cannot be used.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// A key or a value of a batch is too long. No shard was given any of it.
    #[error("invalid batch: {0}")]
    Batch(store::Error),
    /// There can be no such routing.
    #[error("invalid routing: {0}")]
    Routing(String),
}

pub(crate) fn of_shard(shard: usize) -> impl FnOnce(store::Error) -> Error {
    move |error| Error::Shard { shard, error }
}
