//! Clocks that step or are wrong, and members that apply entries late. A restore to a time is exact, or is refused.

use crate::cluster::{Cluster, INTERVAL_MS, Node, RETENTION_MS, config, restore};
use crate::scenarios::{started, timelines};
use crate::store::{EPOCH_MS, Store};
use rusd_backup_archive::{Archive, ChangeTime, Identities, KeyChange, KeyRange, Kind, Target};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

const DAY_MS: i64 = 86_400_000;

/// Restores to times in a range of the run. Each must have the writes until a second before it, and none after it.
/// Returns the times that were refused.
fn refusals(cluster: &Cluster<'_>, range: Range<u64>, step_ms: usize) -> Vec<u64> {
    let is_refused = |ms: &u64| {
        let time_ms = EPOCH_MS + ms;
        match restore(
            cluster.store,
            Identities::default(),
            Target::Time(time_ms),
            None,
        ) {
            Ok(restored) => {
                let revision_at = |time_ms| {
                    let known = cluster.log.iter().rfind(|it| it.time_ms <= time_ms);
                    known.map_or(1, |it| it.revision)
                };
                let revisions = revision_at(time_ms - 1_100)..=revision_at(time_ms + 1);
                let revision = cluster.check(&restored).revision;
                assert!(
                    revisions.contains(&revision),
                    "at {ms}: {revision}, not {revisions:?}"
                );
                false
            }
            Err(error) => {
                assert_eq!(error.kind, Kind::Target, "at {ms}: {error}");
                true
            }
        }
    };
    range.step_by(step_ms).filter(is_refused).collect()
}

fn keeping_all(store: &Store, size: u64) -> Cluster<'_> {
    let mut config = config();
    config.policy.retention_ms = None;
    let mut cluster = Cluster::new(store, size, config);
    cluster.run(2_000, 1);
    cluster
}

/// Sets the clock of a single member, and that of a store on its own disk.
fn set_machine(cluster: &mut Cluster<'_>, skew_ms: i64) {
    cluster.nodes[0].skew_ms = skew_ms;
    cluster.store.skew_ms.set(skew_ms);
}

#[test]
fn a_step_of_the_uploader_alone_spoils_no_time() {
    for (size, skew_ms) in [(1, DAY_MS), (1, -DAY_MS), (3, 5_000)] {
        let store = Store::new(0);
        let mut cluster = keeping_all(&store, size);
        cluster.nodes[0].skew_ms = skew_ms;
        cluster.run(9_000, 1);
        assert!(cluster.nodes[0].core.health().is_clock_wrong);
        cluster.nodes[0].skew_ms = 0;
        cluster.run(2_000, 1);
        let refused = refusals(&cluster, 500..13_000, 450);
        assert!(
            refused.iter().all(|ms| (2_000..2_300).contains(ms)),
            "{refused:?}"
        );
        let health = cluster.nodes[0].core.health();
        assert!(!health.is_clock_wrong && health.age_ms <= INTERVAL_MS);
    }
}

#[test]
fn a_brief_step_of_the_whole_machine_spoils_only_its_own_period() {
    for skew_ms in [DAY_MS, -DAY_MS] {
        let store = Store::new(0);
        let mut cluster = keeping_all(&store, 1);
        set_machine(&mut cluster, skew_ms);
        cluster.run(3_000, 1);
        set_machine(&mut cluster, 0);
        cluster.run(9_000, 1);
        let refused = refusals(&cluster, 500..14_000, 450);
        assert!(
            refused.contains(&4_100) && refused.iter().all(|ms| (2_000..5_200).contains(ms)),
            "{refused:?}"
        );
        assert_eq!(timelines(&store), [1]);
    }
}

