//! The data directory: which engine is live, how it is replaced, and what
//! happens to what is not.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::fs;
use std::path::Path;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rusd_storage::engine::{
    Direction, EngineDir, EngineError, EngineKind, EngineOptions, Replacement, Tally, Tree,
    WriteBatch,
};

fn options(kind: EngineKind) -> EngineOptions {
    EngineOptions {
        kind,
        cache_bytes: 16 << 20,
    }
}

const KINDS: [EngineKind; 3] = [EngineKind::Sled, EngineKind::Redb, EngineKind::Store];

fn batch(value: &'static str) -> WriteBatch {
    let mut batch = WriteBatch::new();
    batch.put(Tree::KvRev.key(b"1"), value);
    batch
}

fn value(dir: &EngineDir) -> Option<String> {
    let found = dir.engine().get(&Tree::KvRev.key(b"1")).unwrap();
    found.map(|value| String::from_utf8(value.to_vec()).unwrap())
}

/// Without the checksummed copies.
fn names(base: &Path) -> Vec<String> {
    let entries = fs::read_dir(base).unwrap();
    let mut names: Vec<String> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !name.ends_with(".crc"))
        .collect();
    names.sort();
    names
}

#[test]
fn the_first_open_creates_an_engine_and_the_next_finds_it() {
    for kind in KINDS {
        let base = tempfile::tempdir().unwrap();
        let base = base.path().join("not/there/yet");
        let dir = EngineDir::open(&base, &options(kind)).unwrap();
        dir.engine().write(&batch("first")).unwrap();
        dir.engine().close().unwrap();

        let name = format!("engine-000001-{kind}");
        assert_eq!(names(&base), ["CURRENT".to_owned(), name.clone()]);
        assert_eq!(
            fs::read_to_string(base.join("CURRENT")).unwrap(),
            format!("{name}\n")
        );
        assert!(EngineDir::holds_anything(&base).unwrap());

        let dir = EngineDir::open(&base, &options(kind)).unwrap();
        assert_eq!(value(&dir).as_deref(), Some("first"));
        assert_eq!(dir.engine_dir(), base.join(name));
    }
}

#[test]
fn sled_opens_after_a_kill_while_it_wrote_its_snapshot() {
    let base = tempfile::tempdir().unwrap();
    let dir = EngineDir::open(base.path(), &options(EngineKind::Sled)).unwrap();
    dir.engine().write(&batch("first")).unwrap();
    dir.engine().close().unwrap();
    let unfinished = dir.engine_dir().join("snap.00000000FFFFFFFF.generating");
    fs::write(&unfinished, "torn").unwrap();
    // The killed process still holds the lock when the next one starts.
    let lock = fs::File::open(dir.engine_dir().join("db")).unwrap();
    lock.lock().unwrap();
    let exit = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(100));
        drop(lock);
    });

    let dir = EngineDir::open(base.path(), &options(EngineKind::Sled)).unwrap();
    exit.join().unwrap();
    assert_eq!(value(&dir).as_deref(), Some("first"));
    assert!(!unfinished.exists());
}

#[test]
fn a_switch_replaces_the_engine_and_destroys_the_old_one() {
    for kind in KINDS {
        let base = tempfile::tempdir().unwrap();
        let dir = EngineDir::open(base.path(), &options(kind)).unwrap();
        dir.engine().write(&batch("old")).unwrap();
        let old = dir.engine();

        let rewrite = dir.begin_rewrite().unwrap();
        rewrite.engine().write(&batch("new")).unwrap();
        assert_eq!(value(&dir).as_deref(), Some("old"));
        let retired = dir.switch(rewrite).unwrap();
        assert_eq!(value(&dir).as_deref(), Some("new"));
        // Who reads from the old one still can, until it is destroyed.
        assert!(old.get(&Tree::KvRev.key(b"1")).unwrap().is_some());
        retired.destroy().unwrap();
        let closed = old.get(&Tree::KvRev.key(b"1"));
        assert!(matches!(closed, Err(EngineError::Closed { .. })));
        assert_eq!(
            names(base.path()),
            ["CURRENT".to_owned(), format!("engine-000002-{kind}")]
        );

        dir.engine().close().unwrap();
        drop(dir);
        let dir = EngineDir::open(base.path(), &options(kind)).unwrap();
        assert_eq!(value(&dir).as_deref(), Some("new"));
    }
}

