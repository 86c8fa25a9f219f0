//! Every parser of bytes from outside, fed with valid inputs that met with accidents.
//!
//! [`targets`] says what is promised and how a run is repeated.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

#[path = "../../fuzz/targets/mod.rs"]
mod targets;

use rand::SeedableRng;
use rand::rngs::StdRng;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use targets::{Outcome, Target, mutate, parts};

fn fuzz(target: &Target) {
    let seed = rusd_kit::given_seed().unwrap_or_else(rand::random);
    let default = target.cases / rusd_kit::test_size(5, 1);
    let cases = rusd_kit::given_size().unwrap_or(default);
    println!("{}: RUSD_TEST_SEED={seed}, {cases} cases", target.name);
    let mut rng = StdRng::seed_from_u64(seed);
    let corpus = (target.corpus)();
    for (number, case) in corpus.iter().enumerate() {
        let outcome = (target.run)(case);
        assert_eq!(
            outcome,
            Outcome::Accepted,
            "valid input {number} of {}",
            target.name
        );
        assert_eq!(parts::split(&parts::join(case)), *case);
    }
    let (mut accepted, mut refused) = (0, 0);
    for number in 0..cases.max(target.cases) {
        // A short run continues until it has seen both outcomes, so that chance cannot make it one-sided.
        if number >= cases && accepted > 0 && refused > 0 {
            break;
        }
        let case = mutate::mutated(&mut rng, &corpus);
        match catch_unwind(AssertUnwindSafe(|| (target.run)(&case))) {
            Ok(Outcome::Accepted) => accepted += 1,
            Ok(Outcome::Refused) => refused += 1,
            Err(_) => {
                let file = format!("{}-{seed}-{number}", target.name);
                let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(file);
                fs::write(&file, parts::join(&case)).unwrap();
                panic!(
                    "case {number} of {}, RUSD_TEST_SEED={seed}, breaks a promise; its input is in {}",
                    target.name,
                    file.display()
                );
            }
        }
    }
    println!("{}: {accepted} accepted, {refused} refused", target.name);
    assert!(accepted > 0 && refused > 0, "{}: one-sided", target.name);
}

#[test]
fn a_file_number_without_a_successor_is_refused() {
    for (name, at) in [("checkpoint_parts", 0), ("key_index", 16)] {
        let target = targets::target(name);
        let mut case = (target.corpus)().remove(0);
        case[0][at..at + 8].fill(0xff);
        assert_eq!((target.run)(&case), Outcome::Refused, "{name}");
    }
}

macro_rules! seeded {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            fuzz(targets::target(stringify!($name)));
        })*

        #[test]
        fn every_target_is_driven() {
            let names = targets::ALL.map(|target| target.name);
            assert_eq!(names.as_slice(), [$(stringify!($name)),*].as_slice());
        }
    };
}

seeded! {
    log_directory
    log_records
    data_directory
    engine_blocks
    partition_meta
    partition_log
    partition_pages
    store
    entries
    etcd_image
    etcd_log
    requests
    gateway
    tokens
    configuration
    connection
    authority
    window
    certificates
    peer_pages
    peer_headers
    peer_stream
    discovery
    console_values
    archive_names
    archive_objects
    key_index
    checkpoint_parts
    amounts
}
