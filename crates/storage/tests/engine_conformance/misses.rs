//! Cache misses are reported, hits are not, and a batch of reads waits for its misses together.
#![cfg(target_os = "linux")]

use std::cell::Cell;
use std::fs::File;
use std::io::IoSliceMut;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rusd_storage::engine::{self, Engine, EngineKind, EngineOptions, Tree, WriteBatch};
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use crate::support::Random;

const RECORDS: u64 = 4000;

thread_local! {
    static WAITS: Cell<u64> = const { Cell::new(0) };
}

fn key(n: u64) -> Vec<u8> {
    Tree::KvRev.key(&n.to_be_bytes())
}

fn value(n: u64) -> Bytes {
    Random::new(n + 1).bytes(2000).into()
}

/// An engine with much more data than cache, on a thread that counts its waits.
fn filled(dir: &Path, kind: EngineKind) -> Arc<dyn Engine> {
    let cache_bytes = 1 << 20;
    let open = || engine::open(dir, &EngineOptions { kind, cache_bytes }).unwrap();
    let engine = open();
    let mut batch = WriteBatch::new();
    (0..RECORDS).for_each(|n| batch.put(key(n), value(n)));
    engine.write(&batch).unwrap();
    engine.close().unwrap();
    drop(engine);
    engine::set_wait_hook(|wait| {
        WAITS.set(WAITS.get() + 1);
        wait();
    });
    open()
}

/// Drops a file from the page cache. False if its file system keeps it in memory, or cannot tell.
fn evict(path: &Path) -> bool {
    let file = File::open(path).unwrap();
    file.sync_all().unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    preadv2(
        &file,
        &mut [IoSliceMut::new(&mut [0])],
        0,
        ReadWriteFlags::NOWAIT,
    ) == Err(Errno::AGAIN)
}

fn check_misses(engine: &dyn Engine) {
    engine::missed_recently();
    WAITS.set(0);
    let keys: Vec<_> = (0..RECORDS).step_by(100).map(key).collect();
    let values = engine.get_many(&keys.iter().map(Vec::as_slice).collect::<Vec<_>>());
    let expected: Vec<_> = (0..RECORDS).step_by(100).map(|n| Some(value(n))).collect();
    assert!(values.unwrap() == expected);
    assert!(engine::missed_recently());
    let waits = WAITS.get();
    assert!(
        (1..=keys.len() as u64 / 2).contains(&waits),
        "{waits} waits for {} records",
        keys.len()
    );

    engine.get(&key(1250)).unwrap();
    engine::missed_recently();
    WAITS.set(0);
    assert_eq!(engine.get(&key(1250)).unwrap(), Some(value(1250)));
    assert_eq!((WAITS.get(), engine::missed_recently()), (0, false));
}

fn waits_for_its_misses_together(kind: EngineKind) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let engine = filled(dir.path(), kind);
    if !evict(&dir.path().join(format!("data.{kind}"))) {
        return println!("skipped: this file system has no cache misses to report");
    }
    check_misses(&*engine);
}

#[test]
fn redb_waits_for_its_misses_together() {
    waits_for_its_misses_together(EngineKind::Redb);
}

#[test]
fn store_waits_for_its_misses_together() {
    waits_for_its_misses_together(EngineKind::Store);
}

#[test]
fn store_gives_up_a_read_that_needs_the_disk() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let engine = filled(dir.path(), EngineKind::Store);
    if !evict(&dir.path().join("data.store")) {
        return println!("skipped: this file system has no cache misses to report");
    }
    WAITS.set(0);
    let attempt = |n| engine::without_waiting(|| engine.get(&key(n))).map(Result::unwrap);
    let answers: Vec<_> = (0..RECORDS).step_by(100).map(|n| (n, attempt(n))).collect();
    assert_eq!(WAITS.get(), 0);
    assert!(answers.iter().any(|(_, answer)| answer.is_none()));
    for (n, answer) in answers {
        assert!(answer.is_none_or(|answer| answer == Some(value(n))));
        assert_eq!(engine.get(&key(n)).unwrap(), Some(value(n)));
        assert_eq!(attempt(n), Some(Some(value(n))));
    }
}

#[test]
fn the_default_cache_follows_the_memory_limit() {
    let mib = |kind, limit_mib: u64| EngineOptions::within(kind, limit_mib << 20).cache_bytes >> 20;
    let limits = [128, 1 << 10, 16 << 10, 1 << 20];
    assert_eq!(
        limits.map(|limit| mib(EngineKind::Redb, limit)),
        [4, 32, 64, 1024]
    );
    assert_eq!(
        limits.map(|limit| mib(EngineKind::Store, limit)),
        [4, 32, 64, 1024]
    );
    assert_eq!(
        limits.map(|limit| mib(EngineKind::Sled, limit)),
        [32, 256, 1024, 1024]
    );
}
