//! What the engine promises when devices fail, power is lost and processes are killed, from the executor upwards.
//!
//! These tests fork, so they are apart from `partition`, which reopens a locked file at once. A forked child holds the
//! file locks of all threads until it calls exec.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod crash;
mod devices;
mod executor;
mod kill;
#[cfg(target_os = "linux")]
mod ladder;
#[cfg(target_os = "linux")]
mod nvme;
mod simulator;
mod wal;

use std::process::Command;

const CHILD: &str = "STORE_TEST_CHILD";

/// Beside the build, for the system's temporary directory is often a tmpfs.
fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Runs one test in a process of its own, where [`child_argument`] gives `argument`.
fn child(test: &str, argument: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([test, "--exact", "--nocapture", "--quiet"])
        .env(CHILD, argument);
    command
}

fn child_argument() -> Option<String> {
    std::env::var(CHILD).ok()
}
