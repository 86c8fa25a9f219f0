//! Who may write to an archive, its encryption, its reported age, its proofs, and `rusdctl backup now`.

use crate::cluster::{Cluster, INTERVAL_MS, RETENTION_MS, config, restore};
use crate::forks::forks;
use crate::scenarios::{failure, started, timelines};
use crate::store::Store;
use age::secrecy::ExposeSecret;
use rusd_backup::{Config, FormerLog, Lineage};
use rusd_backup_archive::{
    Anchor, Archive, Identities, Kind, Objects, Recipients, Target, silence_ms,
};
use rusd_messages::backup::{Order, Standing};
use std::path::{Path, PathBuf};

/// Gives a member an order, and runs the cluster until it has ended.
pub fn order(cluster: &mut Cluster<'_>, at: usize, mut order: Order) -> Standing {
    for _ in 0..100 {
        match cluster.nodes[at].core.order(order) {
            Standing::Running { ticket, .. } => order.ticket = ticket,
            ended => return ended,
        }
        cluster.run(INTERVAL_MS, 0);
    }
    cluster.nodes[at].core.order(order)
}

#[allow(deprecated)] // `age-keygen` makes these keys.
pub fn new_key(dir: &Path, name: &str) -> (Recipients, PathBuf) {
    let (key, path) = (age::x25519::Identity::generate(), dir.join(name));
    std::fs::write(&path, format!("{}  \n", key.to_string().expose_secret())).unwrap();
    (
        Recipients::parse(&[key.to_public().to_string()]).unwrap(),
        path,
    )
}

fn flip(store: &Store, name: &str) {
    let mut objects = store.objects.borrow_mut();
    let bytes = &mut objects.get_mut(name).unwrap().0;
    let mut flipped = bytes.to_vec();
    flipped[bytes.len() / 2] ^= 1;
    *bytes = flipped.into();
}

fn has_no_failure(cluster: &Cluster<'_>) -> bool {
    (cluster.nodes.iter()).all(|node| node.core.status().failure.is_none())
}

fn with_interval(interval_ms: u64) -> Config {
    let mut config = config();
    (config.policy.interval_ms, config.policy.retention_ms) = (interval_ms, None);
    config
}

#[test]
fn a_cluster_that_has_bootstrapped_takes_an_archive_only_on_an_order() {
    for (size, loses_claim) in [(1, false), (3, false), (1, true)] {
        let store = Store::new(0);
        let lost = started(&store, size);
        if loses_claim {
            store.objects.borrow_mut().remove("00000001/timeline.json");
        }
        let before = store.objects.borrow().clone();
        let mut empty = Cluster::new(&store, size, config());
        empty.run(RETENTION_MS, 1);
        // Its log no longer proves that it differs.
        empty.held_max = 0;
        empty.restart_all();
        empty.run(2 * RETENTION_MS, 1);
        assert!(matches!(
            order(&mut empty, 0, Order::default()),
            Standing::Refused(_)
        ));
        assert_eq!(*store.objects.borrow(), before);
        for status in empty.nodes.iter().map(|node| node.core.status()) {
            assert_eq!(
                (status.failure, status.newest_ms),
                (Some(Kind::Foreign), None)
            );
        }
        lost.check_newest();
        empty.held_max = u64::MAX;
        let takes_over = Order {
            takes_over: true,
            ..Order::default()
        };
        assert!(matches!(
            order(&mut empty, 0, takes_over),
            Standing::Done { timeline: 2, .. }
        ));
        empty.run(2_000, 1);
        empty.check_newest();
        assert!(has_no_failure(&empty));
    }
}

