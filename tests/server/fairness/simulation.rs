//! Floods, bursts and jumps of the commit time, on the simulated cluster.

use super::cluster::{Cluster, LARGE, POD, SMALL};

/// Times of a sync and of a round trip.
const SLOW_COMMITS_US: [(u64, u64); 6] = [
    (4_000, 2_000),
    (10_000, 30_000),
    (500, 70_000),
    (500, 200_000),
    (30_000, 0),
    (100_000, 0),
];

/// The outcome with the scheduler, and without it.
fn paired<T>(scenario: impl Fn(Cluster) -> T) -> (T, T) {
    (scenario(Cluster::scheduled()), scenario(Cluster::default()))
}

#[test]
fn a_quiet_client_waits_little_whichever_members_take_the_flood() {
    for (callers, cost) in [
        ([0, 0, 4000], SMALL),
        ([4000, 0, 0], SMALL),
        ([1400, 1300, 1300], SMALL),
        ([0, 0, 300], LARGE),
        ([300, 0, 0], LARGE),
        ([100, 100, 100], LARGE),
    ] {
        let (latency_ms, percent) = Cluster::flooded(callers, cost).measure(500);
        println!("{callers:?} of {cost}: {latency_ms} ms, {percent} %");
        assert!(latency_ms <= if cost == SMALL { 25 } else { 40 } && percent >= 85);
    }
}

/// One write of each member already takes longer than the lowest target.
#[test]
fn large_writes_of_other_members_do_not_raise_the_target() {
    let mut cluster = Cluster::flooded([100; 3], LARGE);
    cluster.apply_ns = 40;
    cluster.run(1_000_000, 500);
    cluster.run(5_000_000, 500);
    let latency_us = cluster.quiet_latency_max_us;
    let percent = cluster.cost_by_member.iter().sum::<u64>() * 40 / 50_000_000;
    assert!(
        latency_us <= 30_000 && percent >= 90,
        "{latency_us} us, {percent} %"
    );
}

#[test]
fn the_window_follows_a_disk_that_turns_slow_and_then_fast() {
    for callers in [[300, 0, 0], [100, 100, 100]] {
        let mut cluster = Cluster::flooded(callers, LARGE);
        cluster.measure(500);
        let (latency_ms, percent) = cluster.measure(30_000);
        println!("{callers:?}, slow: {latency_ms} ms, {percent} %");
        assert!(latency_ms <= 300 && percent >= 65);
        // Past the next probe.
        cluster.run(12_000_000, 500);
        let (latency_ms, percent) = cluster.measure(500);
        println!("{callers:?}, fast again: {latency_ms} ms, {percent} %");
        assert!(latency_ms <= 40 && percent >= 85);
    }
}

#[test]
fn a_flood_that_starts_later_at_another_member_gets_its_share() {
    let mut cluster = Cluster::flooded([4000, 0, 0], SMALL);
    cluster.measure(500);
    cluster.flood([0, 4000, 0], SMALL);
    let (latency_ms, _) = cluster.measure(500);
    let [first, second, _] = cluster.cost_by_member;
    println!("{latency_ms} ms, {first} and {second}");
    assert!(latency_ms <= 25 && first.max(second) <= 2 * first.min(second));
}

#[test]
fn followers_get_their_share_although_their_latency_is_higher() {
    let mut cluster = Cluster::flooded([333; 3], SMALL);
    cluster.forward_us = 2_000;
    let (latency_ms, percent) = cluster.measure(500);
    let [leader, first, second] = cluster.cost_by_member;
    println!("{latency_ms} ms, {percent} %, {leader}, {first} and {second}");
    assert!(latency_ms <= 40 && leader <= 2 * first.min(second));
}

#[test]
fn below_capacity_a_jump_of_the_commit_time_costs_at_most_two_commits_more() {
    for (sync_us, round_trip_us) in SLOW_COMMITS_US {
        for pods in [
            [150, 0, 0],
            [50; 3],
            [150; 3],
            [0, 1000, 0],
            [1000; 3],
            [4000, 0, 0],
        ] {
            for jump_us in [1_000_000, 1_130_000, 2_050_000] {
                let (own_us, plain_us) = paired(|mut cluster| {
                    cluster.pods_per_second = pods;
                    cluster.run(jump_us, 500);
                    cluster.round_trip_us = round_trip_us;
                    cluster.run(3_000_000, sync_us);
                    cluster.latency_max_us
                });
                let allowed_us = match pods.iter().sum() {
                    // A load below the floor does not wait for any commit.
                    ..=150u64 => 10_000,
                    151..=1000 => 2 * plain_us,
                    // At half of the capacity or more, the writes that have waited make a large batch.
                    _ => 2 * plain_us + 130_000,
                };
                assert!(
                    own_us <= plain_us + allowed_us,
                    "{pods:?} at {jump_us}, {sync_us} + {round_trip_us}: {own_us} and {plain_us}"
                );
            }
        }
    }
}

