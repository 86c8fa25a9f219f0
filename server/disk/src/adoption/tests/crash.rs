//! Adoptions that are interrupted.

use super::*;
use crate::Stopped;
use switch::{perform, remainder};

/// A member with two WAL files, whose staging is complete.
fn staged(wal_dir: Option<&str>) -> (Etcd, Vec<Entry>) {
    let (mut etcd, entries) = (Etcd::new(wal_dir), history("3.7.0", 5));
    etcd.append(&entries).cut().hard_state(1, MEMBER, 5);
    etcd.snapshot(&entries).backend("db", &entries);
    etcd.check(&[])
        .unwrap()
        .stage(Inheritance::default())
        .unwrap();
    (etcd, entries)
}

fn copy(etcd: &Etcd) -> (TempDir, Layout) {
    let (from, to) = (etcd.dir.path(), tempfile::tempdir().unwrap());
    for path in tree(from) {
        if from.join(&path).is_dir() {
            fs::create_dir(to.path().join(path)).unwrap();
        } else {
            fs::copy(from.join(&path), to.path().join(&path)).unwrap();
        }
    }
    let moved = |path: &Path| to.path().join(path.strip_prefix(from).unwrap());
    let wal_dir = etcd.layout.wal_dir.as_deref().map(moved);
    let layout = Layout::new(&moved(&etcd.layout.root), wal_dir.as_deref());
    (to, layout)
}

/// The positions of the operations that a power loss may undo, because a directory of theirs was not synced since.
fn unsynced(done: &[Operation]) -> Vec<usize> {
    let is_synced = |path: &Path, at: usize| {
        done[at..].iter().any(|later| match later {
            Operation::Sync(dir) | Operation::Write { dir, .. } => path.parent() == Some(dir),
            _ => false,
        })
    };
    let may_be_lost = |&at: &usize| match &done[at] {
        Operation::Create(path) | Operation::Remove(path) => !is_synced(path, at),
        Operation::Rename(from, to) => !is_synced(from, at) || !is_synced(to, at),
        Operation::Write { .. } | Operation::Sync(_) => false,
    };
    (0..done.len()).filter(may_be_lost).collect()
}

/// Each set of changes that a kill or a power loss can leave, as positions in the plan.
fn survivors(plan: &[Operation]) -> std::collections::BTreeSet<Vec<usize>> {
    let mut all = std::collections::BTreeSet::new();
    for end in 0..=plan.len() {
        let unsynced = unsynced(&plan[..end]);
        for lost in 0..1u32 << unsynced.len() {
            let is_lost =
                |at| (0..unsynced.len()).any(|bit| lost >> bit & 1 == 1 && unsynced[bit] == at);
            let survives = |&at: &usize| !matches!(plan[at], Operation::Sync(_)) && !is_lost(at);
            all.insert((0..end).filter(survives).collect());
        }
    }
    all
}

#[test]
fn a_kill_or_a_power_loss_at_any_step_leaves_etcds_directory_or_one_that_a_start_finishes() {
    for wal_dir in [None, Some("wal")] {
        let (etcd, entries) = staged(wal_dir);
        let (before, (whole, layout)) = (tree(etcd.dir.path()), copy(&etcd));
        drop(
            check(&layout, &[])
                .unwrap()
                .convert(Inheritance::default())
                .unwrap(),
        );
        let survivors = survivors(&remainder(&etcd.layout).unwrap());
        assert!(survivors.len() > 20);
        for done in survivors {
            let (crashed, layout) = copy(&etcd);
            let (plan, places) = (remainder(&layout).unwrap(), places(&layout));
            for &at in &done {
                perform(&plan[at]).unwrap();
            }
            let (root, wal_dir) = (&layout.root, layout.wal_dir.as_deref());
            let dir = if places.guard().is_dir() || places.db().is_dir() {
                // etcd refuses both. So does rusdutl, until the adoption is finished.
                let is_finished = !places.staging().exists();
                assert_eq!(
                    Stopped::open(root, wal_dir).is_ok(),
                    is_finished,
                    "{done:?}"
                );
                DataDir::open(root, wal_dir).unwrap()
            } else {
                assert_eq!(tree(crashed.path()), before, "{done:?}");
                check(&layout, &[])
                    .unwrap()
                    .convert(Inheritance::default())
                    .unwrap()
            };
            let names = |dir: &TempDir| {
                let mut names = tree(dir.path());
                names.retain(|name| !name.to_string_lossy().contains("engine-"));
                names
            };
            assert_eq!(names(&crashed), names(&whole), "{done:?}");
            assert!(has_state(&dir, &entries), "{done:?}");
            assert_eq!(log_of(&dir).last_index(), 5, "{done:?}");
        }
    }
}

#[test]
fn a_committed_adoption_is_not_finished_with_another_wal() {
    let (mut etcd, _) = staged(Some("wal"));
    perform(&Operation::Create(places(&etcd.layout).guard())).unwrap();
    let Layout { root, wal_dir, .. } = etcd.layout.clone();
    let error = DataDir::open(&root, None).unwrap_err().to_string();
    assert!(error.contains("Give the --wal-dir"), "{error}");

    etcd.hard_state(2, 0xb2, 5);
    let error = DataDir::open(&root, wal_dir.as_deref()).unwrap_err();
    assert!(error.to_string().contains("etcd has written"), "{error}");
    fs::remove_dir(places(&etcd.layout).guard()).unwrap();
    let dir = etcd.adopt(&[]).unwrap();
    assert_eq!(log_of(&dir).into_tail().vote().vote, 0xb2);
}

