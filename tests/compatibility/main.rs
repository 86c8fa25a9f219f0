//! Programs, configurations and data of earlier releases work with this build.
//!
//! ```text
//! data       data directories of each release and format
//! interface  the flags, keys, routes, metrics and chart values of the last release
//! embedding  the examples of the page on `rusd::storage`
//! ```
//!
//! The rolling upgrade is in `tests/cluster/upgrade.rs`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod data;
mod embedding;
mod interface;
#[path = "../support/mod.rs"]
mod support;
