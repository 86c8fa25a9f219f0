//! The whole state, for a member that the log is of no help to. Between members of rusd (PP-84):
//!
//! ```text
//!   leader -> member   POST /rusd/catch-up/INDEX      202 it is at it: ask again        `send`, `receive`
//!                                                     200 it has come as far as INDEX
//!                                                     500, 507 why not
//!   member -> any      POST /rusd/snapshot   Wanted   200 CRC-32C, then a Page          `fetch`, `pins`
//!                                                         or a FilePage               `file`
//!                                                     409 there is no such state
//!   member -> any      GET /rusd/lineage              200 CRC-32C, then a Lineage
//! ```
//!
//! The receiver pulls. So it takes a state only from an address that it has dialled itself, never faster than it can
//! write, and after a cut it asks for the same page again. A member whose engine will not open does the same before it
//! starts (`rescue`).
//!
//! Where one of the two is a member of etcd, the leader pushes, and begins again after a cut:
//!
//! ```text
//!   leader -> member   POST /raft/snapshot   message, image   204 taken              `push`; `receive`, `image`
//! ```
//!
//! This module is transport and staging I/O. The snapshot actor decides each step, retry and pause (`handle`).

mod fetch;
mod file;
mod handle;
mod image;
mod pins;
mod push;
mod receive;
mod rescue;
mod room;
mod send;

pub use handle::Handle;
pub use pins::Pins;
pub(super) use pins::lineage_response;
pub use receive::Receiver;
pub use rescue::{Removed, rescue};
pub use send::serve_sends;

use rusd_state::snapshot::Cursor;
use std::time::Duration;

/// Where a member is told to catch up; behind it, at least how far.
pub(crate) const CATCH_UP_PATH: &str = "/rusd/catch-up/";
/// Where an image is pushed to.
pub(crate) const IMAGE_PATH: &str = "/raft/snapshot";
/// Where pages are asked for.
pub(crate) const PAGE_PATH: &str = "/rusd/snapshot";

/// Where the terms and admissions that belong to a snapshot are asked for.
pub(super) const LINEAGE_PATH: &str = "/rusd/lineage";

/// The response of etcd and rusd to a path that they lack.
pub(super) const UNKNOWN_PATH: &str = "404 page not found";

/// How long a page may take.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Which page is asked for.
#[derive(Clone, PartialEq, prost::Message)]
struct Wanted {
    /// The last entry of the log in the state: for the first page at least, for the others exactly.
    #[prost(uint64, tag = "1")]
    index: u64,
    /// What the page before has said; None for the first.
    #[prost(message, optional, tag = "2")]
    cursor: Option<Cursor>,
    /// The format of an engine's file that the receiver takes instead of records.
    #[prost(string, tag = "3")]
    file_format: String,
    /// Where the page begins in that file.
    #[prost(uint64, tag = "4")]
    file_offset: u64,
}

impl Wanted {
    fn is_first(&self) -> bool {
        self.cursor.is_none() && self.file_offset == 0
    }
}
