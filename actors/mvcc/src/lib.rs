//! The state machine's thread: it applies the log, and the threads around it read and write for it.
//!
//! ```text
//!   Apply, Tick, CompactStep --> actor --> core --> credits, lease changes, events, replies: in this order
//!                                  |         | views
//!                     Write, Hash  |         +-----> readers, handlers
//!                                  v
//!                          engine (writer, persist) --persisted--> Raft (may truncate its log)
//! ```
//!
//! A batch of entries is applied as a whole: its changes become visible in one new read view, and only
//! then are its callers answered. A compaction is hashed before anything of it is removed.
//!
//! Three cores decide, and have no thread, clock or file: [`core`] what is told to whom, [`engine::core`] when the
//! engine is written, persisted and copied, and [`turns`] whose large read goes on next. Everything else carries out
//! what they say.

#![deny(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
pub mod core;
pub mod engine;
pub mod events;
mod links;
pub mod metrics;
pub mod offline;
pub mod readers;
mod slow_applies;
mod start;
pub mod turns;

pub use actor::Mvcc;
pub use core::{Core, Effect, Write};
pub use engine::{CheckpointPolicy, EngineSetup, PersistPolicy, Progress};
pub use links::{Links, Publications};
pub use start::{MvccConfig, Ports, mailbox, start};
