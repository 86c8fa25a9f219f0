//! What the tests of several crates share. It knows none of them, so that every crate may use it in its tests.
//!
//! ```text
//! args       the words and options of a script's command
//! files      extracts, copies and touches directories
//! interface  the list of the names that the last release has documented
//! process    sends signals, and reads command lines
//! test_size  the short or the long form of a slow test; given_size and given_seed are the choices of a run by hand
//! run_dir!   every script of a folder as a test of its own; a script that is not listed fails
//! ```
#![forbid(unsafe_code)]
#![allow(clippy::panic)]

mod args;
pub mod files;
pub mod interface;
pub mod process;
mod scripts;

pub use args::{Args, latin};
pub use scripts::{assert_all_listed, run};

use std::str::FromStr;

/// The size of a slow test: `long` if `RUSD_TEST_LONG` is set, as in the release proof, and otherwise `short`.
pub fn test_size<T>(short: T, long: T) -> T {
    match std::env::var_os("RUSD_TEST_LONG") {
        Some(_) => long,
        None => short,
    }
}

/// The number in `RUSD_TEST_SIZE`, which replaces the size of a test. Each test says what it counts.
pub fn given_size<T: FromStr>() -> Option<T> {
    number("RUSD_TEST_SIZE")
}

/// The number in `RUSD_TEST_SEED`, which repeats the random choices of a run.
pub fn given_seed() -> Option<u64> {
    number("RUSD_TEST_SEED")
}

fn number<T: FromStr>(variable: &str) -> Option<T> {
    let text = std::env::var(variable).ok()?;
    let value = text.parse().ok();
    assert!(value.is_some(), "{variable}={text} is not a number");
    value
}
