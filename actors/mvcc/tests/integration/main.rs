//! The integration tests of the state machine's actor and the engine writer, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod actor;
mod backlog;
mod engine_writer;
mod entries;
mod model;
mod scripts;