#[test]
fn an_old_copy_of_a_disk_without_provenance_gets_a_line_only_if_it_was_forced() {
    for is_forced in [false, true] {
        let store = Store::new(0);
        let own = started(&store, 1).nodes[0].lineage.get().unwrap();
        let mut copy = Cluster::new(&store, 1, config());
        let lineage = if is_forced { own.forced() } else { own };
        copy.nodes[0]
            .lineage
            .set(Some(Lineage::parse(&lineage.to_string())));
        copy.restart(0);
        copy.run(1_000, 0);
        let held_max = std::mem::take(&mut copy.held_max);
        copy.run(RETENTION_MS / 2, 1);
        copy.held_max = held_max;
        copy.restart(0);
        copy.run(RETENTION_MS, 1);
        let last = timelines(&store).pop();
        assert_eq!(last > Some(1), is_forced);
        if is_forced {
            let own = restore(&store, Identities::default(), Target::Newest, last).unwrap();
            assert_eq!(
                (copy.check(&own).revision, forks(&copy)),
                (copy.model.revision, 1)
            );
        }
    }
}

#[test]
fn a_member_that_is_forced_before_it_has_a_lineage_takes_only_its_own_archive() {
    for (is_own, is_behind) in [(true, false), (true, true), (false, false), (false, true)] {
        let store = Store::new(0);
        let mut cluster = started(&store, 3);
        if !is_own {
            cluster = Cluster::new(&store, 3, config());
            cluster.run(3_000, 1);
        }
        cluster.nodes[0].is_cut_off = is_behind;
        cluster.elect(2);
        cluster.run(1_000, 1);
        cluster.force_without_lineage();
        cluster.run(RETENTION_MS, 0);
        let expected = match is_own {
            true => (vec![1, 2], None),
            false => (vec![1], Some(Kind::Foreign)),
        };
        assert_eq!((timelines(&store), failure(&cluster)), expected);
    }
}

#[test]
fn the_first_base_of_a_new_cluster_waits_for_an_anchor_but_not_for_ever() {
    for (ms, writes) in [(300, 1), (5_000, 0)] {
        let store = Store::new(0);
        let mut cluster = Cluster::new(&store, 1, config());
        cluster.log.clear();
        cluster.commit(None);
        cluster.run(1_000, 0);
        assert_eq!(
            (timelines(&store), store.names("/base/").len()),
            (vec![1], 0)
        );
        cluster.run(ms, writes);
        assert_eq!(store.names("/base/").len(), 1);
    }
}

#[test]
fn the_text_of_a_former_log_is_stable_and_bounded() {
    let text = "anchors\n1f d30b9e1c2a4b0001\n";
    let mut log = FormerLog::parse(text).unwrap();
    let request = 0xd30b_9e1c_2a4b_0001;
    let at = |index| Anchor { index, request };
    assert!(log.contains(at(31)) && !log.contains(at(32)));
    assert_eq!(log.to_string(), text);
    log.extend((u64::MAX - 40_000..=u64::MAX).map(at));
    assert!(log.contains(at(u64::MAX)) && log.to_string().len() < (1 << 20) - 100);
}

#[test]
fn with_a_long_interval_a_restored_cluster_learns_that_the_original_runs() {
    let (store, config) = (Store::new(0), with_interval(3_600_000));
    let mut first = Cluster::new(&store, 1, config);
    first.run(2_000, 1);
    let mut second = Cluster::new(&store, 1, config).restored();
    for step in 0..3_000 {
        first.run(INTERVAL_MS, u64::from(step == 1_500));
        second.step();
    }
    order(&mut second, 0, Order::default());
    assert_eq!((timelines(&store), forks(&second)), (vec![1, 2], 1));
}

#[test]
fn an_idle_cluster_keeps_its_timeline_live_also_after_its_interval_was_lengthened() {
    for interval_ms in [INTERVAL_MS, 1_000, 3_600_000] {
        let store = Store::new(0);
        let mut cluster = Cluster::new(&store, 1, with_interval(INTERVAL_MS));
        cluster.run(2_000, 1);
        cluster.config = with_interval(interval_ms);
        cluster.restart_all();
        let silent_ms = || store.clock().unwrap() - store.catalog().stored_ms;
        for _ in 0..40 {
            cluster.run(1_000, 0);
            assert!(silent_ms() < silence_ms(INTERVAL_MS), "{interval_ms}");
        }
        assert_eq!(timelines(&store), [1]);
    }
}

