//! Programs, configurations and data of earlier releases work with this build.
//!
//! ```text
//! data              data directories of each release and format
//! rust_api          the public Rust items of each release since d290ad7
//! interface         the flags, configuration keys and routes of each release since d290ad7
//! embedding         the embeddable store, by the names at the root of `rusd::storage`
//! storage_examples  the examples in the storage documentation of release 0f808c7
//! modules           the top-level modules of release 0f808c7
//! ```
//!
//! The rolling upgrade is in `tests/cluster/upgrade.rs`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod data;
mod embedding;
mod interface;
mod modules;
mod rust_api;
mod storage_examples;
#[path = "../support/mod.rs"]
mod support;