#[test]
fn an_abandoned_rewrite_leaves_nothing() {
    let base = tempfile::tempdir().unwrap();
    let dir = EngineDir::open(base.path(), &options(EngineKind::Redb)).unwrap();
    dir.engine().write(&batch("live")).unwrap();
    let rewrite = dir.begin_rewrite().unwrap();
    rewrite.engine().write(&batch("abandoned")).unwrap();
    rewrite.abandon().unwrap();
    assert_eq!(names(base.path()), ["CURRENT", "engine-000001-redb"]);
    // Numbers are not used twice.
    let rewrite = dir.begin_rewrite().unwrap();
    assert!(rewrite.dir().ends_with("engine-000003-redb"));
}

/// What a crash in the middle of a rewrite, or before an old engine was
/// removed, leaves behind.
#[test]
fn leftovers_are_removed_and_other_files_are_not() {
    let base = tempfile::tempdir().unwrap();
    let dir = EngineDir::open(base.path(), &options(EngineKind::Redb)).unwrap();
    dir.engine().write(&batch("live")).unwrap();
    let rewrite = dir.begin_rewrite().unwrap();
    rewrite.engine().write(&batch("lost")).unwrap();
    rewrite.engine().close().unwrap();
    dir.engine().close().unwrap();
    drop((dir, rewrite));
    fs::write(base.path().join("CURRENT.tmp"), "engine-").unwrap();
    fs::create_dir(base.path().join("damaged-000007-sled")).unwrap();
    fs::create_dir(base.path().join("raft")).unwrap();

    let dir = EngineDir::open(base.path(), &options(EngineKind::Redb)).unwrap();
    assert_eq!(value(&dir).as_deref(), Some("live"));
    assert_eq!(
        names(base.path()),
        [
            "CURRENT",
            "CURRENT.tmp",
            "damaged-000007-sled",
            "engine-000001-redb",
            "raft"
        ]
    );
    // Nor does a new name collide with what was moved aside.
    assert!(
        dir.begin_rewrite()
            .unwrap()
            .dir()
            .ends_with("engine-000008-redb")
    );
}

#[test]
fn another_engine_than_that_of_the_data_is_refused() {
    let base = tempfile::tempdir().unwrap();
    let dir = EngineDir::open(base.path(), &options(EngineKind::Redb)).unwrap();
    dir.engine().write(&batch("kept")).unwrap();
    dir.engine().close().unwrap();
    drop(dir);

    let error = EngineDir::open(base.path(), &options(EngineKind::Sled))
        .err()
        .unwrap();
    assert!(matches!(error, EngineError::Fatal { .. }), "{error}");
    let text = error.to_string();
    for part in ["\"redb\"", "\"sled\"", "--storage-engine=redb"] {
        assert!(text.contains(part), "{text}");
    }
    let dir = EngineDir::open(base.path(), &options(EngineKind::Redb)).unwrap();
    assert_eq!(value(&dir).as_deref(), Some("kept"));
}

#[test]
fn the_names_tell_which_engine_wrote_the_data() {
    for kind in KINDS {
        let base = tempfile::tempdir().unwrap();
        assert_eq!(EngineDir::kind_of(base.path()).unwrap(), None);
        let dir = EngineDir::open(base.path(), &options(kind)).unwrap();
        dir.engine().close().unwrap();
        fs::create_dir(base.path().join("damaged-000009-memory")).unwrap();
        assert_eq!(EngineDir::kind_of(base.path()).unwrap(), Some(kind));
        fs::write(base.path().join("CURRENT"), "engine-").unwrap();
        assert_eq!(EngineDir::kind_of(base.path()).unwrap(), Some(kind));
        fs::remove_file(base.path().join("CURRENT")).unwrap();
        assert_eq!(EngineDir::kind_of(base.path()).unwrap(), Some(kind));
    }
}

#[test]
fn a_damaged_engine_is_moved_aside_on_request_and_never_deleted() {
    for kind in KINDS {
        let base = tempfile::tempdir().unwrap();
        let dir = EngineDir::open(base.path(), &options(kind)).unwrap();
        dir.engine().write(&batch("precious")).unwrap();
        dir.engine().close().unwrap();
        let file = dir.engine_dir().join(match kind {
            EngineKind::Sled => "conf",
            EngineKind::Store => "data.store",
            _ => "data.redb",
        });
        drop(dir);
        fs::write(&file, "garbage".repeat(10)).unwrap();

        for _ in 0..2 {
            let error = EngineDir::open(base.path(), &options(kind)).err().unwrap();
            assert!(error.is_rebuild(), "{error}");
        }
        let replacement = Replacement::begin(base.path(), &options(kind), None).unwrap();
        let (dir, aside) = replacement.switch().unwrap();
        let moved = aside[0].join(file.file_name().unwrap());
        assert!(fs::read_to_string(&moved).unwrap().starts_with("garbage"));
        assert_eq!(value(&dir), None);
        dir.engine().close().unwrap();
        drop(dir);
        EngineDir::open(base.path(), &options(kind)).unwrap();
        assert!(moved.exists());
        let expected = [
            "CURRENT".to_owned(),
            format!("damaged-000001-{kind}"),
            format!("engine-000002-{kind}"),
        ];
        assert_eq!(names(base.path()), expected);
    }
}

