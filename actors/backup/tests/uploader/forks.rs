//! Two clusters on one archive: copies, stale volumes, forced members and restores.

use crate::cluster::{Cluster, INTERVAL_MS, RETENTION_MS, config, put, restore};
use crate::scenarios::{failure, started, timelines};
use crate::simulation::{disturb, heal};
use crate::store::{EPOCH_MS, Store};
use crate::trust::{new_key, order};
use rusd_backup::Lineage;
use rusd_backup_archive::{
    Archive, Claim, Identities, Intent, Kind, Lines, Objects, Removal, Target, Tie,
};
use rusd_messages::backup::{Order, Standing};
use std::collections::BTreeSet;

pub const TAKE_OVER: Order = Order {
    ticket: 0,
    takes_over: true,
    ends_encryption: false,
    proves: false,
};

/// Runs two clusters, each with so many writes in an interval.
fn run_both(one: &mut Cluster<'_>, other: &mut Cluster<'_>, ms: u64, writes: [u64; 2]) {
    for _ in 0..ms / INTERVAL_MS {
        one.run(INTERVAL_MS, writes[0]);
        (0..writes[1]).for_each(|_| other.write());
        other.step();
    }
}

fn lines(store: &Store) -> Lines {
    store
        .reliably(|| Lines::read(store, &store.catalog(), &Lines::default()))
        .unwrap()
}

fn plan_removal(store: &Store, timeline: u32) -> rusd_backup_archive::Result<Removal> {
    Removal::plan(store, &Identities::default(), timeline)
}

pub fn forks(cluster: &Cluster<'_>) -> usize {
    cluster
        .nodes
        .iter()
        .map(|it| it.core.health().forks)
        .max()
        .unwrap()
}

/// The timeline that the cluster reports restores to its present state.
fn check_own(cluster: &Cluster<'_>) {
    let timeline = cluster.nodes[0].core.status().timeline;
    let restored = restore(
        cluster.store,
        Identities::default(),
        Target::Newest,
        Some(timeline),
    )
    .unwrap();
    cluster.check(&restored);
    assert_eq!(
        restored.point.index,
        cluster.log.len() as u64,
        "timeline {timeline} is behind"
    );
}

fn check_forked(one: &Cluster<'_>, other: &Cluster<'_>) {
    let refusal = restore(one.store, Identities::default(), Target::Newest, None)
        .err()
        .unwrap()
        .text;
    for cluster in [one, other] {
        check_own(cluster);
        let name = format!("timeline {} ", cluster.nodes[0].core.status().timeline);
        assert!(
            refusal.contains(&name) && refusal.contains("--timeline"),
            "{refusal}"
        );
        assert!(forks(cluster) > 0 && failure(cluster).is_none());
    }
}

/// The entries of a cluster that are restorable. It checks the members' provenance against the log.
fn restorable(cluster: &Cluster<'_>) -> BTreeSet<u64> {
    let (catalog, lines, mut indexes) = (
        cluster.store.catalog(),
        lines(cluster.store),
        BTreeSet::new(),
    );
    for window in catalog.windows() {
        let claim = lines.claim(window.timeline).unwrap();
        let recorded = |tie| {
            cluster
                .nodes
                .iter()
                .filter_map(|it| it.provenance.borrow().through(tie, &claim))
                .max()
        };
        let through = recorded(Tie::Own)
            .max(recorded(Tie::Inherited))
            .unwrap_or(0);
        for object in catalog
            .timeline(window.timeline)
            .logs
            .iter()
            .filter(|it| it.last() <= through)
        {
            let anchor = object.tip.anchor;
            let own = anchor
                .index
                .checked_sub(1)
                .map(|at| cluster.log[at as usize].entry.anchor(anchor.index));
            assert!(
                own.is_none_or(|it| it == Some(anchor)),
                "two logs in one timeline: {}",
                object.name()
            );
        }
        indexes.extend(window.start.index..=window.end.index.min(through));
    }
    indexes
}