#[test]
fn a_burst_on_a_cold_window_completes_within_the_request_timeout() {
    for (sync_us, round_trip_us) in SLOW_COMMITS_US {
        for (writes, cost) in [
            ([20_000, 0, 0], SMALL),
            ([0, 1000, 0], LARGE),
            ([2000; 3], POD),
            ([30; 3], 1 << 20),
        ] {
            let mut cluster = Cluster::scheduled();
            cluster.run(1_000_000, 500);
            cluster.round_trip_us = round_trip_us;
            cluster.burst(writes, cost);
            cluster.run(6_000_000, sync_us);
            println!(
                "{writes:?} of {cost}, {sync_us} + {round_trip_us}: {} us",
                cluster.latency_max_us
            );
            assert!(cluster.cost_by_member == writes.map(|it| it * cost));
        }
    }
}

#[test]
fn at_a_distance_a_flood_keeps_its_rate_and_a_quiet_client_gains() {
    for (sync_us, round_trip_us) in SLOW_COMMITS_US {
        for callers in [[300, 0, 0], [0, 300, 0], [100; 3]] {
            let (own, plain) = paired(|mut cluster| {
                (cluster.forward_us, cluster.round_trip_us) = (round_trip_us / 2, round_trip_us);
                cluster.apply_ns = 25;
                cluster.flood(callers, LARGE);
                cluster.measure(sync_us);
                cluster.run(10_000_000, sync_us);
                (
                    cluster.quiet_latency_max_us,
                    cluster.cost_by_member.iter().sum::<u64>(),
                )
            });
            // With the longest commit times, the whole flood fits into the window.
            let allowed_us = match sync_us + round_trip_us {
                ..100_000 => plain.0,
                commit_us => plain.0 + 2 * commit_us,
            };
            assert!(
                own.0 <= allowed_us && own.1 >= plain.1 * 9 / 10,
                "{callers:?}, {sync_us} + {round_trip_us}: {own:?} and {plain:?}"
            );
        }
    }
}

#[test]
fn a_queue_is_not_taken_for_distance_with_slow_applies_wrong_clocks_or_stalls() {
    for callers in [[4000, 0, 0], [1300; 3]] {
        for (apply_ns, skew_us, stall_us) in [
            (100, 0, 500),
            (25, 77_000, 500),
            (25, 0, 300_000),
            (25, 77_000, 50_000),
        ] {
            let mut cluster = Cluster::flooded(callers, SMALL);
            (cluster.apply_ns, cluster.skew_us) = (apply_ns, [0, skew_us, 5 * skew_us]);
            cluster.run(1_000_000, 500);
            for run in 0..10 {
                cluster.run(stall_us, stall_us);
                let (latency_ms, _) = cluster.measure(500);
                assert!(
                    latency_ms <= 40,
                    "{callers:?}, {apply_ns}, {skew_us}, {stall_us}: {latency_ms} ms in run {run}"
                );
            }
        }
    }
}

#[test]
fn a_flood_does_not_inherit_the_steady_rate_of_cheaper_writes() {
    let mut cluster = Cluster::scheduled();
    cluster.pods_per_second = [4000, 0, 0];
    cluster.run(1_000_000, 500);
    (cluster.pods_per_second, cluster.apply_ns) = ([0; 3], 50);
    cluster.flood([4000, 0, 0], SMALL);
    cluster.run(2_000_000, 500);
    assert!(cluster.quiet_latency_max_us <= 40_000);
}

/// Thousands of callers that arrive together use up the CPU for a moment.
#[test]
fn a_slow_start_of_a_flood_raises_no_target() {
    for start_us in (0..10).map(|it| 1_000_000 + it * 210_000) {
        let mut cluster = Cluster::scheduled();
        cluster.now_us = start_us;
        cluster.flood([1300; 3], SMALL);
        cluster.run(120_000, 20_000);
        cluster.run(200_000, 500);
        cluster.run(500_000, 500);
        let latency_us = cluster.quiet_latency_max_us;
        assert!(latency_us <= 25_000, "{latency_us} from {start_us}");
    }
}
