//! The rules of the house that the compiler does not keep. One file for each kind of rule; each rule is a function over
//! a source or over the crates' dependencies, and is itself tested with code that breaks it.
//!
//! ```text
//! tree     the sources as tokens: names, calls, functions
//! purity   cores know no runtime, clock, file, thread, environment, network, metric
//! layers   who may depend on whom, by folder and by crate
//! modules  the order of the modules inside the crates of the server
//! borders  what is named in one place only: engines, actors, transports, unsafe
//! cells    each shared cell has one writer
//! context  api::Context has methods in one file only
//! memory   bounds come from the memory budget, and refusals are counted
//! habits   no stubs, no sleeping, no panics outside of an argued list
//! paths    each path in these tables exists
//! profiles the shipped programs are fully optimized
//! public   an item is pub only if another crate needs it
//! targets  a target that runs no tests has none
//! irreversible  files are deleted, truncated and moved only where docs/dev/irreversible.md says
//! ```
//!
//! An exception is a row with its reason; a row that is needed no longer fails.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod borders;
mod cells;
mod context;
mod habits;
mod irreversible;
mod layers;
mod memory;
mod modules;
mod paths;
mod profiles;
mod public;
mod purity;
mod targets;
mod tree;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{LazyLock, mpsc};
use tree::{Source, Violation};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Runs a check on all sources, and fails if it panics.
///
/// Lexing the repository costs more than most checks, and tokens cannot leave their thread. So one thread lexes the
/// sources once, and runs every check.
fn with_sources(check: impl FnOnce(&[Source]) + Send + 'static) {
    type Job = Box<dyn FnOnce(&[Source]) + Send>;
    static JOBS: LazyLock<mpsc::Sender<Job>> = LazyLock::new(|| {
        let (jobs, queue) = mpsc::channel::<Job>();
        std::thread::spawn(move || {
            let sources = tree::sources(root());
            for job in queue {
                job(&sources);
            }
        });
        jobs
    });
    let (reply, outcome) = mpsc::channel();
    let job = move |sources: &[Source]| {
        let result = catch_unwind(AssertUnwindSafe(|| check(sources)));
        reply.send(result).unwrap();
    };
    JOBS.send(Box::new(job)).expect("the sources can be lexed");
    // That thread prints into the output of the test that started it, so the message is repeated here.
    if let Err(payload) = outcome.recv().expect("the sources can be lexed") {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let literal = payload.downcast_ref::<&str>().copied();
        panic!("{}", formatted.or(literal).unwrap_or("the check panicked"));
    }
}

/// Fails for a violation that no exception names (by its file and a part of its text), and for an exception that names
/// none.
fn assert_only<'a>(found: &[Violation], exceptions: impl IntoIterator<Item = (&'a str, &'a str)>) {
    let exceptions: Vec<_> = exceptions.into_iter().collect();
    let mut used = BTreeSet::new();
    let mut wrong = Vec::new();
    for violation in found {
        let excepted = exceptions
            .iter()
            .position(|(path, what)| violation.path == *path && violation.what.contains(what));
        match excepted {
            Some(n) => drop(used.insert(n)),
            None => wrong.push(violation.to_string()),
        }
    }
    for (n, (path, what)) in exceptions.iter().enumerate() {
        if !used.contains(&n) {
            wrong.push(format!(
                "the exception of {path} is needed no longer: {what}"
            ));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
#[should_panic(expected = "a broken rule")]
fn a_failed_check_of_the_sources_fails_its_test() {
    with_sources(|sources| assert!(sources.is_empty(), "a broken rule"));
}

#[test]
#[should_panic(expected = "needed no longer")]
fn an_exception_that_is_not_needed_fails() {
    assert_only(&[], [("src/x.rs", "long")]);
}

#[test]
#[should_panic(expected = "src/y.rs:3: too long")]
fn an_exception_covers_its_own_file_only() {
    let violation = Violation {
        path: "src/y.rs".to_owned(),
        line: 3,
        what: "too long".to_owned(),
    };
    assert_only(&[violation], [("src/x.rs", "long")]);
}