#[test]
fn a_current_that_makes_no_sense_or_names_nothing_asks_for_a_rebuild() {
    for content in ["", "engine-1", "../elsewhere", "engine-000009-redb\n"] {
        let base = tempfile::tempdir().unwrap();
        let dir = EngineDir::open(base.path(), &options(EngineKind::Redb)).unwrap();
        dir.engine().close().unwrap();
        drop(dir);
        let engine = base.path().join("engine-000001-redb");
        let kept = base.path().join("kept");
        fs::rename(&engine, &kept).unwrap();
        fs::write(base.path().join("CURRENT"), content).unwrap();
        let error = EngineDir::open(base.path(), &options(EngineKind::Redb))
            .err()
            .unwrap();
        assert!(error.is_rebuild(), "{content:?}: {error}");
        let options = options(EngineKind::Redb);
        let replacement = Replacement::begin(base.path(), &options, None).unwrap();
        let (dir, aside) = replacement.switch().unwrap();
        assert!(aside.is_empty());
        dir.engine().close().unwrap();
        drop(dir);
        EngineDir::open(base.path(), &options).unwrap();
    }
}

#[test]
fn a_directory_from_the_future_is_refused() {
    let base = tempfile::tempdir().unwrap();
    let dir = EngineDir::open(base.path(), &options(EngineKind::Redb)).unwrap();
    dir.engine().close().unwrap();
    let mark = dir.engine_dir().join("FORMAT");
    drop(dir);
    fs::write(&mark, "rusd engine redb format 999\n").unwrap();
    let error = EngineDir::open(base.path(), &options(EngineKind::Redb))
        .err()
        .unwrap();
    assert!(matches!(error, EngineError::Fatal { .. }), "{error}");
    assert!(error.to_string().contains("format 999"), "{error}");

    fs::remove_file(&mark).unwrap();
    fs::remove_file(mark.with_extension("crc")).unwrap();
    let error = EngineDir::open(base.path(), &options(EngineKind::Redb))
        .err()
        .unwrap();
    assert!(error.is_rebuild(), "{error}");
}

#[test]
fn a_file_where_the_directory_should_be_is_named() {
    let base = tempfile::tempdir().unwrap();
    let file = base.path().join("data");
    fs::write(&file, "").unwrap();
    let error = EngineDir::open(&file, &options(EngineKind::Redb))
        .err()
        .unwrap();
    assert!(
        error.to_string().contains(file.to_str().unwrap()),
        "{error}"
    );
}

#[test]
fn the_only_engine_stays_live_when_the_files_that_describe_it_are_lost() {
    let base = tempfile::tempdir().unwrap();
    let options = options(EngineKind::Redb);
    let dir = EngineDir::open(base.path(), &options).unwrap();
    dir.engine().write(&batch("live")).unwrap();
    dir.engine().close().unwrap();
    drop(dir);
    let mark = "engine-000001-redb/FORMAT";
    for lost in [&["CURRENT"][..], &["CURRENT", "CURRENT.crc"], &[mark]] {
        for name in lost {
            fs::remove_file(base.path().join(name)).unwrap();
        }
        let dir = EngineDir::open(base.path(), &options).unwrap();
        assert_eq!(value(&dir).as_deref(), Some("live"));
        dir.engine().close().unwrap();
        assert!(lost.iter().all(|name| base.path().join(name).exists()));
    }
}

#[test]
fn a_checkpoint_file_that_makes_no_sense_costs_no_checkpoint() {
    let base = tempfile::tempdir().unwrap();
    let options = options(EngineKind::Redb);
    let dir = EngineDir::open(base.path(), &options).unwrap();
    let mut filling = dir.begin_checkpoint().unwrap();
    filling.change(&batch("copy")).unwrap();
    let proven = filling.prove(&Tally::default(), &|| true).unwrap();
    let made = dir.complete_checkpoint(proven, 5, 1).unwrap();
    dir.engine().close().unwrap();
    drop(dir);
    let file = base.path().join("CHECKPOINT");
    let named = fs::read(&file).unwrap();
    fs::write(&file, "checkpoint-").unwrap();
    fs::remove_file(file.with_extension("crc")).unwrap();
    let dir = EngineDir::open(base.path(), &options).unwrap();
    assert_eq!(dir.checkpoint(), None);
    dir.engine().close().unwrap();
    drop(dir);
    fs::write(&file, named).unwrap();
    let dir = EngineDir::open(base.path(), &options).unwrap();
    assert_eq!(
        dir.checkpoint().map(|found| found.name()),
        Some(made.name())
    );
}

