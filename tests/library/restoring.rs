//! What a failed restore leaves in its directories.

use rusd_disk::{DataDir, OfflineError, Restoring};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{ClusterId, MemberId};
use rusd_raft::{Log, LogConfig};
use rusd_storage::LogPosition;
use rusd_storage::engine::{EngineKind, EngineOptions};
use std::ffi::OsString;
use std::fs;
use std::path::Path;

fn begin(data: &Path, wal: Option<&Path>) -> Result<Restoring, OfflineError> {
    Restoring::begin(data, wal, &EngineOptions::new(EngineKind::Store))
}

fn finish(restoring: Restoring) -> Result<(), OfflineError> {
    let members = vec![Member {
        id: 1,
        ..Member::default()
    }];
    let applied = LogPosition { index: 5, term: 1 };
    restoring.finish(ClusterId(1), MemberId(1), members, applied, &[])
}

fn names(dir: &Path) -> Vec<OsString> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names = Vec::from_iter(entries.map(|it| it.unwrap().file_name()));
    names.sort();
    names
}

fn is_refused(data: &Path) -> bool {
    DataDir::open(data, None).is_err_and(|it| it.to_string().contains("was not finished"))
}

#[test]
fn a_restore_that_cannot_finish_leaves_only_its_mark() {
    let dir = tempfile::tempdir().unwrap();
    let (data, wal) = (dir.path().join("data"), dir.path().join("wal"));
    let restoring = begin(&data, Some(&wal)).unwrap();
    // This file is written last, after the log.
    fs::create_dir(data.join("member/snap/db/IDENTITY")).unwrap();
    finish(restoring).unwrap_err();
    // The restore did not make that directory, so it stays. `remove_dir` fails if anything else does.
    for kept in data.join("member/snap/db/IDENTITY").ancestors().take(3) {
        fs::remove_dir(kept).unwrap();
    }
    assert_eq!(names(&data.join("member")), ["LOCK", "RESTORING"]);
    assert!(names(&wal).is_empty());
}

#[test]
fn only_a_directory_without_data_is_marked() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::create_dir(path("with a guest")).unwrap();
    fs::write(path("with a guest/backup.db"), "").unwrap();
    drop(DataDir::open(&path("never served"), None).unwrap());
    for name in ["absent", "with a guest", "never served"] {
        assert!(Restoring::mark(&path(name), None).unwrap().is_some());
        assert!(is_refused(&path(name)), "{name}");
    }
    let _running = DataDir::open(&path("in use"), None).unwrap();
    finish(begin(&path("restored"), None).unwrap()).unwrap();
    fs::create_dir_all(path("etcd/member/snap")).unwrap();
    fs::write(path("etcd/member/snap/db"), "").unwrap();
    for name in ["in use", "restored", "etcd"] {
        let before = names(&path(name).join("member"));
        assert_eq!(Restoring::mark(&path(name), None).unwrap(), None);
        assert!(begin(&path(name), None).is_err());
        assert_eq!(names(&path(name).join("member")), before);
    }
}

#[test]
fn a_restore_can_be_repeated_wherever_it_has_ended() {
    for wal in [None, Some("wal"), Some("data/wal"), Some("data/member/wal")] {
        let dir = tempfile::tempdir().unwrap();
        let (data, wal) = (dir.path().join("data"), wal.map(|it| dir.path().join(it)));
        let begin = || begin(&data, wal.as_deref());
        begin().unwrap().abandon().unwrap();
        assert!(is_refused(&data));

        let killed = begin().unwrap();
        assert!(begin().err().unwrap().is_in_use());
        let text = fs::read(data.join("member/RESTORING")).unwrap();
        drop(killed);
        assert!(is_refused(&data));

        // It is killed just before it deletes the mark.
        finish(begin().unwrap()).unwrap();
        fs::write(data.join("member/RESTORING"), text).unwrap();
        finish(begin().unwrap()).unwrap();
        DataDir::open(&data, wal.as_deref()).unwrap();
    }
}

#[test]
fn data_that_was_copied_into_a_marked_directory_stays() {
    let dir = tempfile::tempdir().unwrap();
    let (data, mark) = (dir.path(), dir.path().join("member/RESTORING"));
    finish(begin(data, None).unwrap()).unwrap();
    let assert_stays = |text: &str| {
        fs::write(&mark, text).unwrap();
        let error = begin(data, None).err().unwrap();
        assert!(error.to_string().contains("not empty"), "{error}");
        assert!(data.join("member/snap/db/CURRENT").exists());
    };
    assert_stays("");
    let mut log = Log::open(LogConfig::new(data.join("member/wal"))).unwrap();
    log.begin_incarnation(7).unwrap();
    drop(log);
    assert_stays("rusdutl\n");
}
