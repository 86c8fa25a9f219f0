//! Seeded runs of the core in a model cluster. Member 0 leads at first.

mod world;

use super::{Cause, Facts};
use rusd_proto::quorum::Condition;
use world::{Faults, World, id};

fn seeds() -> std::ops::Range<u64> {
    0..rusd_kit::test_size(6, 100)
}

fn worlds(priorities: &[u32]) -> impl Iterator<Item = World> {
    seeds().map(|seed| World::new(seed, priorities))
}

fn heal(world: &mut World) {
    world.cuts.clear();
    world
        .members
        .iter_mut()
        .for_each(|it| it.faults = Faults::default());
}

#[test]
fn a_sick_leader_hands_over_once_and_its_priority_counts_again_after_recovery() {
    type Case = (fn(&mut World), Cause, &'static [usize], u64);
    let cases: [Case; 8] = [
        (
            |it| it.members[0].faults.distance_ms = 300,
            Cause::SlowNetwork,
            &[0],
            9,
        ),
        (
            |it| it.members[0].faults.sync_ms = 50,
            Cause::SlowDisk,
            &[0],
            7,
        ),
        (
            |it| it.members[0].faults.sync_ms = 20_000,
            Cause::SlowDisk,
            &[0],
            7,
        ),
        (
            |it| it.members[0].faults.throttle_ms = 300,
            Cause::Starved,
            &[0],
            8,
        ),
        (
            |it| it.members[0].faults.throttle_ms = 100,
            Cause::Starved,
            &[0],
            8,
        ),
        (
            |it| it.members[0].faults.is_short = true,
            Cause::FullDisk,
            &[0],
            1,
        ),
        (|it| it.cuts.extend([(0, 1)]), Cause::BrokenLink, &[0, 1], 8),
        (|it| it.cuts.extend([(1, 0)]), Cause::BrokenLink, &[0, 1], 8),
    ];
    for (fault, cause, sick, seconds) in cases {
        for mut world in worlds(&[2, 1, 0]) {
            fault(&mut world);
            assert_eq!(world.run(seconds), 1, "{cause:?}");
            assert_eq!((world.run(40), world.leader), (0, sick.len()), "{cause:?}");
            assert_eq!(world.sick(cause), sick);
            heal(&mut world);
            world.run(40);
            assert_eq!((world.leader, world.sick(cause)), (0, vec![]), "{cause:?}");
        }
    }
}

#[test]
fn a_starved_member_blames_its_disk_only_for_syncs_that_its_pauses_cannot_explain() {
    for (sync_ms, blamed) in [(200, vec![]), (20_000, vec![1])] {
        for mut world in worlds(&[0; 3]) {
            world.members[1].faults.throttle_ms = 300;
            world.members[1].faults.sync_ms = sync_ms;
            world.run(15);
            assert_eq!(world.sick(Cause::Starved), [1]);
            assert_eq!(world.sick(Cause::SlowDisk), blamed);
        }
    }
}

#[test]
fn rare_writes_reveal_a_slow_disk_and_its_recovery() {
    for mut world in worlds(&[0; 3]) {
        (world.write_ms, world.members[0].faults.sync_ms) = (10_000, 200);
        assert_eq!((world.run(70), world.sick(Cause::SlowDisk)), (1, vec![0]));
        heal(&mut world);
        world.run(11);
        world.write_ms = 0;
        assert_eq!((world.run(13), world.sick(Cause::SlowDisk)), (0, vec![]));
    }
}

#[test]
fn shared_trouble_and_a_dead_peer_make_nobody_sick() {
    let cases: [fn(&mut World); 7] = [
        |it| it.noise_ms = 40,
        |it| it.noise_ms = 400,
        |it| it.members.iter_mut().for_each(|it| it.faults.sync_ms = 200),
        |it| {
            it.members
                .iter_mut()
                .for_each(|it| it.faults.sync_ms = 3_000)
        },
        |it| {
            it.members
                .iter_mut()
                .for_each(|it| it.faults.throttle_ms = 300)
        },
        |it| it.members[1].faults.is_down = true,
        |it| it.cuts.extend([(1, 0), (1, 2), (0, 1), (2, 1)]),
    ];
    for (case, trouble) in cases.iter().enumerate() {
        for mut world in worlds(&[0; 3]) {
            trouble(&mut world);
            let during = world.run(30);
            heal(&mut world);
            assert_eq!(
                (during, world.run(10), world.sick_ticks),
                (0, 0, 0),
                "case {case}"
            );
        }
    }
}

#[test]
fn a_member_that_reads_only_some_reports_does_not_blame_the_network() {
    // A member that is short of space ticks once a round, while its peers report three times.
    let mut world = World::new(0, &[0; 3]);
    world.members[1].faults.is_short = true;
    world.run(15);
    assert_eq!(world.sick(Cause::SlowNetwork), [0_usize; 0]);
}

#[test]
fn load_and_a_short_delay_do_not_count_as_distance() {
    for (is_busy, seconds) in [(true, 30), (false, 2)] {
        for mut world in worlds(&[0; 3]) {
            let faults = &mut world.members[0].faults;
            (faults.is_busy, faults.distance_ms) = (is_busy, 500);
            let during = world.run(seconds);
            heal(&mut world);
            assert_eq!((during, world.run(10), world.sick_ticks), (0, 0, 0));
        }
    }
}

#[test]
fn delays_of_some_packets_move_the_leader_on_a_noisy_host_too() {
    for (noise_ms, delay_ms) in [(0, 90), (30, 250)] {
        for mut world in worlds(&[1, 0, 0]) {
            world.noise_ms = noise_ms;
            let mut transfers = 0;
            for _ in 0..9 {
                for (distance_ms, span_ms) in [(delay_ms, 450), (0, 550)] {
                    world.members[0].faults.distance_ms = distance_ms;
                    transfers += world.run_ms(span_ms);
                }
            }
            assert_eq!((transfers, world.sick(Cause::SlowNetwork)), (1, vec![0]));
        }
    }
}

#[test]
fn spikes_count_if_each_link_has_some_even_at_other_times() {
    for (links, expected) in [([1, 2], true), ([1, 1], false)] {
        let mut world = World::new(0, &[0; 3]);
        for at in links.into_iter().cycle().take(6) {
            world.members[at].faults.distance_ms = 90;
            world.run_ms(700);
            heal(&mut world);
            world.run_ms(1_300);
        }
        assert_eq!(world.sick(Cause::SlowNetwork).contains(&0), expected);
    }
}

#[test]
fn only_the_leader_ranks_successors_and_a_slow_one_is_the_worst() {
    let mut world = World::new(0, &[0; 3]);
    world.members[2].faults.sync_ms = 200;
    world.run(10);
    assert_eq!(world.members[0].core.successors(), [id(2), id(1)]);
    assert_eq!(world.members[1].core.successors(), []);
}

#[test]
fn a_steady_distance_moves_the_leader_and_makes_nobody_sick() {
    let mut world = World::new(0, &[0; 3]);
    world.members = (0..3).map(|at| world.start(at, 0)).collect();
    world.members[0].faults.distance_ms = 100;
    assert_eq!((world.run(60), world.sick_ticks), (1, 0));
}

#[test]
fn a_full_leader_stays_until_the_others_have_a_quorum() {
    let mut world = World::new(0, &[0; 3]);
    world.members[2].faults.is_down = true;
    world.run(5);
    world.members[0].faults.is_short = true;
    assert_eq!((world.run(10), world.resignations), (0, 0));
    world.members[0].faults.condition = Condition::FullDisk;
    assert_eq!((world.run(10), world.resignations), (0, 0));
    world.members[2].faults.is_down = false;
    assert_eq!((world.run(2), world.resignations), (1, 0));
}

#[test]
fn a_paused_peer_makes_no_quorum_for_the_successor_of_a_full_leader() {
    let mut world = World::new(0, &[0; 3]);
    for at in [2, 0] {
        world.members[at].faults.is_short = true;
        assert_eq!((world.run(3), world.resignations), (0, 0));
        world.members[at].faults.condition = Condition::FullDisk;
        assert_eq!((world.run(3), world.resignations), (0, 0));
    }
    world.members[2].faults.condition = Condition::ShortOfSpace;
    assert_eq!((world.run(2), world.leader), (1, 1));
}

#[test]
fn a_paused_leader_steps_down_for_a_quorum_that_is_only_short_of_space() {
    let mut world = World::new(0, &[0; 3]);
    for at in [2, 1, 0] {
        world.members[at].faults.is_short = true;
        world.run(2);
    }
    world.members[0].faults.condition = Condition::FullDisk;
    assert_eq!((world.run(1), world.resignations), (0, 1));
}

#[test]
fn a_member_without_its_files_gets_no_leadership_for_its_priority_or_a_shutdown() {
    let mut world = World::new(0, &[0; 3]);
    world.members[1] = world.start(1, 5);
    world.members[1].faults.condition = Condition::MissingFiles;
    assert_eq!(world.run(15), 0);
    assert_eq!(world.members[0].core.successors(), [id(2)]);
    heal(&mut world);
    assert_eq!((world.run(15), world.leader), (1, 1));
}

#[test]
fn a_follower_that_nobody_hears_is_the_only_sick_member() {
    for mut world in worlds(&[0; 3]) {
        world.cuts.extend([(1, 0), (1, 2)]);
        assert_eq!((world.run(15), world.sick(Cause::BrokenLink)), (0, vec![1]));
    }
}

#[test]
fn a_leader_stays_while_the_other_link_of_an_unreached_follower_loses_packets() {
    for mut world in worlds(&[0; 3]) {
        world.cuts.extend([(0, 2), (2, 0)]);
        for _ in 0..15 {
            for (distance_ms, span_ms) in [(220, 700), (0, 1_300)] {
                world.members[2].faults.distance_ms = distance_ms;
                assert_eq!(world.run_ms(span_ms), 0);
            }
        }
        assert_eq!(world.sick(Cause::BrokenLink), [2]);
        // Only the one broken link remains.
        assert_eq!((world.run(20), world.leader), (1, 1));
    }
}

#[test]
fn only_the_member_with_two_broken_links_is_sick() {
    for (sick, transfers) in [(4, 0), (0, 1)] {
        for mut world in worlds(&[0; 5]) {
            world.cuts.extend([(0, 4), (sick, 1)]);
            assert_eq!(world.run(30), transfers);
            assert_eq!(world.sick(Cause::BrokenLink), [sick]);
        }
    }
}

#[test]
fn any_mix_of_faults_settles_on_one_leader() {
    for seed in seeds() {
        let size = 3 + 2 * (seed % 2);
        let mut world = World::new(seed, &[0, 3, 0, 1, 2][..size as usize]);
        for _ in 0..3 {
            heal(&mut world);
            let mut touched = Vec::new();
            for _ in 0..=world.below(3) {
                let [at, other, kind] = [size, size - 1, 4].map(|it| world.below(it) as usize);
                let other = (at + 1 + other) % size as usize;
                match kind {
                    0 => world.members[at].faults.sync_ms = 10 << world.below(7),
                    1 => world.members[at].faults.throttle_ms = 300,
                    2 => world.members[at].faults.is_short = true,
                    _ => world.cuts.extend([(at, other)]),
                }
                touched.extend([at, other]);
            }
            assert!(world.run(20) <= size as usize);
            let mut leaders = vec![world.leader];
            for _ in 0..100 {
                if world.run(1) > 0 {
                    assert!(
                        !leaders.contains(&world.leader),
                        "leadership came back: {leaders:?}"
                    );
                    leaders.push(world.leader);
                }
            }
            if (0..size as usize).any(|it| !touched.contains(&it)) {
                let leader = &world.members[world.leader].core;
                assert!(!leader.has(Cause::FullDisk) && !leader.has(Cause::BrokenLink));
            }
        }
    }
}

#[test]
fn a_fault_that_follows_the_leader_moves_it_ever_more_rarely() {
    let mut world = World::new(0, &[1, 0, 0]);
    let mut run = |seconds| {
        let second = |_| {
            heal(&mut world);
            world.members[world.leader].faults.sync_ms = 100;
            world.run(1)
        };
        (0..seconds).map(second).sum::<usize>()
    };
    assert!((3..=12).contains(&run(800)));
    assert!(
        run(1_000) <= 3,
        "each member hands over at most once per backoff"
    );
}

#[test]
fn failed_transfers_back_off_and_try_another_member() {
    for (refusing, transfers, leader) in [(1..2, 2, 2), (1..3, 6, 0)] {
        let mut world = World::new(0, &[2, 1, 0]);
        world.members[refusing]
            .iter_mut()
            .for_each(|it| it.faults.refuses = true);
        world.members[0].faults.is_short = true;
        let seconds = if leader == 0 { 100 } else { 4 };
        assert_eq!((world.run(seconds), world.leader), (transfers, leader));
    }
}

#[test]
fn every_member_knows_which_peers_are_short_while_they_report() {
    let mut world = World::new(0, &[0; 3]);
    world.members[1].faults.is_short = true;
    world.run(1);
    assert_eq!(
        world.members[2].core.peers_short(),
        [(id(0), false), (id(1), true)].into()
    );
    world.members[1].faults.is_down = true;
    world.run(4);
    assert_eq!(world.members[2].core.peers_short(), [(id(0), false)].into());
}

#[test]
fn a_report_is_repeated_when_a_connected_peer_dials_its_stream() {
    let mut core = World::default().start(0, 0).core;
    let mut reports = |now_ms, undialed: &[_]| {
        let facts = Facts {
            reporting: [id(1)].into(),
            undialed: undialed.iter().copied().collect(),
            ..Facts::default()
        };
        core.tick(now_ms, facts).report.is_some()
    };
    assert!(reports(10, &[id(1)]));
    assert!(!reports(20, &[id(1)]));
    assert!(reports(30, &[]));
    assert!(!reports(40, &[]));
}

#[test]
fn an_idle_member_ticks_once_a_round() {
    let mut world = World::new(0, &[0; 3]);
    world.write_ms = 0;
    world.run(5);
    let before = world.members[0].ticks;
    world.run(20);
    assert_eq!(world.members[0].ticks - before, 20);
}

#[test]
fn a_started_member_waits_for_the_voters_that_the_leader_reaches() {
    type End = (fn(&mut World), u64);
    let ends: [End; 3] = [
        (heal, 2),
        (|it| it.members[2].faults.is_down = true, 4),
        (|_| {}, 31),
    ];
    for (cut, (end, seconds)) in [(1, 2), (2, 1)]
        .into_iter()
        .flat_map(|it| ends.map(|end| (it, end)))
    {
        let mut world = World::new(0, &[0; 3]);
        world.cuts.insert(cut);
        world.run(4);
        world.members[1] = world.start(1, 0);
        world.run(30);
        assert_eq!(world.members[1].core.awaited(), [id(2)]);
        assert_eq!(world.members[2].core.awaited(), [], "it was ready before");
        end(&mut world);
        world.run(seconds);
        assert_eq!(world.members[1].core.awaited(), []);
    }
}
