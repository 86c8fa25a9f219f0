//! Seeded runs. The store fails, stalls and answers late, while leaders change and members restart or are cut off.

use crate::cluster::{Cluster, ETCD, INTERVAL_MS, Node, RETENTION_MS, config, restore};
use crate::store::{EPOCH_MS, Store};
use rusd_backup::{Effect, Task};
use rusd_backup_archive::{Archive, Identities, Target, Window};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The most by which a member's clock is ahead.
const SKEW_MS_MAX: u64 = 1_000;
const FAULTY_SECONDS: u64 = 40;

pub fn disturb(cluster: &mut Cluster<'_>, loses_entries: bool) {
    let store = cluster.store;
    let size = cluster.nodes.len() as u64;
    let at = store.below(size) as usize;
    match store.below(12) {
        0..3 | 4 if size == 1 => {}
        0..3 => cluster.elect([1, 2, 3, ETCD][store.below(4) as usize]),
        3 => cluster.restart(at),
        4 if cluster.nodes.iter().all(|node| !node.is_cut_off) => {
            // It may go on believing that it leads.
            cluster.nodes[at].is_cut_off = true;
            cluster.elect((at as u64 + 1) % 3 + 1);
        }
        4..7 => heal(cluster),
        7..10 => store
            .failing_percent
            .set([0, 10, 30, 100][store.below(4) as usize]),
        10 => cluster.stalling_percent = [0, 3, 20][store.below(3) as usize],
        // It has installed a snapshot.
        _ if loses_entries => cluster.nodes[at].begins_after = cluster.nodes[at].applied(),
        _ => {}
    }
}

pub fn heal(cluster: &mut Cluster<'_>) {
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| node.is_cut_off = false);
    cluster.elect(1 + cluster.store.below(cluster.nodes.len() as u64));
}

/// No entry is missing inside a timeline, and no point has been lost within the retention period.
fn check_windows(cluster: &Cluster<'_>, seen: &mut Vec<Window>) {
    let store = cluster.store;
    let (catalog, now_ms) = (store.catalog(), EPOCH_MS + store.now_ms.get());
    let cutoff_ms = now_ms + SKEW_MS_MAX - RETENTION_MS;
    for window in catalog.windows() {
        // The deletion of an expired timeline may be under way.
        let is_whole = catalog.timeline(window.timeline).check_end(&window);
        assert!(
            is_whole.is_ok() || window.end.time_ms < cutoff_ms,
            "a hole: {is_whole:?}"
        );
    }
    for window in &mut *seen {
        // A member that has restarted stamps old entries with the present time.
        let next = cluster
            .log
            .partition_point(|it| it.revision <= window.end.revision);
        let superseded_ms = cluster.log.get(next).map_or(u64::MAX, |it| it.time_ms - 1);
        window.end.time_ms = window.end.time_ms.min(superseded_ms);
    }
    seen.retain(|window| window.end.time_ms > cutoff_ms);
    for window in &*seen {
        // An older base snapshot may arrive late, from a member whose clock is ahead. The window starts at its time.
        let first = catalog.timeline(window.timeline).bases.first();
        let older = first.filter(|base| base.point.index < window.start.index);
        let start_ms = window.start.time_ms;
        let start_ms = older.map_or(start_ms, |base| {
            base.point.time_ms.clamp(start_ms, start_ms + SKEW_MS_MAX)
        });
        let oldest = Target::Time(start_ms.max(cutoff_ms));
        let found = catalog.select(oldest, Some(window.timeline));
        assert!(found.is_ok(), "a point was deleted early: {found:?}");
        let found = catalog.select(Target::Revision(window.end.revision), Some(window.timeline));
        assert!(found.is_ok(), "a point was deleted early: {found:?}");
    }
    seen.extend(catalog.windows());
}

fn check_restores(cluster: &Cluster<'_>) {
    let store = cluster.store;
    for Window {
        timeline,
        start,
        end,
    } in store.catalog().windows()
    {
        let restore = |target| restore(store, Identities::default(), target, Some(timeline));
        let revision = start.revision
            + store
                .below(end.revision.abs_diff(start.revision) + 1)
                .cast_signed();
        assert_eq!(
            cluster
                .check(&restore(Target::Revision(revision)).unwrap())
                .revision,
            revision
        );
        let time_ms = start.time_ms + store.below(end.time_ms - start.time_ms + 1);
        let last = match restore(Target::Time(time_ms)) {
            // A member that has restarted cannot date its backlog.
            Err(error) if error.text.contains("lacks their times") => continue,
            restored => cluster.check(&restored.unwrap()),
        };
        // The end of a full segment is stamped 1 ms early.
        let then = cluster.log.iter().rfind(|it| it.time_ms <= time_ms + 1);
        // A replay passes undated entries that change no data, such as a new leader's.
        let is_same =
            then.is_some_and(|it| (it.revision, &it.leases) == (last.revision, &last.leases));
        assert!(
            last.time_ms <= time_ms + 1 || is_same,
            "a restore has a later write than was asked for"
        );
    }
}