/// A state that was restorable stays so for the retention period.
fn check_kept(cluster: &Cluster<'_>, seen: &mut BTreeSet<u64>) {
    let (found, now_ms) = (restorable(cluster), EPOCH_MS + cluster.store.now_ms.get());
    seen.retain(|index| {
        cluster.log[*index as usize - 1].time_ms + RETENTION_MS > now_ms + INTERVAL_MS
    });
    assert_eq!(
        seen.difference(&found).next(),
        None,
        "a write was deleted early"
    );
    seen.extend(found);
}

/// The copy is taken at any step, and starts at that step or a later one. Returns whether both have a line.
fn run(seed: u64, plant: fn(&Store)) -> bool {
    let store = Store::new(seed);
    let mut original = started(&store, [1, 3][store.below(2) as usize]);
    let loses_entries = store.below(2) == 1;
    original.held_max = if loses_entries { 100 } else { u64::MAX };
    plant(&store);
    let taken = store.below(80);
    let (starts, mut writes) = (taken + store.below(2) * store.below(60), [0; 2]);
    let (mut clusters, mut seen) = (vec![original], [BTreeSet::new(), BTreeSet::new()]);
    // Only a cluster that is quiet until its copy starts has to race with it.
    let quiet = if !seed.is_multiple_of(4) {
        taken.saturating_sub(10)..=starts
    } else {
        0..=0
    };
    for step in 0..600 {
        if step == taken {
            clusters.push(clusters[0].copy());
        }
        if step == starts {
            clusters[1].restart_all();
            if store.below(3) == 0 && clusters[1].nodes[0].applied() == clusters[1].log.len() as u64
            {
                clusters[1].force();
            }
            clusters[1].commit(Some(put(77, 0, 0)));
        }
        store.advance(INTERVAL_MS);
        for (at, cluster) in clusters
            .iter_mut()
            .enumerate()
            .take(1 + usize::from(step >= starts))
        {
            if at == 0 && quiet.contains(&step) {
                writes[0] = 0;
            } else if step == starts + 1 {
                writes[at] = 1;
            } else if step < 250 && store.below(6) == 0 {
                disturb(cluster, loses_entries);
                writes[at] = [0, 0, 1, 5][store.below(4) as usize];
            } else if step == 250 {
                store.failing_percent.set(0);
                cluster.stalling_percent = 0;
                heal(cluster);
            }
            let count = if step < 250 {
                writes[at]
            } else {
                u64::from(step % 10 == 0)
            };
            (0..count).for_each(|_| cluster.write());
            cluster.step();
            if step % 5 == 0 {
                check_kept(cluster, &mut seen[at]);
            }
        }
        if step % 150 == 149 {
            let scratch = std::env::temp_dir();
            let verify = || {
                Archive::open_outline(&store, Identities::default(), &scratch)?
                    .verify(None, &|_| {})
            };
            store.reliably(verify).unwrap();
        }
    }
    check_end(clusters, loses_entries)
}

/// Only a cluster that has lost the evidence with its log may be without a backup, and it must say so.
fn check_end(mut clusters: Vec<Cluster<'_>>, loses_entries: bool) -> bool {
    let has_point = |it: &Cluster<'_>| {
        it.nodes
            .iter()
            .any(|node| node.core.status().newest_ms.is_some())
    };
    clusters.retain(|it| !loses_entries || has_point(it));
    match &clusters[..] {
        [one, other] => check_forked(one, other),
        rest => check_own(&rest[0]),
    }
    clusters.len() == 2
}

#[test]
fn no_uploaded_write_of_a_cluster_or_of_its_copy_is_lost() {
    let seeds = match std::env::var("RUSD_TEST_SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..seed + 1).unwrap(),
        Err(_) => 0..rusd_kit::test_size(8, 300),
    };
    let forked = seeds.clone().filter(|seed| {
        println!("RUSD_TEST_SEED={seed}");
        run(*seed, |_| {})
    });
    assert!(forked.count() >= seeds.count() / 2, "few seeds have forked");
}

