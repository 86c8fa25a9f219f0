//! The integration tests of the lease timer, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod actor;
mod handover;
mod model;
mod scripts;
