//! Which members may begin a cluster. `RUSD_TEST_SEED=N` runs one seed.

use rusd_simulation::beginning::{Bug, Plan, run};

const SEEDS: u64 = 3_000;

#[test]
fn no_order_of_starts_begins_a_second_cluster_or_holds_up_ordinary_work() {
    if let Ok(seed) = std::env::var("RUSD_TEST_SEED").map(|it| it.parse().unwrap()) {
        run(seed, Plan::draw(seed));
        return;
    }
    let outcome = |seed| std::panic::catch_unwind(|| run(seed, Plan::draw(seed)));
    let outcome = |seed| outcome(seed).unwrap_or_else(|_| panic!("seed {seed} breaks a rule"));
    let with_refusal = (0..SEEDS).map(outcome).filter(|held| *held > 0).count();
    assert!(
        with_refusal > 1_000,
        "only {with_refusal} seeds are refused"
    );
}

#[test]
fn each_injected_bug_is_found() {
    for (bug, finding) in [
        (Bug::NoListening, "beside data"),
        (Bug::SilentWhileOpening, "beside data"),
        (Bug::HidesRestore, "two restored clusters"),
        (Bug::BlindToLeaders, "beside the old leader"),
    ] {
        let finds = |seed| {
            let mut plan = Plan::draw(seed);
            plan.bug = Some(bug);
            let failure = std::panic::catch_unwind(|| run(seed, plan)).err();
            failure.is_some_and(|it| it.downcast::<String>().unwrap().contains(finding))
        };
        assert!((0..SEEDS).any(finds), "{bug:?} is not found");
    }
}
