//! Storage: engines, revisions, the key index and the MVCC store. A plain synchronous library.
//!
//! ```text
//!   WriteTxn -> MvccStore --publish--> Views -> ReadView        (any thread, never waits for the writer)
//!                  |  seal / take_sealed                |
//!                  v                                    |  record: the ring of recent records first,
//!               WriteBatch -> Engine  <-----------------+          then the engine
//! ```
//!
//! The writer applies transactions to the key index and to a pending batch. Sealed batches are written to the
//! [engine](engine::Engine) by whoever owns the store, on a thread of its choice; until then their records are
//! served from memory. The engine materialises a log that is kept elsewhere: after a crash it holds some prefix
//! of the sealed batches, together with the [`LogPosition`] that says which.
//!
//! # Embedding
//!
//! A program that embeds the store needs no other crate. Leases and revisions can be given as plain integers: lease 0
//! is no lease, and a read at revision 0 is at the newest revision.
//!
//! ```
//! use rusd_storage::{Backend, BackendConfig, MvccStore, Revision};
//!
//! # let dir = tempfile::tempdir()?;
//! # let data_dir = dir.path().to_owned();
//! let backend = Backend::new(BackendConfig { data_dir, ..BackendConfig::default() })?;
//! let mut store = MvccStore::new(backend.clone())?;
//! let (revision, _) = store.put(b"k", b"v", 0)?;
//! assert_eq!(revision, Revision { main: 2, sub: 0 });
//! assert_eq!(store.range(b"a", b"z", 0, 10, false)?.kvs[0].value, "v");
//! backend.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![deny(unsafe_code)]

pub mod backend;
pub mod budget;
pub mod compactor;
pub mod engine;
pub mod error;
pub mod index;
pub mod key_range;
pub mod mvcc;
pub mod reclaim;
pub mod record;
pub mod revision;

pub use backend::{Backend, BackendConfig};
pub use budget::Budget;
pub use compactor::{CompactionMode, Compactor};
pub use error::{BackendError, BackendResult, StorageError, StorageResult};
pub use index::{ChildSize, Children, Filter, KeyIndex, KeyMeta, RangeSize, SortBy, SortedWalk};
pub use key_range::KeyRange;
pub use mvcc::{
    Applied, BulkDelete, Change, Change as Event, ChangeKind, CompactStep, CompactionHash,
    CrcCache, Estimate, HashKv, Hashing, HistoryPage, LogPosition, MvccOptions, MvccStore,
    PinnedView, RangeResult, ReadAt, ReadGuard, ReadView, SealedBatch, Sizes, SlowReader, TxnEnd,
    Views, WriteTxn, check_entry,
};
pub use record::Record;
pub use revision::{At, MainRevision, RecordRevision, Revision};

// Types of other crates that the calls above take or return.
pub use bytes::Bytes;
pub use parking_lot::Mutex;
pub use rusd_proto::ids::LeaseId;
pub use rusd_proto::mvccpb::KeyValue;