#[test]
fn after_a_lasting_step_of_the_whole_machine_is_undone_a_new_timeline_has_true_times() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    let start = store.catalog().windows()[0].start;
    set_machine(&mut cluster, DAY_MS);
    cluster.run(8_000, 1);
    assert_eq!(
        store.catalog().windows()[0].start,
        start,
        "the step has expired a point"
    );
    set_machine(&mut cluster, 0);
    cluster.run(10_000, 1);
    assert_eq!(timelines(&store), [1, 2]);
    let refused = refusals(&cluster, 500..20_000, 650);
    assert!(
        refused.iter().all(|ms| (2_000..17_000).contains(ms)),
        "{refused:?}"
    );
    cluster.nodes[0].is_cut_off = true;
    cluster.run(3_000, 0);
    assert!(cluster.nodes[0].core.health().age_ms >= 3_000);
    cluster.nodes[0].is_cut_off = false;
    cluster.run(3 * RETENTION_MS, 1);
    cluster.check_newest();
}

#[test]
fn a_member_that_starts_with_a_wrong_clock_is_outvoted_or_dates_nothing() {
    for size in [1, 3] {
        let store = Store::new(0);
        let mut cluster = keeping_all(&store, size);
        cluster.nodes[0].skew_ms = DAY_MS;
        cluster.restart(0);
        cluster.run(4_000, 1);
        cluster.nodes[0].skew_ms = 0;
        cluster.run(2_000, 1);
        let refused = refusals(&cluster, 500..8_000, 450);
        assert_eq!(refused.contains(&4_100), size == 1, "{refused:?}");
        assert!(
            refused.iter().all(|ms| (2_000..6_200).contains(ms)),
            "{refused:?}"
        );
    }
}

#[test]
fn the_times_of_a_member_that_catches_up_after_a_partition_are_refused() {
    let store = Store::new(0);
    let mut cluster = keeping_all(&store, 3);
    store.failing_percent.set(100);
    (cluster.nodes[2].is_cut_off, cluster.nodes[2].leader) = (true, None);
    cluster.run(5_000, 2);
    (
        cluster.nodes[2].is_cut_off,
        cluster.nodes[2].leader,
        cluster.nodes[2].pace,
    ) = (false, Some(1), 7);
    cluster.run(4_000, 1);
    // The others never reach the store again.
    cluster.nodes.drain(..2);
    store.failing_percent.set(0);
    cluster.elect(3);
    cluster.run(2_000, 1);
    cluster.check_newest();
    let refused = refusals(&cluster, 500..13_000, 450);
    assert!(
        refused.contains(&4_100) && refused.iter().all(|ms| (2_000..11_200).contains(ms)),
        "{refused:?}"
    );
}

/// Only the third member has a backup, as beside etcd. It keeps its leader while `fault` delays it for six seconds.
fn refusals_around(fault: impl Fn(&mut Node)) -> Vec<u64> {
    let store = Store::new(0);
    let mut cluster = keeping_all(&store, 3);
    cluster.etcd_members = cluster.nodes.drain(..2).count() as u64;
    cluster.run(6_000, 1);
    fault(&mut cluster.nodes[0]);
    cluster.run(6_000, 4);
    let node = &mut cluster.nodes[0];
    (node.pace, node.is_cut_off, node.hangs_since_ms) = (u64::MAX, false, None);
    cluster.run(6_000, 1);
    cluster.check_newest();
    refusals(&cluster, 7_100..20_000, 2_000)
}

#[test]
fn the_times_of_a_follower_that_applies_late_are_refused() {
    assert_eq!(refusals_around(|_| {}), [0; 0]);
    assert_eq!(
        refusals_around(|node| node.pace = 0),
        [9_100, 11_100, 13_100]
    );
    assert_eq!(refusals_around(|node| node.pace = 1), [11_100, 13_100]);
}

#[test]
fn the_times_of_a_follower_whose_raft_thread_hangs_are_refused() {
    let hang = |node: &mut Node| (node.is_cut_off, node.hangs_since_ms) = (true, Some(8_000));
    assert_eq!(refusals_around(hang), [9_100, 11_100, 13_100]);
}

#[test]
fn an_election_makes_no_time_unknown() {
    let store = Store::new(0);
    let mut cluster = keeping_all(&store, 3);
    for leader in [2, 3, 1] {
        cluster.nodes.iter_mut().for_each(|node| node.leader = None);
        cluster.run(2_000, 0);
        cluster.elect(leader);
        cluster.run(2_000, 1);
    }
    assert_eq!(refusals(&cluster, 500..14_000, 450), [0; 0]);
}

