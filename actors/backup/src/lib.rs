//! The backup actor: keeps an archive up to date with the Raft log.
//!
//! ```text
//!   Tick: a sample of the member --> +--------+ --Job--> backup-log:  surveys, claims, segments
//!                                    | Backup |
//!                        Outcome --> +--------+ --Job--> backup-base: base snapshots, merging, retention
//! ```
//!
//! Nothing on the write path knows of it. It samples the published state, and its two threads read committed entries
//! back from the Raft log, which retains them within a bound.
//!
//! `core` decides. `worker` performs a job on the member and the store. `actor` and `start` are the shell.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
mod core;
mod job;
mod metrics;
mod start;
mod worker;

pub use self::core::{Config, Core, Effect, Sample, Status};
pub use job::{Head, Job, Maintained, Outcome, Uploaded, Verdict};
pub use start::{Ports, Settings, start};
pub use worker::{Member, Worker};