#[test]
fn no_uploaded_write_is_lost_if_the_archive_is_listed_in_parts() {
    let forked = (0..3).filter(|seed| run(*seed, |store| store.page_objects.set(40)));
    assert!(forked.count() > 0, "no seed has forked");
}

#[test]
#[should_panic(expected = "two logs in one timeline")]
fn a_mixed_timeline_is_found_without_intents() {
    for seed in 1..20 {
        run(seed, |store| store.swallowed.set(Some("/intent/")));
    }
}

#[test]
fn the_loser_of_the_race_gets_a_line_and_removing_the_other_keeps_the_shared_past() {
    for size in [1, 3] {
        let store = Store::new(0);
        let mut production = started(&store, size);
        production.run(1_500, 0);
        let (mut staging, shared) = (production.copy(), production.model.revision);
        run_both(&mut production, &mut staging, 300, [0, 1]);
        run_both(&mut production, &mut staging, 2_000, [1, 1]);
        check_forked(&production, &staging);

        let before = store.names("");
        let removal = plan_removal(&store, 1).unwrap();
        assert_eq!(
            (
                removal.lost[0].start.revision,
                &removal.open[..],
                store.names("")
            ),
            (shared, &[2][..], before)
        );
        removal.perform(&store, &|_| {}).unwrap();
        production.check(
            &restore(
                &store,
                Identities::default(),
                Target::Revision(shared - 1),
                None,
            )
            .unwrap(),
        );
        assert!([1, 3].iter().all(|it| plan_removal(&store, *it).is_err()));
        production.run(3 * RETENTION_MS, 1);
        production.check_newest();
        assert_eq!(
            (forks(&production), store.names("00000001/")),
            (0, Vec::new())
        );
    }
}

#[test]
fn a_copy_with_a_shorter_retention_leaves_the_shared_past_to_the_original() {
    let (store, mut long) = (Store::new(0), config());
    long.policy.retention_ms = Some(3 * RETENTION_MS);
    let mut production = Cluster::new(&store, 1, long);
    production.run(1_000, 1);
    production.run(RETENTION_MS, 0);
    let mut staging = production.copy();
    staging.config.policy.retention_ms = Some(500);
    staging.restart_all();
    staging.write();
    let early = || restore(&store, Identities::default(), Target::Revision(4), Some(1));
    run_both(&mut production, &mut staging, 22_000, [0, 0]);
    production.check(&early().unwrap());
    run_both(&mut production, &mut staging, 30_000, [0, 0]);
    assert_eq!(early().err().unwrap().kind, Kind::Target);
}

#[test]
fn a_copy_does_not_move_to_the_line_of_an_idle_original() {
    for size in [1, 3] {
        let store = Store::new(0);
        let mut production = started(&store, size);
        production.run(1_500, 0);
        let mut staging = production.copy();
        for leader in 1..=3 {
            staging.restart_all();
            staging.elect(leader.min(size));
            run_both(&mut production, &mut staging, 300, [0, 1]);
            run_both(&mut production, &mut staging, 8_000, [0, 0]);
        }
        check_forked(&production, &staging);
        assert_eq!(timelines(&store), [1, 2]);
    }
}

#[test]
fn the_line_of_a_stopped_cluster_outlasts_the_retention_and_a_takeover() {
    let store = Store::new(0);
    let mut newer = started(&store, 1);
    let mut stale = newer.copy();
    newer.run(1_000, 1);
    stale.run(3 * RETENTION_MS, 1);
    assert_eq!(forks(&stale), 1);
    assert!(matches!(
        order(&mut stale, 0, TAKE_OVER),
        Standing::Done { timeline: 3, .. }
    ));
    stale.run(3 * RETENTION_MS, 1);
    stale.check_newest();
    check_own(&newer);
    assert_eq!((forks(&stale), timelines(&store)), (0, vec![1, 3]));
    assert_eq!(lines(&store).abandoned(&store.catalog()), [1]);
}

