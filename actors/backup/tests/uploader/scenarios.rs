//! One situation at a time, without random faults.

use crate::cluster::{Cluster, ETCD, INTERVAL_MS, RETENTION_MS, config, put, restore};
use crate::forks::TAKE_OVER;
use crate::store::{EPOCH_MS, Store};
use crate::trust::order;

use rusd_backup::Config;
use rusd_backup_archive::{Identities, Intent, Kind, Target, time};

pub fn started(store: &Store, size: u64) -> Cluster<'_> {
    let mut cluster = Cluster::new(store, size, config());
    cluster.run(2_000, 1);
    cluster
}

pub fn timelines(store: &Store) -> Vec<u32> {
    store.catalog().timelines.into_keys().collect()
}

pub fn failure(cluster: &Cluster<'_>) -> Option<Kind> {
    cluster.nodes[0].core.status().failure
}

#[test]
fn a_restore_to_a_time_has_exactly_the_writes_until_then() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.run(9_000, 2);
    for time_ms in (EPOCH_MS + 150..EPOCH_MS + 11_000).step_by(700) {
        let restored = restore(&store, Identities::default(), Target::Time(time_ms), None).unwrap();
        cluster.check(&restored);
        let expected = cluster.log.partition_point(|it| it.time_ms <= time_ms);
        assert_eq!(restored.point.index, expected as u64);
    }
}

#[test]
fn a_new_leader_continues_within_an_interval_and_times_never_go_back() {
    let store = Store::new(0);
    let mut cluster = Cluster::new(&store, 3, config());
    cluster.nodes[0].skew_ms = 3_000;
    cluster.run(2_000, 1);
    cluster.nodes[0].is_cut_off = true;
    cluster.elect(2);
    cluster.run(INTERVAL_MS, 1);
    cluster.check_newest();
    cluster.nodes[0].leader = None;
    cluster.run(3_500, 1);
    let chain = store.catalog().timeline(1).chain(2);
    assert!(chain.len() > 1 && chain.is_sorted_by_key(|object| object.tip.point.time_ms));
    cluster.run(4_000, 1);
    assert_eq!((cluster.uploaders(), timelines(&store)), (vec![2], vec![1]));
}

#[test]
fn one_follower_uploads_under_an_etcd_leader_and_another_replaces_it() {
    let store = Store::new(0);
    let mut cluster = Cluster::new(&store, 3, config());
    cluster.elect(ETCD);
    cluster.run(4_000, 1);
    assert_eq!(cluster.uploaders(), [1]);
    cluster.nodes[0].is_cut_off = true;
    cluster.run(3_000, 1);
    cluster.check_newest();
    cluster.run(4_000, 1);
    assert_eq!((cluster.uploaders(), timelines(&store)), (vec![2], vec![1]));
    cluster.check_newest();
}

#[test]
fn a_follower_supplies_the_entries_that_the_leader_lacks() {
    let store = Store::new(0);
    let mut cluster = started(&store, 3);
    store.failing_percent.set(100);
    cluster.run(2_000, 1);
    cluster.nodes[0].begins_after = cluster.nodes[0].applied();
    store.failing_percent.set(0);
    cluster.run(8_000, 1);
    assert_eq!((cluster.uploaders(), timelines(&store)), (vec![1], vec![1]));
    cluster.check_newest();
}

#[test]
fn beyond_the_bound_a_dead_store_leaves_a_gap_and_a_new_base() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.held_max = 100;
    store.failing_percent.set(100);
    cluster.run(3_000, 5);
    assert_eq!(failure(&cluster), Some(Kind::Unavailable));
    let node = &cluster.nodes[0];
    assert!(
        node.applied() - node.begins_after < 100,
        "the log is released"
    );
    store.failing_percent.set(0);
    cluster.run(2_000, 1);
    cluster.check_newest();
    assert_eq!((failure(&cluster), timelines(&store)), (None, vec![1, 2]));
    let in_gap = restore(
        &store,
        Identities::default(),
        Target::Time(EPOCH_MS + 4_000),
        None,
    );
    let last_good = store.catalog().windows()[0].end.to_string();
    assert!(in_gap.err().unwrap().text.contains(&last_good));
}

#[test]
fn a_timeline_that_loses_its_log_before_the_first_segment_gets_a_successor() {
    let store = Store::new(0);
    let mut cluster = Cluster::new(&store, 1, config());
    cluster.held_max = 100;
    store.denied.set(Some("/log/"));
    cluster.run(3_000, 5);
    store.denied.set(None);
    cluster.run(3_000, 1);
    cluster.check_newest();
    assert_eq!((failure(&cluster), cluster.uploaders()), (None, vec![1]));
    assert!(timelines(&store).len() > 1);
}

#[test]
fn a_base_snapshot_follows_a_long_outage_within_sixty_intervals() {
    let store = Store::new(0);
    store.unavailable.set(Some("/base/"));
    let mut cluster = started(&store, 1);
    // Without a bound, the pause after this time would end 56 s later.
    cluster.run(70_000, 0);
    assert_eq!(failure(&cluster), Some(Kind::Unavailable));
    assert!(store.catalog().windows().is_empty());
    store.unavailable.set(None);
    cluster.run(60 * INTERVAL_MS, 1);
    assert_eq!(failure(&cluster), None);
    cluster.check_newest();
}

#[test]
fn base_snapshots_that_get_no_checksum_are_repeated_ever_more_rarely() {
    let store = Store::new(0);
    let mut config = config();
    config.policy.retention_ms = None;
    store.unavailable.set(Some("/note/sum"));
    let mut cluster = Cluster::new(&store, 1, config);
    // Pauses that double from 0.5 s allow eight attempts in this time.
    cluster.run(70_000, 1);
    assert_eq!(failure(&cluster), Some(Kind::Unavailable));
    assert_eq!(store.catalog().timeline(1).bases.len(), 8);
}

