//! The integration tests of the storage crate that can share a process, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod embedding;
mod engine_damage;
mod engine_dir;
mod mvcc_concurrent;
mod mvcc_damage;
mod mvcc_model;
mod mvcc_snapshot;
mod scripts;
