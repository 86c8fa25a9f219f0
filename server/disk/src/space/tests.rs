//! Single measurements.

use super::*;

const MB: u64 = 1 << 20;

/// A disk of 800 MB, whose reserve is 100 MB.
fn usage(free: u64, engine: u64, checkpoint: u64, log: u64) -> Usage {
    Usage {
        storage: Volume {
            free_bytes: free * MB,
            total_bytes: 800 * MB,
        },
        log: None,
        engine_bytes: engine * MB,
        unused_bytes: Some(0),
        reuses_space: true,
        logical_bytes: engine * MB,
        unwritten_bytes: 0,
        unpersisted_bytes: 0,
        checkpoint_bytes: checkpoint * MB,
        copies_bytes: 0,
        log_bytes: log * MB,
    }
}

/// Short, full, and whether writes are admitted, once the measurement has been confirmed.
fn settle(space: &mut Space, usage: Usage) -> (bool, bool, bool) {
    space.measured(0, &usage, false);
    let verdict = space.measured(0, &usage, false);
    (verdict.is_short, verdict.is_full, verdict.budget_bytes > 0)
}

#[test]
fn the_wanted_space_ends_a_shortage() {
    for reuses_space in [true, false] {
        let mut usage = usage(10, 100, 0, 30);
        usage.reuses_space = reuses_space;
        let space = &mut Space::new(10 * MB);
        let (wanted, _) = usage.wanted_bytes(true);
        for free_bytes in [10 * MB, wanted - 1, wanted] {
            usage.storage.free_bytes = free_bytes;
            assert_eq!(
                space.measured(0, &usage, false).is_short,
                free_bytes < wanted
            );
        }
    }
}

#[test]
fn p11_the_spare_segment_gives_way_first_and_does_not_flap() {
    let space = &mut Space::new(10 * MB);
    let mut judge = |free| {
        let verdict = space.measured(0, &usage(free, 100, 0, 30), false);
        assert!(!verdict.is_short);
        verdict.has_room_for_spare
    };
    assert_eq!(
        [329, 330, 310, 309, 329].map(&mut judge),
        [false, true, true, false, false]
    );
}

#[test]
fn a_snapshot_needs_spare_space_and_spare_memory() {
    let room = |(free, memory)| usage(free, 100, 0, 30).snapshot_room_bytes(memory * MB) / MB;
    assert_eq!(
        [(500, 1_000), (500, 40), (299, 1_000), (500, 0)].map(room),
        [100, 10, 0, 0]
    );
}

#[test]
fn p11_the_retained_log_can_be_copied() {
    let retained = |free| {
        let verdict = Space::new(10 * MB).measured(0, &usage(free, 600, 0, 100), false);
        verdict.retained_bytes_max
    };
    assert_eq!([100, 12, 0].map(retained), [100 * MB / 8, 3 * MB / 2, 0]);
}

#[test]
fn p11_housekeeping_gives_way_and_never_raises_the_alarm() {
    let space = &mut Space::new(10 * MB);
    assert_eq!(
        settle(space, usage(300, 200, 200, 100)),
        (false, false, true)
    );
    assert_eq!(
        settle(space, usage(190, 255, 255, 100)),
        (true, false, true)
    );
    // Writes wait until it has given way.
    assert_eq!(settle(space, usage(5, 300, 300, 195)), (true, false, false));
    assert_eq!(settle(space, usage(90, 300, 0, 410)), (true, false, false));
    assert!(
        space
            .measured(GIVE_WAY_MS, &usage(90, 300, 0, 410), false)
            .is_full
    );
    assert_eq!(settle(space, usage(250, 520, 0, 30)), (true, false, true));
    assert_eq!(settle(space, usage(470, 300, 0, 30)), (false, false, true));
}

