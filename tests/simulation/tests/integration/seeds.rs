//! Many seeds keep every promise, everything happens in them that is meant to, and each replays.

#![allow(clippy::unwrap_used)]

use rusd_simulation::{Tracing, explore, has_a_fragile_quorum, has_many_changes, run};

/// Few, as most cores are not optimised here: the program of this crate runs thousands.
const SEEDS: u64 = 200;

/// Each of these happens many times in so many seeds.
const HAPPENS: &[&str] = &[
    "CORRUPT alarms",
    "NOSPACE alarms cleared",
    "additions refused",
    "admissions",
    "answers held back",
    "bound proposals",
    "calls back",
    "changes passed by the quorum check",
    "changes refused by the quorum check",
    "compactions compared",
    "connections refused",
    "crashes at the commit of a removal",
    "crashes in an early apply: handed on",
    "crashes in an early apply: visible",
    "crashes in an early apply: batch held",
    "crashes in an early apply: synced",
    "crashes in an install: staged",
    "crashes in an install: held",
    "crashes in an install: switched",
    "crashes in an install: visible",
    "crashes in an install: checkpointed",
    "crashes in an install: resetting",
    "crashes in an install: done",
    "cuts",
    "cuts of one way",
    "defragmentations",
    "digests compared",
    "ends by a full disk",
    "ends by a read error",
    "ends by lost data",
    "engines fetched",
    "engines rebuilt",
    "events watched",
    "exits delayed for the remaining voters",
    "followers restarted",
    "handovers for a full disk",
    "handovers for a stalled disk",
    "handovers for speed or links",
    "initial checks passed",
    "installs",
    "installs finished by a start",
    "keys compared",
    "lease reads",
    "lease queries forwarded",
    "leases expired",
    "logins",
    "logins refused",
    "members forced",
    "members forced out before their first start",
    "members joined",
    "members left",
    "pages requested again",
    "logs paused for a full disk",
    "pauses of starved members",
    "pins shared",
    "processes refused: lost data",
    "processes refused: superseded",
    "processes refused: unconfirmed",
    "promises inherited",
    "proposals delayed",
    "receipts",
    "renewals",
    "snapshots given up",
    "stalls",
    "starts refused by the initial check",
    "step-downs without a successor",
    "tokens accepted",
    "tokens signed",
    "transfers delayed",
    "watches resumed",
    "wiped majorities rejected",
    "wiped majorities that bootstrap",
    "wiped majorities that wait",
];

#[test]
fn every_promise_is_kept_whatever_happens() {
    let (found, tally) = explore(1..SEEDS + 1, Tracing::Off);
    let broken: Vec<String> = found.iter().map(ToString::to_string).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    for what in HAPPENS {
        assert!(tally.of(what) > 0, "there are no {what}: {tally:#?}");
    }
    assert!(tally.of("revisions") > 50 * SEEDS, "{tally:#?}");
    assert!(tally.of("leaders") > 5 * SEEDS, "{tally:#?}");
}

/// This is rare. The first seed has it, and the others follow if the simulation has changed.
#[test]
fn every_promise_is_kept_with_two_wiped_members() {
    let likely = (2_239..10_000).filter(|seed| has_many_changes(*seed));
    assert!(happens("members wiped beside a wiped founder", likely));
}

/// This is rare too.
#[test]
fn every_promise_is_kept_after_a_restart_with_assume_no_copy() {
    let likely = (23_107..100_000).filter(|seed| has_a_fragile_quorum(*seed));
    assert!(happens("restarts with --assume-no-copy", likely));
}

/// This is rare too.
#[test]
fn every_promise_is_kept_after_a_start_that_an_install_has_spoiled() {
    assert!(happens("starts refused after an install", 173..10_000));
}

/// Runs seeds until one has the event.
fn happens(what: &str, mut seeds: impl Iterator<Item = u64>) -> bool {
    seeds.any(|seed| {
        println!("seed {seed}");
        run(seed, None, Tracing::Off).unwrap().tally.of(what) > 0
    })
}

#[test]
fn a_seed_replays_bit_for_bit_traced_or_not() {
    let mut traces = std::collections::BTreeSet::new();
    for seed in 1..=10 {
        let first = run(seed, None, Tracing::Hashed).unwrap();
        assert_eq!(first, run(seed, None, Tracing::Hashed).unwrap());
        assert_eq!(first.tally, run(seed, None, Tracing::Off).unwrap().tally);
        assert!(traces.insert(first.trace), "two seeds are the same");
    }
}
