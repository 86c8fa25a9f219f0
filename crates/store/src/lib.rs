//! An ordered key-value store: a copy-on-write B+tree on a block device, with atomic batches, snapshots, checksums on
//! everything, and a bound on memory.
//!
//! ```
#![doc = include_str!("../examples/basic.rs")]
//! ```
//!
#![doc = include_str!("../DESIGN.md")]
#![deny(unsafe_code)]

#[allow(unsafe_code, reason = "memory that is shared with the kernel")]
pub mod block;
mod cache;
mod error;
#[allow(unsafe_code, reason = "submissions to io_uring")]
pub mod executor;
mod freelist;
mod mailbox;
mod page;
mod partition;
mod range;
mod tree;
mod value;
pub mod wal;
mod writebuf;

pub use error::{Error, Result};
pub use partition::{
    Accounting, Handle, Image, Partition, PartitionConfig, Recovery, Snapshot, Stats, wait,
};
pub use range::Scan;
pub use value::Value;
pub use wal::WalMode;
pub use writebuf::Batch;

/// The longest key that can be written. The empty key is a key, and the bounds of a scan may be of any length.
pub const MAX_KEY_BYTES: usize = 1024;

/// The longest value.
pub const MAX_VALUE_BYTES: usize = 1 << 30;