#[test]
fn an_engine_of_the_format_before_is_counted_once_and_becomes_one_of_this() {
    for kind in KINDS {
        let base = tempfile::tempdir().unwrap();
        let dir = base.path().join("engine");
        let options = EngineOptions::new(kind);
        let engine = rusd_storage::engine::open(&dir, &options).unwrap();
        let mut batch = WriteBatch::new();
        batch.put(Tree::KvRev.key(b"1"), "value");
        engine.write(&batch).unwrap();
        let tally = engine.tally();
        engine.close().unwrap();
        drop(engine);
        fs::remove_file(dir.join("FORMAT.crc")).unwrap();
        fs::write(dir.join("FORMAT"), format!("rusd engine {kind} format 2\n")).unwrap();
        for _ in 0..2 {
            let engine = rusd_storage::engine::open_existing(&dir, &options).unwrap();
            assert_eq!(engine.tally(), tally);
            engine.close().unwrap();
            drop(engine);
            let mark = fs::read_to_string(dir.join("FORMAT")).unwrap();
            assert_eq!(mark, format!("rusd engine {kind} format 3\n"));
        }
    }
}

/// The file of a `store` engine with 10 MB, as it was before more was written, and the engine's tally then.
fn pinned_file() -> (Vec<u8>, Tally) {
    let base = tempfile::tempdir().unwrap();
    let dir = EngineDir::open(base.path(), &EngineOptions::new(EngineKind::Store)).unwrap();
    let (engine, mut random) = (dir.engine(), StdRng::seed_from_u64(1));
    let mut write = |count: u32| {
        for n in 0..count {
            let (mut value, mut batch) = (vec![0; 5000], WriteBatch::new());
            random.fill_bytes(&mut value);
            batch.put(Tree::Lease.key(&n.to_be_bytes()), value);
            engine.write(&batch).unwrap();
        }
    };
    write(10);
    assert!(engine.file_image().unwrap().is_none());
    write(2000);
    let (image, tally) = (engine.file_image().unwrap().unwrap(), engine.tally());
    write(2000);
    engine.persist().unwrap();
    let mut file = Vec::new();
    while (file.len() as u64) < image.bytes() {
        file.extend(image.read(file.len() as u64, 1 << 20).unwrap());
    }
    (file, tally.unwrap())
}

#[test]
fn an_imported_file_is_the_pinned_state_or_is_refused_and_removed() {
    let ((file, tally), base) = (pinned_file(), tempfile::tempdir().unwrap());
    let dir = EngineDir::open(base.path(), &EngineOptions::new(EngineKind::Store)).unwrap();
    let entries = || std::fs::read_dir(base.path()).unwrap().count();
    let (format, before) = (EngineKind::Store.file_format().unwrap(), entries());
    let import = |file: &[u8]| {
        let mut import = dir.begin_import(format, file.len() as u64)?;
        import.write(file)?;
        import.finish()
    };
    let mut flipped = file.clone();
    flipped[5 << 20..6 << 20]
        .chunks_mut(4096)
        .for_each(|page| page[50] ^= 1);
    for damaged in [&flipped[..], &file[..file.len() - 4096], &file[8192..]] {
        assert!(import(damaged).err().unwrap().is_rebuild());
    }
    assert!(dir.begin_import("store 9.9", 0).is_err());
    let full = dir.begin_import(format, 1 << 60).err().unwrap();
    assert!(matches!(full, EngineError::Full { .. }), "{full}");
    assert_eq!(entries(), before);

    dir.switch(import(&file).unwrap())
        .unwrap()
        .destroy()
        .unwrap();
    let mut found = Tally::default();
    let visit = &mut |key: &[u8], value: &[u8]| {
        found.add(key, value);
        std::ops::ControlFlow::Continue(())
    };
    dir.engine()
        .scan(b"", &[0xff], Direction::Forward, visit)
        .unwrap();
    assert_eq!((found, dir.engine().tally()), (tally, Some(tally)));
}
