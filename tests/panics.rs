//! How a panic ends the process.
//!
//! These tests fork, so they have a binary of their own. A forked child holds the file locks of all threads until it
//! calls exec, and raft-engine releases its lock only by closing the file.
#![allow(clippy::unwrap_used, clippy::panic)]

use rusd_process::install_panic_hook;
use rusd_settings::{LogFormat, LogLevel, LogOutput, Logging};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Output};

const HOW: &str = "RUSD_TEST_CHILD";

/// Not a test by itself: what the process that the others start does.
#[test]
fn the_process_that_ends() {
    let Ok(how) = std::env::var(HOW) else { return };
    let logging = Logging {
        level: LogLevel::Info,
        format: LogFormat::Json,
        outputs: vec![LogOutput::Stderr],
        rotation: None,
    };
    let _flushed_last = rusd_process::logging::init(&logging).unwrap();
    install_panic_hook();
    let ends = move || match how.as_str() {
        "fatal" => rusd_messages::fatal("writing the log in /data", &"no space left"),
        "beside" => {
            rusd_process::storage_is_open();
            let other = || std::thread::spawn(|| panic!("a bug of ours")).join();
            drop(rusd_storage::engine::caught(other));
        }
        "caught" | "verified" => {
            if how == "verified" {
                rusd_process::storage_is_open();
            }
            let caught: Result<(), String> =
                rusd_storage::engine::caught(|| panic!("a damaged file's"));
            assert!(caught.is_err());
        }
        _ => panic!("a bug of ours"),
    };
    std::thread::spawn(ends).join().unwrap();
}

fn end(how: &str) -> (Output, Vec<String>) {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "the_process_that_ends"])
        .env(HOW, how)
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr.clone()).unwrap();
    (output, stderr.lines().map(str::to_owned).collect())
}

#[test]
fn what_was_foreseen_is_one_line_and_exit_code_1() {
    let (output, lines) = end("fatal");
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(lines.len(), 1, "{lines:?}");
    for part in ["fatal", "writing the log in /data", "no space left"] {
        assert!(lines[0].contains(part), "{part}: {lines:?}");
    }
    assert!(!lines[0].contains("backtrace"));
}

#[test]
fn a_bug_shows_its_backtrace_and_aborts() {
    let (output, lines) = end("bug");
    assert_eq!(output.status.signal(), Some(libc::SIGABRT));
    assert_eq!(lines.len(), 1, "{lines:?}");
    for part in ["a bug of ours", "panics.rs", "backtrace"] {
        assert!(lines[0].contains(part), "{part}: {lines:?}");
    }
}

#[test]
fn a_panic_while_the_storage_opens_says_nothing() {
    let (output, lines) = end("caught");
    assert!(output.status.success(), "{lines:?}");
    assert_eq!(lines, Vec::<String>::new());
}

#[test]
fn a_running_member_catches_a_panic_only_on_the_thread_that_verifies_its_storage() {
    let (output, lines) = end("verified");
    assert!(output.status.success(), "{lines:?}");
    assert_eq!(end("beside").0.status.signal(), Some(libc::SIGABRT));
}