#[test]
fn data_that_does_not_fit_is_refused_until_it_is_compacted() {
    for unused_bytes in [Some(0), None] {
        let space = &mut Space::new(10 * MB);
        let full = Usage {
            unused_bytes,
            ..usage(95, 675, 0, 30)
        };
        assert!(!space.measured(0, &full, false).is_full);
        assert_eq!(settle(space, full), (true, true, false));
        // The engine's file does not shrink.
        let logical_bytes = 500 * MB;
        let compacted = Usage {
            logical_bytes,
            ..full
        };
        assert_eq!(settle(space, compacted), (true, false, true));
        assert!(space.measured(0, &compacted, false).has_room);
        // Unused pages do not help the log.
        let storage = usage(2, 0, 0, 0).storage;
        let no_log = Usage {
            storage,
            ..compacted
        };
        assert_eq!(settle(space, no_log), (true, true, false));
    }
}

#[test]
fn what_the_engine_has_yet_to_write_is_not_free() {
    for (written, expected) in [(650, (true, true, false)), (6500, (true, false, false))] {
        let behind = Usage {
            logical_bytes: (written + 30) * MB,
            unwritten_bytes: 30 * MB,
            ..usage(120, 650, 0, 30)
        };
        assert_eq!(settle(&mut Space::new(10 * MB), behind), expected);
    }
}

#[test]
fn unwritten_data_counts_once_against_the_space_that_a_compaction_has_freed() {
    let space = &mut Space::new(10 * MB);
    assert_eq!(settle(space, usage(95, 620, 0, 30)), (true, true, false));
    let refilled = Usage {
        logical_bytes: 41 * MB,
        unwritten_bytes: 40 * MB,
        ..usage(95, 620, 0, 35)
    };
    assert_eq!(settle(space, refilled), (true, false, true));
}

#[test]
fn writes_wait_while_the_unpersisted_ones_fit_only_into_pages_that_may_be_taken() {
    for (unpersisted, is_admitted) in [(5, true), (20, false)] {
        let compacted = Usage {
            unused_bytes: Some(400 * MB),
            unpersisted_bytes: unpersisted * MB,
            ..usage(40, 730, 0, 30)
        };
        let settled = settle(&mut Space::new(10 * MB), compacted);
        assert_eq!(settled, (true, false, is_admitted));
    }
}

#[test]
fn a_follower_takes_less_at_a_time_as_its_disk_fills() {
    let window = |free| usage(free, 600, 0, 30).unpersisted_bytes_max();
    assert_eq!([112, 0].map(window), [199 * MB / 8, UNPERSISTED_BYTES_MIN]);
}

#[test]
fn the_engine_is_asked_to_persist_before_any_write_waits_for_it() {
    for unpersisted_bytes in (0..400).map(|it| it * MB) {
        let usage = Usage {
            unpersisted_bytes,
            ..usage(500, 200, 0, 100)
        };
        let verdict = Space::new(10 * MB).measured(0, &usage, false);
        let waits = verdict.budget_bytes == 0 || unpersisted_bytes > verdict.unpersisted_bytes_max;
        assert!(!verdict.is_short && (verdict.wants_persist || !waits));
        assert_eq!(verdict.wants_persist, unpersisted_bytes > 60 * MB);
    }
}

#[test]
fn an_engine_that_reuses_no_space_keeps_room_for_its_rewrite() {
    let sled = |free, engine| Usage {
        reuses_space: false,
        ..usage(free, engine, 0, 30)
    };
    let space = &mut Space::new(10 * MB);
    assert_eq!(settle(space, sled(470, 300)), (true, false, true));
    assert_eq!(settle(space, sled(400, 340)), (true, true, false));
}

#[test]
fn an_engine_that_is_removed_and_still_open_raises_no_alarm() {
    let space = &mut Space::new(10 * MB);
    let rewritten = Usage {
        copies_bytes: 600 * MB,
        ..usage(35, 100, 0, 30)
    };
    assert_eq!(settle(space, rewritten), (true, false, true));
    assert_eq!(settle(space, usage(35, 100, 0, 30)), (true, false, false));
    // If the space does not come back, something else has taken it.
    space.measured(RELEASE_MS, &usage(35, 100, 0, 30), false);
    assert!(
        space
            .measured(RELEASE_MS, &usage(35, 100, 0, 30), false)
            .is_full
    );
}

