//! Why the server cannot serve.

use super::limits::RESERVED_FILES;
use crate::node::NodeError;
use crate::operations::OperationsError;
use rusd_disk::DataDirError;
use rusd_net::listen::ListenError;
use rusd_net::tls::TlsError;
use std::io;
use thiserror::Error;

/// Why the server does not serve (any more).
#[derive(Debug, Error)]
pub enum ServeError {
    /// The data directory.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A listener.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Certificates and keys.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The audit log, traces or locked memory.
    #[error(transparent)]
    Operations(#[from] OperationsError),
    /// The node.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A URL that cannot be bound.
    #[error("cannot listen on {url}: {reason}")]
    Url {
        /// The URL.
        url: String,
        /// What it lacks, or has too much of.
        reason: String,
    },
    /// Too few files.
    #[error(
        "the limit of open files is {limit}, and the server needs more than {RESERVED_FILES}: raise it (ulimit -n)"
    )]
    OpenFiles {
        /// The limit.
        limit: u64,
    },
    /// The operating system.
    #[error("cannot {doing}: {source}")]
    System {
        /// What was tried.
        doing: &'static str,
        /// Its answer.
        source: io::Error,
    },
}