#[test]
fn every_member_reports_that_a_base_or_a_segment_is_lost() {
    for part in ["/base/", ".seg"] {
        let store = Store::new(0);
        let mut cluster = started(&store, 3);
        store.denied.set(Some("/base/"));
        let lost = store.names(part).remove(0);
        store.objects.borrow_mut().remove(&lost);
        cluster.run(5_000, 1);
        assert!(
            cluster
                .nodes
                .iter()
                .all(|node| node.core.health().age_ms > 6_000)
        );
        store.denied.set(None);
        cluster.run(6_000, 1);
        cluster.check_newest();
        assert!(
            cluster
                .nodes
                .iter()
                .all(|node| node.core.health().age_ms < 1_000)
        );
    }
}

#[test]
fn no_member_reports_a_restorable_point_while_the_claim_is_damaged() {
    // The second change leaves valid JSON.
    for (old, new) in [("{", "["), (r#""member":1"#, r#""member":3"#)] {
        let (store, name) = (Store::new(0), "00000001/timeline.json");
        let mut cluster = started(&store, 3);
        let (json, stored_ms) = store.objects.borrow()[name].clone();
        let damaged = (
            str::from_utf8(&json).unwrap().replace(old, new).into(),
            stored_ms,
        );
        store.objects.borrow_mut().insert(name.to_owned(), damaged);
        cluster.run(2_000, 1);
        for status in cluster.nodes.iter().map(|node| node.core.status()) {
            assert_eq!(
                (status.failure, status.newest_ms),
                (Some(Kind::Damaged), None)
            );
        }
        cluster.check_newest();
        store.objects.borrow_mut().remove(name);
        cluster.check_newest();
        cluster.run(3_000, 1);
        cluster.check_newest();
        assert!(has_no_failure(&cluster) && cluster.nodes[0].core.health().age_ms < 1_000);
    }
}

#[test]
fn damage_is_found_without_a_key_and_starts_a_base() {
    let keys = tempfile::tempdir().unwrap();
    let (recipients, key) = new_key(keys.path(), "key");
    for part in ["/base/", ".pack"] {
        let store = Store::new(0);
        let mut cluster = Cluster::new(&store, 1, with_interval(INTERVAL_MS));
        cluster.recipients = recipients.clone();
        cluster.restart_all();
        cluster.run(2_000, 1);
        cluster.run(12_000, 0);
        flip(&store, &store.names(part)[0]);
        let restore = || {
            restore(
                &store,
                Identities::read(Some(&key)).unwrap(),
                Target::Newest,
                None,
            )
        };
        assert_eq!(restore().err().unwrap().kind, Kind::Damaged);
        cluster.run(14_000, 0);
        assert_eq!(
            cluster.check(&restore().unwrap()).revision,
            cluster.model.revision
        );
        assert_eq!((store.names("/base/").len(), failure(&cluster)), (2, None));
    }
}

#[test]
fn encryption_ends_only_on_an_order_and_a_new_key_restores_alone() {
    let (store, keys) = (Store::new(0), tempfile::tempdir().unwrap());
    let ((old, _), (new, key)) = (new_key(keys.path(), "old"), new_key(keys.path(), "new"));
    let mut cluster = Cluster::new(&store, 3, with_interval(INTERVAL_MS));
    (cluster.recipients, cluster.nodes[2].recipients) = (old, Some(Recipients::default()));
    cluster.restart_all();
    cluster.run(2_000, 1);
    cluster.elect(3);
    cluster.run(5_000, 1);
    assert_eq!(
        (cluster.uploaders(), cluster.nodes[2].core.status().failure),
        (vec![1], Some(Kind::Settings))
    );
    for name in store.names(".seg") {
        assert!(
            store.objects.borrow()[&name]
                .0
                .starts_with(b"age-encryption")
        );
    }

    cluster.nodes[2].recipients = Some(new.clone());
    cluster.restart(2);
    cluster.run(9_000, 1);
    let restored = restore(
        &store,
        Identities::read(Some(&key)).unwrap(),
        Target::Newest,
        None,
    );
    assert_eq!(
        cluster.check(&restored.unwrap()).revision,
        cluster.model.revision
    );

    let ends = Order {
        ends_encryption: true,
        ..Order::default()
    };
    assert!(matches!(order(&mut cluster, 2, ends), Standing::Refused(_)));
    (cluster.recipients, cluster.nodes[2].recipients) = (Recipients::default(), None);
    cluster.restart_all();
    cluster.run(3_000, 1);
    assert!(matches!(
        order(&mut cluster, 0, Order::default()),
        Standing::Refused(_)
    ));
    assert!(matches!(
        order(&mut cluster, 0, ends),
        Standing::Done { .. }
    ));
    cluster.run(3_000, 1);
    cluster.check_newest();
    assert!(has_no_failure(&cluster));
}

#[test]
fn an_order_ends_when_all_is_restorable_and_not_before() {
    let store = Store::new(0);
    let mut cluster = Cluster::new(&store, 3, with_interval(3_600_000));
    for at in [0, 2] {
        cluster.run(3_000, 1);
        let revision = cluster.model.revision;
        assert_eq!(
            order(&mut cluster, at, Order::default()),
            Standing::Done {
                timeline: 1,
                revision
            }
        );
        cluster.check_newest();
    }
    store.denied.set(Some("/base/"));
    let Standing::Running {
        ticket,
        failure: Some(_),
        ..
    } = order(&mut cluster, 0, Order::default())
    else {
        panic!("the order has no failure");
    };
    cluster.run(11_000, 0);
    assert_eq!(
        cluster.nodes[0].core.order(Order {
            ticket,
            ..Order::default()
        }),
        Standing::Unknown
    );
}

fn proving(store: &Store, size: u64) -> Cluster<'_> {
    let mut cluster = Cluster::new(store, size, with_interval(INTERVAL_MS));
    cluster.verify_interval_ms = Some(10_000);
    cluster.restart_all();
    cluster
}

