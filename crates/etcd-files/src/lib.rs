//! The state of a member in etcd's form, and back.
//!
//! ```text
//!   a pinned state --Export--> image --Image::load--> an engine --Tail::replay, refound--> a new cluster's state
//! ```
//!
//! An *image* is etcd's backend: a bbolt file with its buckets. Members of etcd send it to each other as it is; a
//! *snapshot*, which clients get, is an image with its SHA-256 behind it. Nothing here knows a transport.

#![forbid(unsafe_code)]

pub mod adoption;
mod checksum;
mod error;
mod export;
mod image;
mod refound;
pub mod rusd_only;
mod schema;
mod status;
mod v2_roster;
mod v2_store;
pub mod wal;

pub use checksum::{Checksum, digests, verify};
pub use error::BackupError;
pub use export::Export;
pub use image::Image;
pub use refound::{Bump, refound};
pub use schema::conf_state;
pub use status::Status;
pub use v2_roster::v2_roster;

use rusd_state::StateMachine;
use rusd_storage::mvcc::Snapshot;

/// Told now and then how many more bytes are done.
pub type Progress<'a> = &'a (dyn Fn(u64) + Sync);

/// How much is read or written at a time.
const STEP_BYTES: usize = 256 << 10;

/// The state of a machine that is at rest: its engine has all that was applied.
pub fn snapshot_of(machine: &StateMachine) -> Result<Snapshot, BackupError> {
    Ok(machine.pin()?.complete(&machine.engine())?.into_snapshot())
}
