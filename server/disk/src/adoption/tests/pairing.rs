//! A WAL, a backend and snapshot files that do not agree.

use super::raft_state::{assert_refused, change};
use super::*;
use rusd_proto::conf_change::{Change, founder};

/// As `history`, in a cluster with other founders.
fn founded_by(ids: &[u64], last: u64) -> Vec<Entry> {
    let add = |(id, index): (&u64, u64)| {
        let data = founder(member(*id, false));
        entry(index, 1, EntryType::EntryConfChange, data)
    };
    let mut entries: Vec<_> = ids.iter().zip(1..).map(add).collect();
    let index = ids.len() as u64 + 1;
    let version = history("3.6.0", 2).pop().unwrap();
    entries.push(Entry { index, ..version });
    [entries, puts(index + 1..=last, 1)].concat()
}

#[test]
fn the_wal_of_another_cluster_is_refused() {
    for (logged, listed, reason) in [
        (&[MEMBER][..], &[0xb2][..], "does not list that member"),
        (&[MEMBER, 0xb2], &[MEMBER, 0xc3], "has a member b2"),
        (&[MEMBER], &[MEMBER, 0xc3], "never added the member c3"),
    ] {
        let mut etcd = Etcd::with(&founded_by(logged, 9));
        etcd.backend("db", &founded_by(listed, 6));
        assert_refused(&etcd, reason);
        // The backend is then older than the WAL's snapshot.
        if listed != [MEMBER, 0xc3] || logged.len() > 1 {
            assert_refused(etcd.snapshot(&founded_by(logged, 9)), reason);
        }
    }
}

#[test]
fn the_wal_of_another_member_is_refused() {
    let etcd = Etcd::with(&founded_by(&[MEMBER, 0xb2], 6));
    let check = |id: u64| {
        let flag = format!("--initial-advertise-peer-urls=http://127.0.0.1:{id}");
        etcd.check(&[&flag]).map(drop)
    };
    let error = check(0xb2).unwrap_err().to_string();
    assert!(error.contains("are those of member b2"), "{error}");
    check(MEMBER).unwrap();
    check(7).unwrap();
}

#[test]
fn a_member_whose_addition_is_not_applied_yet_is_adopted() {
    let before = founded_by(&[0xb2], 5);
    let added = change(6, MEMBER, Change::add(member(MEMBER, true)));
    let mut etcd = Etcd::with(&before);
    assert_refused(&etcd, "until it has caught up");
    assert!(has_state(
        &etcd.append(&[added]).adopt(&[]).unwrap(),
        &before
    ));
}

#[test]
fn a_file_that_etcd_ignores_is_no_part_of_the_wal() {
    let etcd = Etcd::with(&history("3.6.0", 5));
    for name in ["._0000000000000000-0000000000000000.wal", "copy.wal"] {
        fs::write(places(&etcd.layout).wal.join(name), "other").unwrap();
    }
    assert!(has_state(&etcd.adopt(&[]).unwrap(), &history("3.6.0", 5)));
}

#[test]
fn a_damaged_snap_file_of_etcd_3_5_is_passed_over_only_if_the_wal_shows_no_v2_key() {
    let mut v2_put = Vec::new();
    bytes_field::encode(2, &b"PUT".to_vec(), &mut v2_put);
    bytes_field::encode(3, &b"/1/key".to_vec(), &mut v2_put);
    let entries = history("3.5.0", 9);
    for (v2_write, is_purged, refusal) in [
        (None, false, None),
        (Some(6), false, Some("it has keys of the v2 API")),
        // The older file shows that this key has been deleted.
        (Some(3), false, None),
        (None, true, Some("may have held keys of the v2 API")),
    ] {
        let mut logged = entries.clone();
        if let Some(at) = v2_write {
            logged[at].data = v2_put.clone().into();
        }
        let mut etcd = Etcd::new(None);
        etcd.append(&logged[..7]).snapshot(&entries[..5]).cut();
        etcd.append(&logged[7..]).hard_state(1, MEMBER, 9);
        etcd.snapshot(&entries).backend("db", &entries);
        let Places { snap, wal, .. } = places(&etcd.layout);
        fs::write(snap.join(format!("{:016x}-{:016x}.snap", 1, 9)), "x").unwrap();
        if is_purged {
            fs::remove_file(wal.join(format!("{0:016x}-{0:016x}.wal", 0))).unwrap();
        }
        match refusal {
            Some(reason) => assert_refused(&etcd, reason),
            None => assert!(has_state(&etcd.adopt(&[]).unwrap(), &entries)),
        }
    }
}
