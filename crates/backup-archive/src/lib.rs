//! The archive of a continuous backup: its format, its object store, and replay.
//!
//! An archive holds *timelines*. A timeline is an unbroken run of one cluster's Raft log, with base snapshots of the
//! state at some of its entries. Replaying the log from a base reproduces the state after any later entry.
//!
//! ```text
//!   names      the names of objects, which carry all that listing, merging and retention need
//!   catalog    a listing as timelines and restorable windows        plan     what to merge and to delete
//!   claim      the first object of a timeline                       segment  log entries
//!   base       base snapshots                                       sealing  compression and encryption
//!   location   URLs                                                 objects  the store as a trait; store implements it
//!   replay     applies segments to a base                           archive  restore
//!   notes      what members tell each other                         verify   checksums and proofs
//!   inventory  a catalog with its notes                             spool    uploads of base snapshots
//!   dating     whether the state at a time is known                 scratch  temporary space
//!   lines      how timelines descend from each other                intent   keeps a timeline to one log
//!   provenance what a member stores about its timelines             removal  an operator removes a line
//!   listing    lists only the parts that a task needs               liveness whether a cluster still uploads
//!   successor  which cluster has taken a member's place             history  who changed a key, and when
//! ```
//!
//! Every call blocks. None may be made inside an async runtime.

#![forbid(unsafe_code)]

mod archive;
pub mod base;
mod catalog;
mod claim;
mod dating;
mod error;
mod history;
mod intent;
mod inventory;
mod lines;
mod listing;
mod liveness;
mod location;
mod names;
mod notes;
mod objects;
pub mod plan;
mod provenance;
mod removal;
mod replay;
mod scratch;
mod sealing;
pub mod segment;
mod spool;
mod store;
mod successor;
pub mod time;
mod verify;
mod write_behind;

pub use archive::{Archive, Restored, Temporary, Verified};
pub use catalog::{Catalog, Target, Timeline, Window};
pub use claim::Claim;
pub use dating::ChangeTime;
pub use error::{ArchiveError, Kind, Result};
pub use history::{Author, KeyChange};
pub use intent::Intent;
pub use inventory::Inventory;
pub use lines::{Descent, Lines};
pub use listing::{Lister, Sweep};
pub use liveness::{OtherLine, silence_ms};
pub use location::Location;
pub(crate) use names::log_name_prefix;
pub use names::{Anchor, Base, LogObject, Point, Shape, Tip};
pub use notes::{Note, Remark, Sum};
pub use objects::{Fill, Listed, Objects, Page};
pub use provenance::{Provenance, Tie};
pub use removal::Removal;
pub use rusd_storage::KeyRange;
pub use scratch::Guard;
pub use sealing::{Identities, Recipients};
pub use spool::Spooled;
pub use store::{Access, Notice, Store};
pub use successor::Successor;
pub use verify::Piece;