/// Whether the archive has all writes that are over a second old.
fn has_uploaded_backlog(cluster: &Cluster<'_>) -> bool {
    let end = cluster.store.peek().windows().last().unwrap().end;
    let due_ms = EPOCH_MS + cluster.store.now_ms.get() - 1_000;
    (cluster.log.iter()).all(|it| it.revision <= end.revision || it.time_ms > due_ms)
}

/// One clock of four is wrong at a time, or the store fails, while leaders change and members restart.
#[test]
fn under_seeded_clock_faults_no_restore_to_a_time_is_wrong() {
    let count = rusd_kit::test_size(6, 200);
    for seed in (0..count).chain([108, 174].into_iter().filter(|it| *it >= count)) {
        println!("seed {seed}");
        let store = Store::new(seed);
        let mut cluster = keeping_all(&store, 3);
        // A restart loses the times of the writes that the member could not upload.
        let (mut uploaded_ms, mut forgotten) = (0, Vec::new());
        let mut read_skew_ms = 0;
        for _ in 0..20 {
            if store.failing_percent.get() < 100 && has_uploaded_backlog(&cluster) {
                (uploaded_ms, read_skew_ms) = (store.now_ms.get(), store.skew_ms.get());
            }
            let at = store.below(4) as usize;
            match store.below(6) {
                0 => cluster.elect(1 + store.below(3)),
                1 => {
                    cluster.restart(at % 3);
                    forgotten.push(uploaded_ms..store.now_ms.get());
                }
                2 => store.failing_percent.set([0, 30, 100][at % 3]),
                _ => {
                    let skew_ms = [0, DAY_MS, -DAY_MS, 20_000, -20_000][store.below(5) as usize];
                    for (other, node) in cluster.nodes.iter_mut().enumerate() {
                        node.skew_ms = skew_ms * i64::from(other == at);
                    }
                    store.skew_ms.set(skew_ms * i64::from(at == 3));
                    // In an outage, the store's last reading still votes. A tie puts the backlog's times in doubt.
                    if at < 3 && skew_ms != 0 && skew_ms == read_skew_ms {
                        forgotten.push(uploaded_ms..store.now_ms.get());
                    }
                }
            }
            cluster.run(1_000, store.below(3));
        }
        store.failing_percent.set(0);
        cluster.run(4_000, 1);
        cluster.check_newest();
        let mut refused = refusals(&cluster, 500..25_000, 1_250);
        refused.retain(|ms| !forgotten.iter().any(|period| period.contains(ms)));
        // A step of a clock leaves 60 intervals in doubt, which have five of these times.
        assert!(refused.len() <= 5, "{refused:?}");
    }
}

#[test]
fn a_machine_that_boots_behind_restores_no_later_write_to_an_earlier_time() {
    for (wrong_ms, expected) in [(3_000, &[1][..]), (10_000, &[1, 2])] {
        let store = Store::new(0);
        let mut cluster = keeping_all(&store, 1);
        set_machine(&mut cluster, -30 * DAY_MS);
        cluster.restart(0);
        cluster.run(wrong_ms, 1);
        set_machine(&mut cluster, 0);
        cluster.run(10_000, 0);
        cluster.run(10_000, 1);
        assert_eq!(timelines(&store), expected);
        let refused = refusals(&cluster, 500..1_900, 450);
        assert_eq!(refused.is_empty(), expected == [1], "{refused:?}");
        let late = wrong_ms + 14_000..wrong_ms + 21_000;
        assert_eq!(refusals(&cluster, late, 950), [0; 0]);
    }
}

#[test]
fn a_machine_that_boots_ahead_expires_no_point_early() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    let start = store.catalog().windows()[0].start;
    cluster.run(RETENTION_MS / 3, 1);
    set_machine(&mut cluster, 30 * DAY_MS);
    cluster.restart(0);
    cluster.run(RETENTION_MS / 2, 1);
    assert_eq!(store.catalog().windows()[0].start, start);
    cluster.run(2 * RETENTION_MS, 1);
    assert_ne!(store.catalog().windows()[0].start, start);
}

