//! `--auto-membership`. `RUSD_TEST_SEED=N` traces one seed.

use rusd_simulation::membership::{Bug, run, run_with_pauses};
use std::collections::BTreeSet;

fn run_and_name(seed: u64) -> BTreeSet<String> {
    let outcome = std::panic::catch_unwind(|| run(seed, None, false));
    outcome.unwrap_or_else(|_| panic!("seed {seed} breaks a rule"))
}

#[test]
fn seeds_keep_the_rules_and_make_every_decision() {
    if let Ok(seed) = std::env::var("RUSD_TEST_SEED") {
        return drop(run(seed.parse().unwrap(), None, true));
    }
    let seeds = if std::env::var_os("RUSD_TEST_LONG").is_some() {
        1_000
    } else {
        30
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = |first: usize| {
        let seeds = (first as u64..=seeds).step_by(threads);
        seeds.map(run_and_name).collect::<Vec<_>>()
    };
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let start = |first| scope.spawn(move || share(first));
        let shares: Vec<_> = (1..=threads).map(start).collect();
        let shares = shares.into_iter();
        shares.flat_map(|it| it.join().unwrap()).collect()
    });
    let converged = outcomes
        .iter()
        .filter(|it| it.contains("converged"))
        .count();
    assert!(
        converged * 10 >= outcomes.len() * 8,
        "only {converged} seeds have kept a quorum"
    );
    let seen: BTreeSet<_> = outcomes.into_iter().flatten().collect();
    for kind in "bootstrap manage admit add join promote replace remove set move drop".split(' ') {
        assert!(seen.contains(kind), "no seed decides to {kind}");
    }
}

#[test]
fn a_learner_that_has_missed_its_removal_gives_up_its_url() {
    assert!(run(318, None, false).contains("converged"));
}

#[test]
fn no_change_leaves_a_quorum_that_needs_a_paused_member() {
    let is_long = std::env::var_os("RUSD_TEST_LONG").is_some();
    let mut seen = BTreeSet::new();
    for seed in 1..=if is_long { 300 } else { 12 } {
        println!("seed {seed}");
        seen.extend(run_with_pauses(seed, None, false));
    }
    for kind in ["promote", "remove", "converged"] {
        assert!(seen.contains(kind), "no seed has {kind}");
    }
}

#[test]
#[should_panic(expected = "needs a paused member")]
fn a_removal_that_ignores_conditions_is_found() {
    let bug = Bug::RemovalIgnoresConditions;
    for seed in seeds(bug) {
        println!("seed {seed}");
        run_with_pauses(seed, Some(bug), false);
    }
}

/// The seed that has found a rare bug comes first. The others follow, in case the simulation has changed.
fn seeds(bug: Bug) -> impl Iterator<Item = u64> {
    let first = match bug {
        Bug::LiveMembersSeemSilent => 26,
        Bug::TimeoutCountsAsEmpty => 78,
        _ => 1,
    };
    (first..=300).chain(1..first)
}

macro_rules! found {
    ($($name:ident: $bug:ident, $rule:literal;)*) => {$(
        #[test]
        #[should_panic(expected = $rule)]
        fn $name() {
            for seed in seeds(Bug::$bug) {
                println!("seed {seed}");
                run(seed, Some(Bug::$bug), false);
            }
        }
    )*};
}

found! {
    a_bootstrap_after_a_timeout_is_found: TimeoutCountsAsEmpty, "there are two clusters";
    a_bootstrap_in_one_phase_is_found: SkipsTheSecondPhase, "not all members have recorded";
    data_that_moves_before_the_removal_is_found: SetsDataAsideEarly, "before its member's removal";
    a_change_without_a_healthy_quorum_is_found: DeadMembersSeemHealthy, "no healthy quorum";
    the_eviction_of_a_live_member_is_found: LiveMembersSeemSilent, "a live member is evicted";
}
