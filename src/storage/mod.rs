//! The server's multi-version store, for programs that embed it. `docs/reference/embedding.md` has examples.
//!
//! This is a facade over the crate [`rusd_storage`]. It adds locking, named trees and plain types.

pub mod backend;
pub mod compaction;
mod error;
pub mod index;
pub mod mvcc;
mod trees;

pub use backend::{Backend, BackendConfig};
pub use compaction::{CompactionMode, Compactor};
pub use error::{BackendError, BackendResult, StorageError, StorageResult};
pub use index::{KeyIndex, Revision};
pub use mvcc::{
    Compare, CompareResult, CompareTarget, Event, KeyValue, MvccStore, RangeResult, TxnOp,
    TxnOpResult, TxnResult,
};