#[test]
fn a_stale_volume_that_returns_during_an_outage_is_refused() {
    for size in [1, 3] {
        let store = Store::new(0);
        let mut newer = started(&store, size);
        let mut stale = newer.copy();
        newer.run(1_000, 1);
        stale.held_max = 100;
        store.failing_percent.set(100);
        stale.run(3_000, 5);
        store.failing_percent.set(0);
        let before = store.names("");
        stale.run(2 * RETENTION_MS, 1);
        assert_eq!(
            (failure(&stale), store.names("")),
            (Some(Kind::Foreign), before)
        );
    }
}

#[test]
fn a_restored_snapshot_with_the_same_ids_is_refused() {
    let store = Store::new(0);
    let (lost, mut old) = (started(&store, 1), Cluster::new(&store, 1, config()));
    old.nodes[0].lineage.set(Some(Lineage::Restored));
    old.restart(0);
    old.run(2 * RETENTION_MS, 1);
    assert_eq!(failure(&old), Some(Kind::Foreign));
    lost.check_newest();
}

#[test]
fn the_writes_after_a_restored_point_do_not_expire() {
    let store = Store::new(0);
    let lost = started(&store, 1);
    let mut earlier = Cluster::new(&store, 3, config()).restored_to(Target::Revision(5));
    earlier.run(3 * RETENTION_MS, 1);
    earlier.check_newest();
    check_own(&lost);
    assert_eq!(forks(&earlier), 0);
}

#[test]
fn a_restore_beside_the_running_original_forks_and_never_stops_its_backup() {
    for (writes, held_max) in [(0, u64::MAX), (1, u64::MAX), (0, 20)] {
        let store = Store::new(0);
        let mut original = started(&store, 1);
        let mut test = Cluster::new(&store, 1, config()).restored();
        (0..50).for_each(|_| test.write());
        test.held_max = held_max;
        run_both(&mut original, &mut test, 30_000, [writes, 0]);
        check_forked(&original, &test);
        assert_eq!(
            (original.nodes[0].core.status().timeline, timelines(&store)),
            (1, vec![1, 2])
        );
    }
}

#[test]
fn an_upload_that_has_stalled_beyond_the_life_of_an_intent_adds_nothing() {
    let store = Store::new(0);
    let mut original = started(&store, 1);
    original.run(1_500, 0);
    // The job that stalls must be an upload, so it follows a survey.
    original.restart(0);
    original.run(2 * INTERVAL_MS, 0);
    let mut copy = original.copy();
    original.stalling_percent = 100;
    original.run(INTERVAL_MS, 1);
    original.stalling_percent = 0;
    let contested = format!("/intent/after-{:020}", copy.log.len());
    copy.run(1_000, 1);
    copy.run(65_000, 0);
    assert_eq!(store.names(&contested).len(), 0);
    let before = store.names("00000001/log/");
    original.step();
    assert_eq!(
        (store.names("00000001/log/"), store.names(&contested).len()),
        (before, 1)
    );
}

#[test]
fn members_that_join_after_a_forced_start_report_no_failure() {
    for is_behind in [false, true] {
        let store = Store::new(0);
        let mut cluster = started(&store, 3);
        cluster.nodes[0].is_cut_off = is_behind;
        cluster.elect(2);
        cluster.run(1_000, 1);
        cluster.force();
        cluster.join();
        // The new member surveys first.
        cluster.nodes.reverse();
        for step in 0..200 {
            cluster.run(INTERVAL_MS, u64::from(step == 150));
            assert!(
                cluster
                    .nodes
                    .iter()
                    .all(|it| it.core.status().failure.is_none()),
                "{step}"
            );
        }
        assert_eq!(forks(&cluster), usize::from(is_behind));
    }
}

#[test]
fn the_backup_resumes_at_a_former_url() {
    let store = Store::new(0);
    let mut cluster = started(&store, 3);
    let former = store.objects.take();
    cluster.archive = 1;
    cluster.restart_all();
    cluster.run(3_000, 5);
    cluster.check_newest();
    store.objects.replace(former);
    cluster.archive = 0;
    cluster.restart_all();
    for _ in 0..60 {
        cluster.run(INTERVAL_MS, 1);
        assert!(
            cluster
                .nodes
                .iter()
                .all(|it| it.core.status().failure.is_none())
        );
    }
    cluster.check_newest();
}

