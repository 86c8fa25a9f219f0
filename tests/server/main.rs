//! The tests that start a single member as a process, in one binary. `tests/cluster` has those with several members.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod bounds;
mod checkpoint;
mod clients;
mod console_routes;
mod crash;
mod damage;
mod disk_faults;
mod embedded_kill;
mod failing_disk;
mod fairness;
mod herds;
mod process;
mod restore;
mod secrets;
mod small_files;
#[path = "../support/mod.rs"]
mod support;
mod untouched;
mod usage;
mod witness;