/// Returns the number of the last timeline.
fn run(seed: u64, prepare: impl FnOnce(&mut Cluster<'_>)) -> u32 {
    let store = Store::new(seed);
    let mut cluster = Cluster::new(&store, 3, config());
    let loses_entries = seed % 2 == 1;
    cluster.held_max = if loses_entries { 100 } else { u64::MAX };
    prepare(&mut cluster);
    for at in 0..3 {
        cluster.nodes[at].skew_ms = store.below(SKEW_MS_MAX).cast_signed();
        cluster.restart(at);
    }
    let mut seen = Vec::new();
    for half_second in 0..2 * FAULTY_SECONDS {
        disturb(&mut cluster, loses_entries);
        cluster.run(5 * INTERVAL_MS, [0, 1, 1, 10][store.below(4) as usize]);
        check_windows(&cluster, &mut seen);
        if half_second % 16 == 15 {
            check_restores(&cluster);
        }
    }
    store.failing_percent.set(0);
    cluster.stalling_percent = 0;
    heal(&mut cluster);
    for _ in 0..3 * RETENTION_MS / 1_000 {
        cluster.write();
        cluster.run(1_000, 0);
        check_windows(&cluster, &mut seen);
    }
    cluster.check_newest();
    assert_eq!(cluster.uploaders().len(), 1);
    assert!(
        cluster
            .nodes
            .iter()
            .all(|node| node.core.status().failure.is_none())
    );
    let (catalog, scratch) = (store.catalog(), std::env::temp_dir());
    let oldest_ms = catalog.windows()[0].start.time_ms - EPOCH_MS;
    assert!(
        oldest_ms + 3 * RETENTION_MS > store.now_ms.get(),
        "nothing expires"
    );
    let intents = store.names("/intent/").len();
    assert!(
        store.objects.borrow().len() - intents < 50,
        "nothing is merged"
    );
    let mut archive = Archive::open_outline(&store, Identities::default(), &scratch).unwrap();
    assert!(
        archive
            .verify(None, &|_| {})
            .unwrap()
            .iter()
            .all(|it| it.hashes > 0)
    );
    let last = *catalog.timelines.last_key_value().unwrap().0;
    assert!(
        loses_entries || last == 1,
        "a gap, although a member had the entries"
    );
    last
}

#[test]
fn every_restorable_point_equals_the_model() {
    let seeds = match std::env::var("RUSD_TEST_SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..seed + 1).unwrap(),
        Err(_) => 0..rusd_kit::test_size(10, 300),
    };
    let timelines = seeds.clone().map(|seed| {
        println!("RUSD_TEST_SEED={seed}");
        run(seed, |_| {})
    });
    assert!(
        timelines.max() > Some(1) || seeds.count() == 1,
        "no seed has lost entries"
    );
}

#[test]
fn every_restorable_point_equals_the_model_if_the_archive_is_listed_in_parts() {
    for seed in 0..2 {
        run(seed, |cluster| cluster.store.page_objects.set(40));
    }
}

/// One of the first seeds without lost entries must fail with this message.
fn assert_found(message: &str, plant: fn(&mut Cluster<'_>)) {
    let is_found = |seed| {
        let failure = catch_unwind(AssertUnwindSafe(|| run(seed, plant))).err();
        let text = failure.and_then(|it| {
            let literal = it.downcast_ref::<&str>().map(|text| (*text).to_owned());
            literal.or_else(|| it.downcast_ref::<String>().cloned())
        });
        text.is_some_and(|text| text.contains(message))
    };
    assert!((0..20).step_by(2).any(is_found), "the bug was not found");
}

#[test]
fn a_gap_is_found_if_followers_do_not_retain_their_log() {
    assert_found("a gap", |cluster| {
        cluster.tamper = |node: &Node, effect| {
            if matches!(effect, Effect::Hold(_)) && node.leader != Some(node.id) {
                *effect = Effect::Hold(u64::MAX);
            }
        };
    });
}

#[test]
fn a_hole_is_found_if_a_new_leader_skips_its_backlog() {
    assert_found("a hole", |cluster| {
        cluster.tamper = |node: &Node, effect| {
            if let Effect::Run(job) = effect
                && let Task::Upload { from, marks, .. } = &mut job.task
                && let [.., skipped, _] = marks[..]
                && node.id != 1
            {
                from.point.index = from.point.index.max(skipped.index);
            }
        };
    });
}

#[test]
fn deleting_parts_before_their_pack_exists_is_found() {
    assert_found("a hole", |cluster| {
        cluster.tamper = |_, effect| {
            if let Effect::Run(job) = effect
                && let Task::Maintain { plan, .. } = &mut job.task
            {
                plan.logs
                    .extend(plan.merges.iter().flatten().map(|part| part.name()));
            }
        };
    });
}

#[test]
fn expiring_too_early_is_found() {
    assert_found("deleted early", |cluster| {
        cluster.config.policy.retention_ms = Some(RETENTION_MS / 3);
    });
}