#[test]
fn an_idle_cluster_uploads_only_heartbeats_and_keeps_its_last_chain() {
    let store = Store::new(0);
    let mut cluster = started(&store, 3);
    cluster.run(2 * RETENTION_MS, 0);
    let writes = store.writes.get();
    cluster.run(600 * INTERVAL_MS, 0);
    assert_eq!(store.writes.get() - writes, 10);
    assert_eq!(store.names("/note/reach").len(), 1);
    assert!(store.objects.borrow().len() - store.names("/note/sum").len() <= 5);
    for node in &cluster.nodes {
        let age_ms = EPOCH_MS + store.now_ms.get() - node.core.status().newest_ms.unwrap();
        assert!(age_ms <= 120 * INTERVAL_MS, "{age_ms}");
    }
    assert_eq!(cluster.uploaders(), [1]);
    cluster.check_newest();
}

#[test]
fn a_member_without_a_quorum_records_no_heartbeat() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.nodes[0].is_cut_off = true;
    cluster.run(RETENTION_MS, 0);
    assert_eq!(store.catalog().windows()[0].end.time_ms, EPOCH_MS + 2_000);
}

#[test]
fn a_clock_that_jumps_ahead_deletes_nothing() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.run(5_000, 1);
    let start = store.catalog().windows()[0].start;
    cluster.nodes[0].skew_ms = 1 << 40;
    cluster.restart(0);
    cluster.run(1_000, 1);
    assert_eq!(store.catalog().windows()[0].start, start);
}

#[test]
fn another_cluster_is_refused_unless_it_was_restored_from_the_archive() {
    let store = Store::new(0);
    drop(started(&store, 1));
    let (cluster, writes) = (0xc2, store.writes.get());
    let mut other = Cluster::new(
        &store,
        1,
        Config {
            cluster,
            ..config()
        },
    );
    other.run(5_000, 1);
    assert_eq!(
        (failure(&other), store.writes.get()),
        (Some(Kind::Foreign), writes)
    );
    assert_eq!(other.nodes[0].core.status().newest_ms, None);
    other.config.restored_from = Some(config().cluster);
    other = other.restored();
    other.run(9_000, 1);
    assert_eq!((failure(&other), timelines(&store)), (None, vec![1, 2]));
    other.check_newest();
    let ambiguous = restore(&store, Identities::default(), Target::Revision(2), Some(2));
    assert_eq!(ambiguous.err().unwrap().kind, Kind::Target);
}

/// The simulation leaves intents out of its count of objects.
#[test]
fn intents_do_not_accumulate() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    let kept_seconds = Intent::KEPT_MS / 1_000;
    for _ in 0..5 * kept_seconds {
        cluster.write();
        cluster.run(1_000, 0);
    }
    // A deletion covers one period, and follows a whole period after it.
    let intents = store.names("/intent/").len() as u64;
    assert!(
        (kept_seconds..3 * kept_seconds).contains(&intents),
        "{intents}"
    );
}

#[test]
fn an_old_timeline_is_kept_for_the_retention_period_after_its_successor_starts() {
    let store = Store::new(0);
    let lost = started(&store, 1);
    store.advance(3 * RETENTION_MS);
    let mut empty = Cluster::new(&store, 1, config()).restored();
    empty.run(RETENTION_MS, 1);
    assert_eq!(timelines(&store), [1, 2]);
    let restored = restore(&store, Identities::default(), Target::Newest, Some(1)).unwrap();
    assert_eq!(lost.check(&restored).revision, lost.model.revision);
    empty.run(2 * RETENTION_MS, 1);
    assert_eq!(timelines(&store), [2]);
}

#[test]
fn a_time_in_a_backlog_from_before_a_restart_is_refused() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    store.failing_percent.set(100);
    cluster.run(4_000, 1);
    cluster.restart(0);
    store.failing_percent.set(0);
    cluster.run(2_000, 1);
    let at = |ms| {
        restore(
            &store,
            Identities::default(),
            Target::Time(EPOCH_MS + ms),
            None,
        )
    };
    let text = at(5_000).err().unwrap().text;
    for ms in [2_000, 6_100] {
        assert!(text.contains(&time::show(EPOCH_MS + ms)), "{text}");
        assert_eq!(cluster.check(&at(ms).unwrap()).time_ms, EPOCH_MS + ms);
    }
}

#[test]
fn an_archive_that_was_emptied_or_has_lost_an_object_becomes_restorable_again() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    store.objects.borrow_mut().clear();
    cluster.run(2_000, 1);
    order(&mut cluster, 0, TAKE_OVER);
    cluster.run(2_000, 1);
    cluster.check_newest();
    let lost = store.catalog().timelines.last_key_value().unwrap().1.logs[8].name();
    store.objects.borrow_mut().remove(&lost);
    cluster.config.policy.retention_ms = None;
    cluster.restart(0);
    cluster.run(1_000, 1);
    cluster.check_newest();
}

#[test]
fn a_stopping_uploader_uploads_its_last_entries() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.commit(Some(put(1, 1, 0)));
    cluster.step();
    cluster.nodes[0].core.stop();
    assert!(!cluster.nodes[0].core.has_stopped());
    cluster.step();
    assert!(cluster.nodes[0].core.has_stopped());
    cluster.check_newest();
}

#[test]
fn surveys_that_outlast_their_period_leave_time_for_uploads() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.survey_ms = 7 * INTERVAL_MS;
    cluster.run(3_000, 1);
    cluster.run(1_000, 0);
    cluster.check_newest();
}