/// Copies one part of the keys, as a process does that is killed then. Returns the records that it found staged.
fn copy_one_part(etcd: &Etcd, flags: &[&str]) -> u64 {
    let checked = etcd.check(flags).unwrap();
    let engine = checked.begin().unwrap().engine();
    let found = engine.tally().unwrap().records;
    let state = checked.adoptee.state().unwrap();
    assert!(!checked.copy_part(&*engine, &state).unwrap());
    engine.close().unwrap();
    found
}

#[test]
fn a_killed_conversion_continues_from_its_last_part() {
    let entries = history("3.7.0", 600);
    for engine in ["redb", "sled", "store"] {
        let (etcd, flags) = (Etcd::with(&entries), ["--storage-engine", engine]);
        let found = [(); 3].map(|()| copy_one_part(&etcd, &flags));
        assert!(
            found[0] == 0 && found.is_sorted_by(|a, b| a < b),
            "{found:?}"
        );
        assert!(has_state(&etcd.adopt(&flags).unwrap(), &entries));
    }
}

#[test]
fn a_partial_copy_is_discarded_if_the_backend_or_the_engine_changed() {
    let mut etcd = Etcd::with(&history("3.7.0", 300));
    copy_one_part(&etcd, &[]);
    etcd.append(&puts(301..=301, 1));
    etcd.backend("db", &history("3.7.0", 301));
    assert_eq!(copy_one_part(&etcd, &[]), 0);
    assert_eq!(copy_one_part(&etcd, &["--storage-engine=redb"]), 0);
    assert!(has_state(&etcd.adopt(&[]).unwrap(), &history("3.7.0", 301)));
}

#[test]
fn what_earlier_adoptions_and_reverts_kept_stays() {
    let etcd = Etcd::with(&history("3.7.0", 5));
    let Places { snap, wal, .. } = places(&etcd.layout);
    let left = [
        wal.join("etcd-kept-2/0000000000000000-0000000000000000.wal.kept"),
        wal.join("0000000000000001.raftlog.reverted"),
        snap.join("db.reverted/CURRENT"),
    ];
    for path in &left {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "old").unwrap();
    }
    assert_eq!(log_of(&etcd.adopt(&[]).unwrap()).last_index(), 5);
    assert!(left.iter().all(|path| fs::read(path).unwrap() == b"old"));
    assert!(snap.join("etcd-kept-3/db.kept").is_file());
}

/// A file's content with a bit flipped in each byte in turn, cut short, and empty.
fn damaged(content: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flipped = (0..content.len()).map(|at| {
        let mut content = content.to_vec();
        content[at] ^= 2;
        content
    });
    flipped.chain([content[..content.len() / 2].to_vec(), Vec::new()])
}

#[test]
fn a_committed_adoption_survives_damage_to_either_ready_file() {
    let (etcd, entries) = staged(None);
    let places = places(&etcd.layout);
    perform(&Operation::Create(places.guard())).unwrap();
    let plan = remainder(&etcd.layout).unwrap();
    let paths = ready::FILES.map(|name| places.staging().join(name));
    let content = fs::read(&paths[0]).unwrap();
    for path in &paths {
        for damaged in damaged(&content) {
            fs::write(path, damaged).unwrap();
            assert_eq!(remainder(&etcd.layout).unwrap(), plan);
        }
        fs::remove_file(path).unwrap();
        assert_eq!(remainder(&etcd.layout).unwrap(), plan);
        fs::write(path, &content).unwrap();
    }
    // As release 2ff4538 leaves it.
    let text = crate::note::verified(str::from_utf8(&content).unwrap());
    fs::write(&paths[0], text.unwrap()).unwrap();
    fs::remove_file(&paths[1]).unwrap();
    let dir = DataDir::open(&etcd.layout.root, None).unwrap();
    assert!(has_state(&dir, &entries));
}

#[test]
fn a_damaged_partial_file_restarts_the_conversion() {
    let etcd = Etcd::with(&history("3.7.0", 300));
    copy_one_part(&etcd, &[]);
    let path = places(&etcd.layout).staging().join("PARTIAL");
    let content = fs::read(&path).unwrap();
    fs::write(&path, damaged(&content).nth(9).unwrap()).unwrap();
    assert_eq!(copy_one_part(&etcd, &[]), 0);
    assert!(has_state(&etcd.adopt(&[]).unwrap(), &history("3.7.0", 300)));
}

#[test]
fn a_damaged_incarnation_file_is_never_misread() {
    use crate::incarnation::{FILE, content, read};
    let dir = tempfile::tempdir().unwrap();
    let noted: rusd_proto::Incarnation = "5242881-00c0ffee00c0ffee".parse().unwrap();
    fs::write(dir.path().join(FILE), content(noted)).unwrap();
    assert_eq!(read(dir.path()), Some(noted));
    for damaged in damaged(content(noted).as_bytes()) {
        fs::write(dir.path().join(FILE), damaged).unwrap();
        assert_eq!(read(dir.path()), None);
    }
}
