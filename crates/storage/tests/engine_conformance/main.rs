//! What every engine promises, checked on each of them: a model, both scan
//! directions, crashes, power loss, memory.
//!
//! These tests fork, so they are apart from `integration`, which reopens locked files at once. A forked child holds
//! the file locks of all threads until it calls exec.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod contract;
mod crash;
mod memory_ceiling;
mod misses;
mod model;
mod numbered;
mod support;
