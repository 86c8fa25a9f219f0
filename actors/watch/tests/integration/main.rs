//! The integration tests of the watch hub, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod actor;
mod backlog;
mod holds;
mod model;
mod replays;
mod scripts;
mod support;
