//! The integration tests of the state machine, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod auth_model;
mod bounds;
mod common;
mod determinism;
mod fingerprint;
mod model;
mod policy;
mod raise;
mod scripts;
mod show;
mod unread;
