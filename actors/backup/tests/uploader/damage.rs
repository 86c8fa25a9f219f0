//! A restore from a bad archive fails, and names the object and the last good point.

use crate::cluster::{Cluster, apply, config, put, restore};
use crate::store::{EPOCH_MS, Store};
use age::pq::Identity;
use age::secrecy::ExposeSecret;
use rusd_backup_archive::segment::{Entry, write_idle};
use rusd_backup_archive::{
    Archive, Claim, Identities, KeyRange, Lines, LogObject, Objects, Recipients, Shape, Target,
};
use rusd_model::request;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::ids::RequestId;
use rusd_proto::request::encode;
use std::io::Write;

fn keys(identity: &Identity) -> Identities {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(file, "{}", identity.to_string().expose_secret()).unwrap();
    Identities::read(Some(file.path())).unwrap()
}

/// An archive of one base, one pack, some segments and an idle object.
fn filled<'a>(store: &'a Store, identity: Option<&Identity>) -> (Cluster<'a>, Vec<LogObject>) {
    let mut config = config();
    config.policy.retention_ms = None;
    let mut cluster = Cluster::new(store, 1, config);
    let recipients = Vec::from_iter(identity.map(|it| it.to_public().to_string()));
    cluster.recipients = Recipients::parse(&recipients).unwrap();
    cluster.restart_all();
    cluster.run(500, 3);
    cluster.run(12_000, 0);
    cluster.run(500, 3);
    cluster.run(200, 0);
    let catalog = store.catalog();
    let chain = catalog.timeline(1).chain(catalog.windows()[0].start.index);
    assert_eq!((chain[0].shape, chain.len()), (Shape::Pack, 6));
    (cluster, chain)
}

fn refusal(store: &Store, keys: Identities) -> String {
    let restored = restore(store, keys, Target::Newest, None);
    restored.err().expect("the restore has succeeded").text
}

#[test]
fn an_encrypted_archive_is_merged_without_the_key_and_restored_only_with_it() {
    let (store, identity) = (Store::new(0), Identity::generate());
    let (cluster, _) = filled(&store, Some(&identity));
    let restored = restore(&store, keys(&identity), Target::Newest, None).unwrap();
    assert_eq!(cluster.check(&restored).revision, cluster.model.revision);
    let base = store.catalog().timeline(1).bases[0].name();
    for keys in [Identities::default(), keys(&Identity::generate())] {
        let text = refusal(&store, keys);
        assert!(
            text.contains(&base) && text.contains("--backup-identity"),
            "{text}"
        );
    }
}

#[test]
fn every_altered_or_truncated_object_is_named() {
    for identity in [None, Some(Identity::generate())] {
        let store = Store::new(0);
        let (_, chain) = filled(&store, identity.as_ref());
        let base = store.catalog().timeline(1).bases[0].name();
        for name in [base, chain[0].name(), chain[5].name()] {
            let whole = store.objects.borrow()[&name].clone();
            let length = whole.0.len();
            for (at, is_cut) in [
                (0, true),
                (length - 1, true),
                (5, false),
                (length / 2, false),
                (length - 1, false),
            ] {
                let mut bytes = whole.0.to_vec();
                bytes[at] ^= 0x10;
                bytes.truncate(if is_cut { at } else { length });
                store
                    .objects
                    .borrow_mut()
                    .insert(name.clone(), (bytes.into(), 0));
                let text = refusal(&store, identity.as_ref().map(keys).unwrap_or_default());
                assert!(
                    text.contains(&name)
                        && ["restorable state", "header is damaged"]
                            .iter()
                            .any(|it| text.contains(it)),
                    "{at} {is_cut}: {text}"
                );
            }
            store.objects.borrow_mut().insert(name, whole);
        }
    }
}

#[test]
fn a_missing_segment_is_noticed_even_if_it_is_the_last() {
    for at in [2, 5] {
        let store = Store::new(0);
        let (cluster, chain) = filled(&store, None);
        store.objects.borrow_mut().remove(&chain[at].name());
        let (text, good) = (
            refusal(&store, Identities::default()),
            chain[at - 1].tip.point,
        );
        let entries = format!(
            "entries {} to {} is missing",
            good.index + 1,
            chain[at].last()
        );
        assert!(
            text.contains(&entries) && text.contains(&good.to_string()),
            "{text}"
        );
        let restored = restore(
            &store,
            Identities::default(),
            Target::Revision(good.revision),
            None,
        );
        assert_eq!(cluster.check(&restored.unwrap()).revision, good.revision);
    }
}