#[test]
fn one_follower_proves_the_backup_once_in_each_interval() {
    let store = Store::new(0);
    let mut cluster = proving(&store, 3);
    cluster.run(39_000, 1);
    assert_eq!(cluster.provers, [2, 2, 2]);
    for health in cluster.nodes.iter().map(|node| node.core.health()) {
        assert!(health.proof.is_some() && health.check_ms.is_none() && health.unproven_ms < 10_000);
    }
}

#[test]
fn without_a_key_or_without_room_a_proof_claims_only_the_checksums() {
    let keys = tempfile::tempdir().unwrap();
    let (recipients, key) = new_key(keys.path(), "key");
    for (identity, has_room) in [(None, true), (Some(key.clone()), false), (Some(key), true)] {
        let store = Store::new(0);
        let (mut cluster, replays) = (proving(&store, 1), identity.is_some() && has_room);
        (cluster.recipients, cluster.identity, cluster.has_room) =
            (recipients.clone(), identity, has_room);
        cluster.restart_all();
        cluster.run(11_000, 1);
        let health = cluster.nodes[0].core.health();
        assert_eq!(
            (health.proof.is_some(), health.check_ms.is_some()),
            (replays, !replays)
        );
    }
}

#[test]
fn a_proof_that_finds_damage_fails_and_the_next_one_passes() {
    let store = Store::new(0);
    let mut cluster = proving(&store, 1);
    cluster.run(9_500, 1);
    flip(&store, store.names(".seg").last().unwrap());
    cluster.run(1_000, 1);
    let health = cluster.nodes[0].core.health();
    assert!(health.has_proof_failed && health.proof.is_none());
    cluster.run(3_000, 1);
    let health = cluster.nodes[0].core.health();
    assert!(!health.has_proof_failed && health.proof.is_some());
}

const PROVE: Order = Order {
    ticket: 0,
    takes_over: false,
    ends_encryption: false,
    proves: true,
};