/// The changes of all keys, and the bytes that were read for them.
fn history(store: &Store, since_ms: u64) -> (Vec<KeyChange>, u64) {
    let (scratch, mut changes, read) = (std::env::temp_dir(), Vec::new(), AtomicU64::new(0));
    let mut archive = Archive::open(store, Identities::default(), &scratch).unwrap();
    let progress = |bytes| {
        read.fetch_add(bytes, Ordering::Relaxed);
    };
    let all = KeyRange::prefix("k");
    archive
        .history(&all, (None, since_ms), &progress, &mut |it| {
            changes.push(it)
        })
        .unwrap();
    (changes, read.into_inner())
}

#[test]
fn history_shows_no_time_of_a_wrong_clock() {
    for skew_ms in [DAY_MS, -DAY_MS] {
        let store = Store::new(0);
        let mut cluster = keeping_all(&store, 1);
        set_machine(&mut cluster, skew_ms);
        cluster.run(3_000, 1);
        set_machine(&mut cluster, 0);
        cluster.run(9_000, 1);
        let (changes, mut undated) = (history(&store, 0).0, 0);
        for change in &changes {
            let made = cluster
                .log
                .iter()
                .find(|it| it.revision == change.kv.mod_revision);
            let made_ms = made.unwrap().time_ms;
            match change.time {
                ChangeTime::At(ms) => assert!(ms.abs_diff(made_ms) <= 1_100, "{change:?}"),
                ChangeTime::Before(ms) => assert!(made_ms <= ms + 1, "{change:?}"),
                ChangeTime::Unknown => undated += usize::from(made_ms > EPOCH_MS + 2_000),
            }
        }
        assert!((1..changes.len() / 2).contains(&undated), "{undated}");
        // A change without a time may be recent.
        let recent = history(&store, EPOCH_MS + 4_000).0;
        assert_eq!(
            recent
                .iter()
                .filter(|it| it.time == ChangeTime::Unknown)
                .count(),
            undated
        );
    }
}

#[test]
fn history_since_a_time_starts_at_the_nearest_earlier_base() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.run(RETENTION_MS, 1);
    let bases = store.catalog().timeline(1).bases.clone();
    assert!(bases.len() > 2);
    let (all, all_bytes) = history(&store, 0);
    let base_ms = bases[bases.len() - 2].point.time_ms;
    for since_ms in [base_ms - 1, base_ms, base_ms + 1, base_ms + 500, u64::MAX] {
        let is_recent = |it: &&KeyChange| matches!(it.time, ChangeTime::At(ms) if ms >= since_ms);
        let (changes, bytes) = history(&store, since_ms);
        assert_eq!(
            changes,
            Vec::from_iter(all.iter().filter(is_recent).cloned())
        );
        assert_eq!(changes.is_empty(), since_ms == u64::MAX);
        assert!(
            since_ms <= base_ms || bytes < all_bytes,
            "{bytes} of {all_bytes}"
        );
    }
}

#[test]
fn history_since_a_time_has_the_undated_changes_at_the_end_of_the_archive() {
    let store = Store::new(0);
    let mut cluster = keeping_all(&store, 1);
    set_machine(&mut cluster, -DAY_MS);
    cluster.run(3_000, 1);
    let since_ms = EPOCH_MS + 4_000;
    assert!(store.catalog().windows().last().unwrap().end.time_ms < since_ms);
    let listed = history(&store, since_ms).0;
    let is_listed = |revision| listed.iter().any(|it| it.kv.mod_revision == revision);
    let made = cluster.log.iter().find(|it| it.time_ms >= since_ms);
    assert!(is_listed(made.unwrap().revision), "{listed:?}");
    assert!(
        listed.iter().all(|it| it.time == ChangeTime::Unknown),
        "{listed:?}"
    );
}