#[test]
fn a_missing_base_and_a_later_format_are_refused_but_the_claim_has_a_copy() {
    let store = Store::new(0);
    let (cluster, _) = filled(&store, None);
    let (base, claim) = (
        store.catalog().timeline(1).bases[0].name(),
        "00000001/timeline.json",
    );
    store
        .objects
        .borrow_mut()
        .insert(claim.to_owned(), (r#"{"format":2}"#.into(), 0));
    assert!(refusal(&store, Identities::default()).contains("archive format 2"));
    store.objects.borrow_mut().remove(claim);
    cluster.check_newest();
    store.objects.borrow_mut().remove(&base);
    assert!(refusal(&store, Identities::default()).contains("has no base snapshot"));
}

#[test]
fn a_newer_timeline_without_a_base_is_passed_over_only_if_it_has_no_newer_data() {
    let (store, scratch) = (Store::new(0), std::env::temp_dir());
    let (cluster, chain) = filled(&store, None);
    let is_empty = || Archive::open_outline(&store, Identities::default(), &scratch)?.is_empty();
    let is_refused = || refusal(&store, Identities::default()).contains("--timeline 1");
    let mut claim = Claim {
        timeline: 2,
        is_restored: true,
        start: chain[5].tip,
        ..Claim::read(&store, 1).unwrap()
    };
    claim.write(&store).unwrap();
    cluster.check_newest();
    let idle = write_idle(&store, 2, claim.start, 1).unwrap();
    assert!(is_refused());
    store.delete(&[idle.name()]).unwrap();
    (claim.timeline, claim.is_restored) = (3, false);
    claim.write(&store).unwrap();
    assert!(is_refused());

    for revision in [1, 2] {
        store.objects.borrow_mut().clear();
        claim.start.point.revision = revision;
        claim.write(&store).unwrap();
        assert_eq!(is_empty(), Ok(revision == 1));
    }
    store.objects.borrow_mut().clear();
    let later = r#"{"format":2}"#;
    store
        .create("00000001/timeline.json", later.into())
        .unwrap();
    assert!(is_empty().unwrap_err().text.contains("archive format 2"));
    assert!(refusal(&store, Identities::default()).contains("archive format 2"));
}

#[test]
fn swapped_renamed_and_foreign_objects_are_refused() {
    let (store, other) = (Store::new(0), Store::new(1));
    let ((_, chain), (_, foreign)) = (filled(&store, None), filled(&other, None));
    let own = store.objects.borrow_mut().remove(&chain[2].name()).unwrap();
    let (crc, later) = (
        chain[3].crc,
        store.objects.borrow()[&chain[3].name()].clone(),
    );
    for (object, stored, reason) in [
        (chain[2], later.clone(), "checksum"),
        (
            LogObject { crc, ..chain[2] },
            later,
            "other entries than its name says",
        ),
        (
            foreign[2],
            other.objects.borrow()[&foreign[2].name()].clone(),
            "another timeline or archive",
        ),
    ] {
        store.objects.borrow_mut().insert(object.name(), stored);
        let (text, good) = (
            refusal(&store, Identities::default()),
            chain[1].tip.point.to_string(),
        );
        assert!(
            [&object.name(), reason, &good]
                .iter()
                .all(|it| text.contains(it)),
            "{text}"
        );
        store.objects.borrow_mut().remove(&object.name());
    }
    store.objects.borrow_mut().insert(chain[2].name(), own);
    for target in [
        Target::Time(EPOCH_MS),
        Target::Time(EPOCH_MS + 60_000),
        Target::Revision(9_999),
    ] {
        let text = restore(&store, Identities::default(), target, None)
            .err()
            .unwrap()
            .text;
        assert!(
            text.contains("outside the restorable windows") && text.contains("restorable state"),
            "{text}"
        );
    }
}

#[test]
fn verify_finds_a_member_whose_data_differs_from_its_log() {
    let (store, scratch) = (Store::new(0), std::env::temp_dir());
    let mut cluster = Cluster::new(&store, 1, config());
    cluster.run(1_000, 1);
    cluster.commit(Some(put(99, 1, 0)));
    let wrong = Entry {
        term: 1,
        is_conf_change: false,
        data: encode(RequestId(1), put(99, 2, 0)),
    };
    apply(&mut cluster.nodes[0].machine, &wrong);
    cluster.run(6_000, 0);
    let mut archive = Archive::open(&store, Identities::default(), &scratch).unwrap();
    let text = archive.verify(None, &|_| {}).unwrap_err().text;
    assert!(text.contains("the HashKV differs"), "{text}");
}

#[test]
fn history_has_compacted_changes_and_survives_a_merge_during_the_replay() {
    let (store, scratch) = (Store::new(0), std::env::temp_dir());
    let (mut cluster, _) = filled(&store, None);
    cluster.run(3_000, 3);
    let mut archive = Archive::open_outline(&store, Identities::default(), &scratch).unwrap();
    cluster.run(12_000, 0);
    let mut found = Vec::new();
    let history = archive.history(&KeyRange::prefix("k"), (None, 0), &|_| {}, &mut |change| {
        found.push((
            change.kv.mod_revision,
            (!change.is_delete).then_some(change.kv),
        ));
    });
    history.unwrap();
    let events = cluster.model.events().iter();
    assert_eq!(
        found,
        events
            .map(|it| (it.revision, it.kv.clone()))
            .collect::<Vec<_>>()
    );
    assert!(cluster.model.compacted > 2);
}

#[test]
fn a_replay_deletes_in_bulk_and_its_history_has_each_deleted_key() {
    const KEYS: u64 = 10_000;
    let (store, scratch) = (Store::new(0), std::env::temp_dir());
    let mut cluster = Cluster::new(&store, 1, config());
    cluster.run(1_000, 0);
    let operation = |key| pb::RequestOp {
        request: put(key, 0, 0).put.map(pb::request_op::Request::RequestPut),
    };
    for first in (0..KEYS).step_by(1_000) {
        cluster.commit(Some(request::txn(pb::TxnRequest {
            success: (first..first + 1_000).map(operation).collect(),
            ..pb::TxnRequest::default()
        })));
    }
    cluster.commit(Some(request::delete(pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    })));
    cluster.commit(Some(put(999, 1, 0)));
    cluster.run(3_000, 0);
    cluster.check_newest();
    let mut archive = Archive::open(&store, Identities::default(), &scratch).unwrap();
    archive.verify(None, &|_| {}).unwrap();
    let mut found = Vec::new();
    let history = archive.history(
        &KeyRange::prefix("k999"),
        (None, 0),
        &|_| {},
        &mut |change| {
            found.push((
                change.kv.mod_revision,
                change.kv.key.to_vec(),
                change.is_delete,
            ));
        },
    );
    history.unwrap();
    let events = cluster.model.events().iter();
    let events = events.filter(|it| it.key.starts_with(b"k999"));
    let expected: Vec<_> = events
        .map(|it| (it.revision, it.key.to_vec(), it.kv.is_none()))
        .collect();
    assert_eq!((found.len(), found), (23, expected));
}

#[test]
fn a_stored_claim_with_an_interval_is_read() {
    let store = Store::new(0);
    let claim = r#"{"format":1,"timeline":1,"id":3992259397231403192,"cluster":14841639068965178418,
        "member":10276657743932975437,"is_restored":false,
        "start":{"point":{"index":1,"time_ms":1799544128000,"revision":1},"anchor":{"index":0,"request":0}},
        "crc":2999574836,"descent":[{"links":[],"retention_ms":604800000},193357849],"interval_ms":100}"#;
    store
        .create("00000001/timeline.json", claim.into())
        .unwrap();
    let lines = Lines::read(&store, &store.catalog(), &Lines::default()).unwrap();
    assert_eq!(
        (lines.interval_ms(1), lines.retention_ms(1)),
        (Some(100), Some(604_800_000))
    );
}

#[test]
fn a_stored_claim_with_a_checksum_and_a_stored_reach_note_are_read() {
    let store = Store::new(0);
    let claim = r#"{"format":1,"timeline":1,"id":17300053856597411916,"cluster":14841639068965178418,
        "member":10276657743932975437,"is_restored":false,
        "start":{"point":{"index":4,"time_ms":1798435384833,"revision":1},
        "anchor":{"index":4,"request":7587899871670952450}},"crc":2771436018}"#;
    store
        .create("00000001/timeline.json", claim.into())
        .unwrap();
    store
        .create("00000001/note/reach-4000-9", "".into())
        .unwrap();
    Claim::read(&store, 1).unwrap();
    let inventory = rusd_backup_archive::Inventory::new(store.list(None).unwrap());
    let note = inventory.notes(1).next().unwrap();
    assert_eq!(
        (note.time_ms, note.remark),
        (4_000, rusd_backup_archive::Remark::Reach { index: 9 })
    );
}
