//! The tests that call the library and start no process, in one binary.
//!
//! They are apart from `tests/server`, which forks. A forked child holds the file locks of all threads until it calls
//! exec, and the fuzz targets reopen a locked log at once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod config_files;
mod config_fuzz;
mod configurations;
mod fuzz_seeded;
mod restoring;
mod scripts;
mod storage;
