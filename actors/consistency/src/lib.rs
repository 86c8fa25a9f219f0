//! The consistency actor: schedules the corruption checks, judges their results and raises the CORRUPT alarm (O-07).
//!
//! ```text
//!   Tick, RoleChanged, MembersChanged --> +-------------+ --Collect--> transport: asks each member for its hash
//!                                         | Consistency |
//!                          Collected ---> +-------------+ --Propose--> Raft: the alarm
//! ```
//!
//! `checker` is the core, `hashes` decides which hashes can be compared, and `blame` which members are corrupt. `actor`
//! and `start` are the shell.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
pub mod blame;
mod checker;
pub mod hashes;
mod start;

pub use actor::{Consistency, Links};
pub use checker::{Check, Checker, ConsistencyConfig, Effect, alarm_request};
pub use start::{Ports, mailbox, start};
