//! Where leadership goes under lasting faults. `RUSD_TEST_SEED=N` runs one seed.

use rusd_simulation::leadership::{Bug, Outcome, Plan, run};

#[test]
fn any_mix_of_slow_disks_distance_and_stopped_members_settles() {
    let seeds = match std::env::var("RUSD_TEST_SEED").map(|it| it.parse().unwrap()) {
        Ok(seed) => seed..=seed,
        _ if std::env::var_os("RUSD_TEST_LONG").is_some() => 1..=300,
        _ => 1..=12,
    };
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(*seed, Plan::draw(*seed))).is_err();
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "these seeds break a rule: {failed:?}");
}

#[test]
fn a_slow_voter_does_not_keep_two_candidates_in_step() {
    let mut plan = Plan::healthy(5);
    (plan.syncs_ms[4], plan.stopped) = (2_000, vec![0, 1]);
    assert!(run(1, plan).leader > 1);
}

#[test]
fn a_move_for_distance_waits_for_the_reports_of_disks_that_slow_down_together() {
    let mut plan = Plan::healthy(3);
    (plan.syncs_ms, plan.places_ms) = (vec![25, 0, 200], vec![100, 10, 0]);
    plan.priorities[1] = 2;
    assert_causes(&run(296, plan), &["priority"]);
}

fn of_three(bug: Option<Bug>, faults: impl FnOnce(&mut Plan)) -> Outcome {
    let mut plan = Plan {
        bug,
        ..Plan::healthy(3)
    };
    faults(&mut plan);
    run(1, plan)
}

fn assert_causes(outcome: &Outcome, expected: &[&str]) {
    let causes: Vec<_> = outcome.moves.iter().map(|it| it.1).collect();
    assert_eq!(causes, expected, "other moves than expected");
}

/// Each case passes, and fails with the bug.
macro_rules! cases {
    ($($name:ident: $faults:expr, $check:expr $(, $bug:ident => $finding:literal)?;)*) => {$(
        mod $name {
            use super::*;
            const CHECK: fn(&Outcome) = $check;

            #[test]
            fn passes() {
                CHECK(&of_three(None, $faults));
            }
            $(
                #[test]
                #[should_panic(expected = $finding)]
                fn finds_the_bug() {
                    CHECK(&of_three(Some(Bug::$bug), $faults));
                }
            )?
        }
    )*};
}

cases! {
    a_slow_leader_that_the_quorum_needs_stays:
        |it| (it.syncs_ms[0], it.stopped) = (2_000, vec![2]),
        |it| assert_causes(it, &[]),
        StepsDownAlone => "other moves";
    a_stalled_leader_hands_over_to_distant_members:
        |it| (it.syncs_ms[0], it.places_ms) = (100_000, vec![0, 10, 200]),
        |it| assert_causes(it, &["stalled_disk"]);
    an_election_finishes_beside_a_slow_disk:
        |it| (it.syncs_ms[1], it.stopped) = (3_000, vec![0]),
        |it| assert_ne!(it.leader, 0),
        FixedElectionTimeout => "writes do not resume";
    a_distant_fast_disk_does_not_lead:
        |it| (it.syncs_ms, it.places_ms[2], it.priorities) = (vec![25, 25, 0], 100, vec![1, 1, 0]),
        |it| assert_causes(it, &[]),
        MovesToFastestDisk => "makes commits slower";
    a_distant_leader_hands_over:
        |it| it.places_ms[0] = 300,
        |it| assert_causes(it, &["distance"]),
        BlindToRoundTrips => "other moves";
    distance_does_not_outrank_a_priority:
        |it| (it.places_ms[0], it.priorities[0]) = (300, 1),
        |it| assert_causes(it, &[]);
    a_priority_counts_on_slow_disks:
        |it| (it.syncs_ms, it.priorities[0], it.handovers) = (vec![250; 3], 1, 1),
        |it| assert_eq!((it.moves.len(), it.leader), (1, 0));
    a_priority_starts_no_transfer_that_would_time_out:
        |it| (it.syncs_ms, it.priorities[0], it.handovers) = (vec![600, 200, 200], 1, 1),
        |it| assert_causes(it, &[]);
    lost_packets_outrank_a_priority:
        |it| (it.lossy, it.priorities[0]) = (Some(0), 1),
        |it| assert_causes(it, &["slow_network"]),
        BlindToRoundTrips => "other moves than expected";
    a_shutdown_passes_on_the_times_of_leases:
        |it| (it.stopped, it.stops_cleanly) = (vec![0], true),
        |it| assert!(matches!(it.abandoned_s, Some(19..=21)), "{:?}", it.abandoned_s),
        LeaseTimesTakenEarly => "us early";
    handovers_do_not_renew_a_lease:
        |it| it.handovers = 6,
        |it| assert!(matches!(it.abandoned_s, Some(19..=25)), "it outlives its TTL"),
        LeaseTimesDropped => "outlives";
}
