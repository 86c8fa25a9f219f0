//! What a failed restore leaves in its directories.

use rusd::disk::{DataDir, Restoring};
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

#[test]
fn after_an_io_error_only_another_restore_can_use_the_directory() {
    let (dir, options) = (
        tempfile::tempdir().unwrap(),
        EngineOptions::new(EngineKind::Store),
    );
    let (data, live) = (dir.path().join("data"), dir.path().join("live"));
    let eio = || std::io::Error::from_raw_os_error(5);
    for error in [eio(), std::io::Error::other("the next source is damaged")] {
        let attempt = || {
            let restoring = Restoring::begin(&data, None, &options).unwrap();
            restoring.abandon().unwrap();
            Err(error)
        };
        Restoring::guard(&data, attempt).unwrap_err();
        let refusal = DataDir::open(&data, None).unwrap_err();
        assert!(refusal.to_string().contains("was not finished"));
    }
    DataDir::open(&live, None).unwrap();
    Restoring::guard(&live, || Err(eio())).unwrap_err();
    DataDir::open(&live, None).unwrap();
}
