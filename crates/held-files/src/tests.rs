//! Deletes, moves and replaces real files.
#![allow(clippy::unwrap_used)]

use super::*;
use std::fs::{self, File};
use std::sync::mpsc::{Receiver, sync_channel};

struct Member {
    watch: Watch,
    woken: Receiver<()>,
    dir: PathBuf,
    aside: PathBuf,
    _base: tempfile::TempDir,
}

fn member() -> Member {
    let (base, (wake, woken)) = (tempfile::tempdir().unwrap(), sync_channel(1));
    let dir = base.path().join("data");
    fs::create_dir(&dir).unwrap();
    Member {
        watch: Watch::start(vec![dir.clone()], move || _ = wake.try_send(())).unwrap(),
        woken,
        dir,
        aside: base.path().join("data.old"),
        _base: base,
    }
}

#[test]
fn a_replaced_directory_is_refused_before_any_poll() {
    let member = member();
    let file = member.dir.join("new");
    check(&file).unwrap();
    fs::rename(&member.dir, &member.aside).unwrap();
    fs::create_dir(&member.dir).unwrap();
    assert!(check(&file).is_err() && member.woken.try_recv().is_ok());
    check(&member.aside.join("new")).unwrap();
    drop(member.watch);
    check(&file).unwrap();
}

#[test]
fn a_deleted_file_is_missing_unless_it_was_released() {
    let member = member();
    let [purged, deleted] = ["1", "2"].map(|name| member.dir.join(name));
    let _open = [&purged, &deleted].map(|it| (File::create(it).unwrap(), hold(it).unwrap()));
    release(&purged);
    fs::remove_file(&purged).unwrap();
    assert_eq!(member.watch.poll(), None);
    fs::remove_file(&deleted).unwrap();
    assert_eq!(member.watch.poll().as_ref(), Some(&deleted));
    File::create(&deleted).unwrap();
    assert_eq!(member.watch.poll(), Some(deleted));
    assert!(check(&purged).is_err());
}

#[test]
fn an_io_error_changes_no_verdict() {
    let member = member();
    fs::rename(&member.dir, &member.aside).unwrap();
    for was_missing in [false, true] {
        // A link to itself fails with ELOOP.
        std::os::unix::fs::symlink(&member.dir, &member.dir).unwrap();
        assert_eq!(member.watch.poll().is_some(), was_missing);
        fs::remove_file(&member.dir).unwrap();
        assert!(member.watch.poll().is_some());
    }
}

#[test]
fn a_wait_ends_when_the_directory_returns_or_the_member_stops() {
    for returns in [true, false] {
        let member = member();
        fs::rename(&member.dir, &member.aside).unwrap();
        let dir = member.dir.clone();
        let waiter = std::thread::spawn(move || wait(&dir));
        member.woken.recv().unwrap();
        match returns {
            true => fs::rename(&member.aside, &member.dir).unwrap(),
            false => member.watch.end_waits(),
        }
        assert_eq!(member.watch.poll().is_none(), returns);
        assert_eq!(waiter.join().unwrap().is_ok(), returns);
    }
}

#[test]
fn files_that_have_returned_still_explain_a_failure() {
    let member = member();
    let failure = attempt(&member.dir, || {
        fs::rename(&member.dir, &member.aside).unwrap();
        let checked = check(&member.dir);
        fs::rename(&member.aside, &member.dir).unwrap();
        assert_eq!(member.watch.poll(), None);
        checked.map_err(drop)
    });
    assert!(failure.unwrap_err().lacked_files);
    let unrelated = attempt(&member.dir, || Err::<(), _>(()));
    assert!(!unrelated.unwrap_err().lacked_files);
}

#[test]
fn overwritten_files_never_return() {
    let member = member();
    let file = member.dir.join("file");
    member.watch.note_overwritten(&file);
    assert_eq!(member.watch.poll(), Some(file));
    assert!(check(&member.dir.join("new")).is_err());
}
