//! A cluster simulated from a seed: the cores of all members in one thread, under a virtual clock, on virtual disks.
//!
//! ```text
//!   clients, operator --> members: raft, state machine, engine writer, watch hub, lease timer, compactor, reconciler
//!                          |  |  \--> disks: log, engine, checkpoint     (crashes take what is not durable)
//!                          |  \-----> other members, through the weather (loss, delay, copies, cuts)
//!                          v
//!                         checks: every message, entry, answer, event and start, against Raft's promises and a model
//! ```
//!
//! All that happens is an event with a time, and all that is random is drawn from the seed: a seed replays bit for
//! bit. It has one, three or five founders. The product's cores are used as they are; `member` is what their shells
//! do, with delays drawn at random, and `world` what is done to them.

#![forbid(unsafe_code)]
// A check that fails panics, and so ends the seed.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

pub mod beginning;
mod checks;
mod clients;
mod clock;
mod disk;
mod engine;
mod host;
pub mod identity;
pub mod leadership;
mod member;
pub mod membership;
mod monitor;
mod network;
mod planted;
mod random;
mod seeds;
mod settings;
mod tally;
mod trace;
mod vetting;
mod weather;
mod world;

pub use planted::Planted;
pub use seeds::{
    Found, Report, explore, has_a_fragile_quorum, has_many_changes, has_read_leases, run,
};
pub use tally::Tally;
pub use trace::Tracing;