#[test]
fn the_disk_of_the_log_counts_by_itself() {
    let space = &mut Space::new(10 * MB);
    let with_log = |free, log| Usage {
        log: Some(usage(free, 0, 0, 0).storage),
        ..usage(600, 100, 100, log)
    };
    assert_eq!(settle(space, with_log(150, 650)), (true, false, true));
    assert_eq!(settle(space, with_log(25, 30)), (true, true, false));
}

#[test]
fn a_directory_with_a_project_quota_counts_by_itself() {
    let volume = |free: u64, total: u64| Volume {
        free_bytes: free * MB,
        total_bytes: total * MB,
    };
    for (log, is_same_device, is_apart) in [
        (volume(501, 800), true, false),
        (volume(500, 800), false, true),
        (volume(500, 600), true, true),
        (volume(20, 800), true, true),
    ] {
        let found = log_volume(volume(500, 800), log, is_same_device);
        assert_eq!(found, is_apart.then_some(log));
    }
}

#[test]
fn little_data_needs_little_reserve_on_a_shared_disk() {
    let shared = |free: u64, engine| Usage {
        storage: Volume {
            free_bytes: free * MB,
            total_bytes: 100_000 * MB,
        },
        ..usage(0, engine, 0, 2)
    };
    for (free, engine, fits) in [
        (240, 0, true),
        (70, 10, true),
        (60, 0, false),
        (240, 2_000, false),
    ] {
        let settled = settle(&mut Space::new(32 * MB), shared(free, engine));
        assert_eq!(settled, (true, !fits, fits));
    }
}

#[test]
fn a_member_of_a_cluster_writes_with_50_mb_free_and_resumes_after_a_compaction() {
    let space = &mut Space::new(32 * MB);
    for (free, engine, logical, fits) in [(50, 1, 1, true), (38, 17, 17, false), (38, 17, 1, true)]
    {
        let mut usage = usage(free, engine, 0, 2);
        (usage.storage.total_bytes, usage.logical_bytes) = (100_000 * MB, logical * MB);
        space.measured(0, &usage, true);
        let verdict = space.measured(0, &usage, true);
        assert_eq!(
            [!verdict.is_full, verdict.has_room, verdict.budget_bytes > 0],
            [fits; 3]
        );
    }
}

#[test]
fn a_sole_member_that_waits_for_space_asks_for_no_alarm() {
    use rusd_messages::space::Refusal;
    let (mut space, mut grown) = (Space::new(10 * MB), 100);
    let mut plan = |free, is_blocked| {
        let peers = Peers {
            is_voter: true,
            ..Peers::default()
        };
        let spending = Spending {
            is_blocked,
            ..Spending::default()
        };
        grown += 1;
        let [_, plan] =
            [grown - 1, grown].map(|it| space.plan(0, &usage(free, it, 0, 0), spending, peers));
        (plan.refusal, plan.raises_alarm)
    };
    assert_eq!(plan(0, true), (Some(Refusal::NoQuorum), false));
    assert_eq!(plan(600, false), (None, false));
    assert_eq!(plan(0, false), (Some(Refusal::Alarm), true));
}

#[test]
fn a_write_that_finds_no_space_waits_unless_others_can_continue_only_after_an_exit() {
    let waits = |(voters, all_report, is_starting)| {
        let peers = Peers {
            is_voter: true,
            voters,
            all_report,
            is_starting,
            ..Peers::default()
        };
        let spending = Spending {
            is_blocked: true,
            ..Spending::default()
        };
        let plan = Space::new(10 * MB).plan(0, &usage(0, 100, 0, 30), spending, peers);
        plan.waits_for_space
    };
    let (sole, starting_sole) = ((0, false, false), (0, false, true));
    let (beside_rusd, beside_etcd) = ((2, true, false), (2, false, false));
    assert_eq!(
        [sole, starting_sole, beside_rusd, beside_etcd].map(waits),
        [true, false, true, false]
    );
}