#[test]
fn an_ordered_proof_ends_once_the_member_reports_it() {
    for (interval_ms, at) in [(None, 0), (Some(86_400_000), 2)] {
        let store = Store::new(0);
        let mut cluster = Cluster::new(&store, 3, config());
        cluster.verify_interval_ms = interval_ms;
        cluster.restart_all();
        // The test's nodes perform proofs only while this is set.
        cluster.verify_interval_ms = Some(0);
        cluster.run(3_000, 1);
        let plain = order(&mut cluster, at, Order::default());
        assert!(matches!(plain, Standing::Done { .. }) && cluster.provers.is_empty());
        let mut last = None;
        for _ in 0..2 {
            let ended = order(&mut cluster, at, PROVE);
            assert!(matches!(ended, Standing::Done { .. }), "{ended:?}");
            let proof = cluster.nodes[at].core.health().proof;
            assert!(proof > std::mem::replace(&mut last, proof));
        }
        cluster.run(20_000, 1);
        assert_eq!(cluster.provers, [cluster.nodes[at].id; 2]);
    }
}

#[test]
fn an_ordered_proof_clears_a_failed_one() {
    let store = Store::new(0);
    let mut cluster = proving(&store, 1);
    cluster.run(9_500, 1);
    flip(&store, store.names(".seg").last().unwrap());
    cluster.run(1_000, 1);
    assert!(cluster.nodes[0].core.health().has_proof_failed);
    let ended = order(&mut cluster, 0, PROVE);
    assert!(matches!(ended, Standing::Done { .. }), "{ended:?}");
    assert!(!cluster.nodes[0].core.health().has_proof_failed && has_no_failure(&cluster));
}

#[test]
fn an_ordered_proof_fails_without_a_restore() {
    let keys = tempfile::tempdir().unwrap();
    let (recipients, key) = new_key(keys.path(), "key");
    for (identity, reason) in [
        (None, "--backup-identity"),
        (Some(key), "only its checksums"),
    ] {
        let store = Store::new(0);
        let mut cluster = proving(&store, 1);
        (cluster.recipients, cluster.identity) = (recipients.clone(), identity);
        cluster.has_room = false;
        cluster.restart_all();
        cluster.run(3_000, 1);
        let ended = order(&mut cluster, 0, PROVE);
        assert!(
            matches!(&ended, Standing::Refused(text) if text.contains(reason)),
            "{ended:?}"
        );
    }
}

#[test]
fn an_abandoned_order_has_no_later_proof() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.verify_interval_ms = Some(0);
    store.denied.set(Some("/base/"));
    cluster.nodes[0].core.order(PROVE);
    cluster.run(11_000, 1);
    store.denied.set(None);
    cluster.run(20_000, 1);
    assert!(cluster.provers.is_empty());
}

/// The figures in docs/dev/backup.md are these, for a day.
#[test]
fn the_requests_of_ten_minutes_are_as_documented() {
    for (size, writes, puts, others) in [
        (1, 0, 10, 80),
        (3, 0, 10, 120),
        (1, 1, 1_220, 950),
        (3, 1, 1_220, 1_430),
    ] {
        let store = Store::new(0);
        let mut cluster = Cluster::new(&store, size, with_interval(1_000));
        let mut run = |seconds, writes| {
            for _ in 0..seconds {
                cluster.run(INTERVAL_MS, writes);
                cluster.run(900, 0);
            }
        };
        run(5, 1);
        run(180, writes);
        store.writes.set(0);
        store.other_requests.set(0);
        run(600, writes);
        assert_eq!(
            (store.writes.get(), store.other_requests.get()),
            (puts, others)
        );
    }
}

#[test]
fn a_store_that_keeps_nothing_is_a_failure_and_the_age_grows() {
    for (size, writes) in [(1, 1), (3, 1), (1, 0)] {
        let store = Store::new(0);
        let mut cluster = started(&store, size);
        store.swallowed.set(Some("/"));
        cluster.run(200 * INTERVAL_MS, writes);
        for step in 0..100 {
            cluster.run(INTERVAL_MS, writes);
            assert!(failure(&cluster).is_some(), "{size} {writes} {step}");
            let ages = cluster.nodes.iter().map(|it| it.core.health().age_ms);
            assert!(
                ages.min() >= Some(200 * INTERVAL_MS),
                "{size} {writes} {step}"
            );
        }
        store.swallowed.set(None);
        cluster.run(1_500 * INTERVAL_MS, 1);
        assert_eq!(failure(&cluster), None);
        cluster.check_newest();
    }
}