#[test]
fn an_archive_that_is_not_mounted_is_reported_and_then_continued_without_a_gap() {
    for (restarts, is_upgraded) in [(false, false), (true, false), (true, true)] {
        let store = Store::new(0);
        store.is_directory.set(true);
        let mut cluster = started(&store, 3);
        let mounted = store.objects.take();
        if is_upgraded {
            cluster
                .nodes
                .iter()
                .for_each(|it| drop(it.provenance.take()));
        }
        if restarts {
            cluster.restart_all();
        }
        cluster.run(5_000, 3);
        assert!(matches!(
            order(&mut cluster, 0, Order::default()),
            Standing::Refused(_)
        ));
        assert_eq!(
            (failure(&cluster), store.names("")),
            (Some(Kind::Missing), Vec::new())
        );
        store.objects.replace(mounted);
        cluster.run(3_000, 1);
        cluster.check_newest();
        assert_eq!((failure(&cluster), timelines(&store)), (None, vec![1]));
    }
}

#[test]
fn a_timeline_of_release_1_0_0_follows_the_earlier_ones_and_deletes_none() {
    let store = Store::new(0);
    let lost = started(&store, 1);
    let mut cluster = Cluster::new(&store, 1, config()).restored();
    cluster.run(1_000, 1);
    let claim = Claim::read(&store, 2).unwrap();
    store.delete(&store.names("00000002/timeline")).unwrap();
    claim.write(&store).unwrap();
    cluster.run(3 * RETENTION_MS, 1);
    cluster.check_newest();
    check_own(&lost);
}

#[test]
fn a_timeline_keeps_its_retention_when_a_copy_or_a_clone_has_a_shorter_one() {
    for (size, is_clone, is_removed) in [(1, false, false), (3, false, true), (1, true, false)] {
        let (store, mut long) = (Store::new(0), config());
        long.policy.retention_ms = Some(3 * RETENTION_MS);
        let mut production = Cluster::new(&store, size, long);
        production.run(2_000, 1);
        let mut staging = match is_clone {
            true => Cluster::new(&store, size, long).restored(),
            false => production.copy(),
        };
        staging.config.policy.retention_ms = Some(2_000);
        staging.restart_all();
        staging.run(1_000, 1);
        assert!(plan_removal(&store, 1).is_err());
        staging.run(2 * RETENTION_MS, 1);
        let early = restore(&store, Identities::default(), Target::Revision(4), Some(1));
        production.check(&early.unwrap());
        let own = store.catalog().timeline(2).windows()[0];
        assert!(own.end.time_ms - own.start.time_ms < RETENTION_MS);
        if is_removed {
            let removal = plan_removal(&store, 1).unwrap();
            removal.perform(&store, &|_| {}).unwrap();
        } else {
            staging.run(3 * RETENTION_MS, 0);
        }
        staging.check_newest();
        assert_eq!((timelines(&store), failure(&staging)), (vec![2], None));
    }
}

