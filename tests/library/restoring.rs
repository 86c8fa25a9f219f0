//! A restore that fails at its last step leaves its directories empty.

use rusd::disk::Restoring;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{ClusterId, MemberId};
use rusd_storage::LogPosition;
use rusd_storage::engine::{EngineKind, EngineOptions};
use std::fs;

#[test]
fn a_restore_that_cannot_finish_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (data, wal) = (dir.path().join("data"), dir.path().join("wal"));
    let restoring =
        Restoring::begin(&data, Some(&wal), &EngineOptions::new(EngineKind::Store)).unwrap();
    // This file is written last, after the log.
    fs::create_dir(data.join("member/snap/db/IDENTITY")).unwrap();
    let members = vec![Member {
        id: 1,
        ..Member::default()
    }];
    let applied = LogPosition { index: 5, term: 1 };
    restoring
        .finish(ClusterId(1), MemberId(1), members, applied)
        .unwrap_err();
    // The restore did not make that directory, so it stays. `remove_dir` fails if anything else does.
    for kept in data.join("member/snap/db/IDENTITY").ancestors().take(4) {
        fs::remove_dir(kept).unwrap();
    }
    assert_eq!(
        [data, wal].map(|it| fs::read_dir(it).unwrap().count()),
        [0, 0]
    );
}
