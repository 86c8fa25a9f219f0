//! The backup actor: keeps an archive up to date with the Raft log.
//!
//! ```text
//!   Tick: a sample of the member --> +--------+ --Job----> backup-log:   surveys, claims, segments
//!       BackUp: an operator asks --> | Backup | --Job----> backup-base:  base snapshots, merging, retention
//!                        Outcome --> +--------+ --Proof--> backup-proof: restores and compares
//! ```
//!
//! Nothing on the write path knows of it. It samples the published state, and its threads read committed entries
//! back from the Raft log, which retains them within a bound.
//!
//! `core` decides. `worker` performs a job on the member and the store. `actor` and `start` are the shell.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
mod core;
mod job;
mod lineage;
mod metrics;
mod relation;
mod retention;
mod start;
mod succession;
mod worker;

pub use self::core::{
    Config, Core, Effect, Health, Options, Reading, Sample, Status, Surroundings, silence_ms,
};
pub use actor::Backup;
pub use job::{Job, Listing, Maintained, Outcome, Proof, Proved, Survey, Task, Uploaded};
pub use lineage::{FormerLog, Lineage};
pub use start::{Ports, Settings, mailbox, start};
pub use succession::AfterListing;
pub use worker::{Member, Worker};