#[test]
fn an_interrupted_removal_is_repeated_and_keeps_the_shared_part_of_a_pack() {
    let (store, dir, mut long) = (Store::new(0), tempfile::tempdir().unwrap(), config());
    long.policy.retention_ms = None;
    let (recipients, key) = new_key(dir.path(), "key");
    let keys = || Identities::read(Some(&key)).unwrap();
    let mut production = Cluster::new(&store, 1, long);
    production.recipients = recipients.clone();
    production.restart_all();
    production.run(2_000, 1);
    let (mut staging, shared) = (production.copy(), production.log.len() as u64);
    staging.recipients = recipients;
    staging.restart_all();
    staging.run(13_000, 1);
    production.run(2_000, 1);
    assert_eq!(plan_removal(&store, 1).unwrap_err().kind, Kind::Settings);
    let (forked, mut failures) = (store.objects.borrow().clone(), 0);
    for _ in 0..12 {
        store.objects.replace(forked.clone());
        let removal = Removal::plan(&store, &keys(), 1).unwrap();
        store.failing_percent.set(25);
        failures += u32::from(removal.perform(&store, &|_| {}).is_err());
        store.failing_percent.set(0);
        store.advance(3_000);
        if lines(&store).open(&store.catalog()) != [2] {
            let rest = Removal::plan(&store, &keys(), 1).unwrap();
            rest.perform(&store, &|_| {}).unwrap();
        }
        let restored = restore(&store, keys(), Target::Newest, Some(1)).unwrap();
        production.check(&restored);
        assert_eq!(restored.point.index, shared);
        assert_eq!(Intent::pending(&store, 1, shared), Ok(vec![Intent::Seal]));
        assert_eq!(lines(&store).open(&store.catalog()), [2]);
    }
    assert!(failures > 0);
}

#[test]
fn a_running_cluster_whose_line_is_removed_starts_another() {
    for writes_meanwhile in [0, 1] {
        let store = Store::new(0);
        let mut running = started(&store, 1);
        let mut other = running.copy();
        run_both(&mut running, &mut other, 2_000, [1, 1]);
        running.run(500, 0);
        let removal = plan_removal(&store, 1).unwrap();
        running.run(INTERVAL_MS, writes_meanwhile);
        assert_eq!(
            removal.perform(&store, &|_| {}).is_ok(),
            writes_meanwhile == 0
        );
        run_both(&mut running, &mut other, 3_000, [1, 1]);
        check_forked(&running, &other);
        assert_eq!(timelines(&store), [1, 2, 3]);
        assert_eq!(store.catalog().timeline(1).windows().len(), 1);
    }
}

#[test]
fn a_new_member_replaces_no_archive_that_is_not_mounted_without_a_command() {
    for (is_lost, is_told) in [(false, false), (true, false), (false, true), (true, true)] {
        let store = Store::new(0);
        store.is_directory.set(true);
        let mut cluster = started(&store, 2);
        cluster.tells_archives = Some(is_told);
        let mounted = store.objects.take();
        cluster.restart_all();
        cluster.join();
        cluster.run(8_000, 1);
        assert_eq!(
            (failure(&cluster), cluster.uploaders()),
            (Some(Kind::Missing), Vec::from_iter((!is_told).then_some(3)))
        );
        assert_eq!(
            (
                store.names("").is_empty(),
                cluster.nodes[2].core.status().failure
            ),
            (is_told, is_told.then_some(Kind::Missing))
        );
        if is_lost {
            assert!(matches!(
                order(&mut cluster, 0, TAKE_OVER),
                Standing::Done { .. }
            ));
        } else {
            store.objects.replace(mounted);
        }
        cluster.run(5_000, 1);
        cluster.check_newest();
        for status in cluster.nodes.iter().map(|it| it.core.status()) {
            assert_eq!(
                (status.failure, status.timeline),
                (None, 1 + u32::from(is_lost && !is_told))
            );
        }
    }
}

#[test]
fn a_new_member_starts_no_archive_while_its_peers_are_silent() {
    for is_ordered in [false, true] {
        let store = Store::new(0);
        store.is_directory.set(true);
        let mut cluster = started(&store, 2);
        cluster.tells_archives = None;
        store.objects.take();
        cluster.restart_all();
        cluster.join();
        cluster.run(8_000, 1);
        assert!(store.names("").is_empty());
        assert_eq!(
            cluster.nodes[2].core.status().failure,
            Some(Kind::Unavailable)
        );
        match is_ordered {
            true => assert!(matches!(
                order(&mut cluster, 2, TAKE_OVER),
                Standing::Done { .. }
            )),
            false => cluster.tells_archives = Some(false),
        }
        cluster.run(8_000, 1);
        assert_eq!(timelines(&store), [1]);
        assert_eq!(cluster.nodes[2].core.status().failure, None);
    }
}