#[test]
fn points_expire_while_the_store_takes_no_object() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    cluster.run(RETENTION_MS, 1);
    assert!(store.names("/base/").len() > 1);
    store.denied.set(Some("/"));
    cluster.run(10 * RETENTION_MS, 1);
    assert_eq!(store.names("/base/").len(), 1);
}

#[test]
fn an_archive_that_has_lost_all_but_its_claim_and_notes_is_not_empty() {
    let store = Store::new(0);
    Cluster::new(&store, 1, config()).run(2_000, 0);
    let is_left = |name: &String, _: &mut _| name.contains("/note/") || name.ends_with(".json");
    store.objects.borrow_mut().retain(is_left);
    let archive = Archive::open_outline(&store, Identities::default(), Path::new("")).unwrap();
    assert_eq!(archive.is_empty(), Ok(false));
}

#[test]
fn an_archive_that_is_mounted_late_is_not_changed_by_an_empty_cluster() {
    // The empty cluster's log is shorter than the archive's, or longer.
    for (size, before_mount_ms) in [(1, 300), (1, 1_050), (1, 8_000), (3, 7_130)] {
        let store = Store::new(0);
        store.is_directory.set(true);
        started(&store, size).run(3_000, 1);
        let mounted = store.objects.take();
        let mut empty = Cluster::new(&store, size, config());
        empty.run(before_mount_ms, 1);
        store.objects.replace(mounted.clone());
        empty.run(3 * RETENTION_MS, 1);
        assert_eq!(store.names(""), Vec::from_iter(mounted.into_keys()));
        assert_eq!(failure(&empty), Some(Kind::Foreign));
    }
}

#[test]
fn the_newest_point_is_refused_if_a_note_tells_of_a_later_one() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    let before = store.objects.borrow().clone();
    cluster.run(RETENTION_MS / 2, 1);
    let mut objects = store.objects.take();
    objects.retain(|name, _| name.contains("/note/"));
    objects.extend(before);
    store.objects.replace(objects);
    let error = restore(&store, Identities::default(), Target::Newest, None).err();
    assert_eq!(error.map(|it| it.kind), Some(Kind::Damaged));
}

#[test]
fn the_newest_point_is_refused_if_the_log_after_the_newest_base_is_lost() {
    for (bases, keeps_earlier) in [(1, false), (2, false), (2, true)] {
        let store = Store::new(0);
        let mut cluster = Cluster::new(&store, 1, with_interval(INTERVAL_MS));
        cluster.run(1_000, bases - 1);
        if bases > 1 {
            order(&mut cluster, 0, Order::default());
        }
        let (earlier, revision) = (store.names("/log/"), cluster.model.revision);
        cluster.run(INTERVAL_MS, 20);
        let is_left = |name: &String, _: &mut _| {
            !name.contains("/log/") || keeps_earlier && earlier.contains(name)
        };
        store.objects.borrow_mut().retain(is_left);
        let restore = |target| restore(&store, Identities::default(), target, None);
        let text = restore(Target::Newest).err().unwrap().text;
        assert!(
            text.contains("00000001/note/reach-") && text.contains("--to-revision"),
            "{text}"
        );
        cluster.check(&restore(Target::Revision(revision)).unwrap());
    }
}

#[test]
fn base_snapshots_of_the_same_state_expire() {
    let store = Store::new(0);
    let mut cluster = started(&store, 1);
    for _ in 0..3 {
        let ended = order(&mut cluster, 0, Order::default());
        assert!(matches!(ended, Standing::Done { .. }));
    }
    cluster.run(3 * RETENTION_MS, 0);
    assert_eq!(store.names("/base/").len(), 1);
}
