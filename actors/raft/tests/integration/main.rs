//! The integration tests of the Raft actor and its log, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod actor;
mod common;
mod disk;
mod gate;
mod log;
mod model;
mod repair;
mod revived;
mod scripts;
mod show;
