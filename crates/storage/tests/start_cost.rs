//! The bytes that a start reads, counted by the kernel at two sizes a factor of ten apart. The count is that of the
//! process, so this program has one test.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::path::Path;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_storage::engine::{Engine, EngineKind, EngineOptions, IndexPolicy, open_with};
use rusd_storage::{LogPosition, MvccOptions, MvccStore, StorageResult};

const SMALL: u64 = 400;
const LARGE: u64 = 10 * SMALL;
const VALUE_BYTES: u64 = 3900;

type Open = fn(Arc<dyn Engine>, MvccOptions) -> StorageResult<MvccStore>;

fn engine(dir: &Path, kind: EngineKind) -> Arc<dyn Engine> {
    let policy = IndexPolicy {
        engine_bytes_min: 100_000,
        journal_bytes: 16 << 10,
    };
    open_with(dir, &EngineOptions::new(kind), policy).unwrap()
}

fn bytes_read() -> u64 {
    let counts = std::fs::read_to_string("/proc/self/io").unwrap();
    let count = counts.lines().find_map(|line| line.strip_prefix("rchar: "));
    count.unwrap().parse().unwrap()
}

fn fill(dir: &Path, kind: EngineKind, keys: u64) {
    let engine = engine(dir, kind);
    let mut store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
    let mut value = vec![0_u8; VALUE_BYTES as usize];
    StdRng::seed_from_u64(1).fill(&mut value[..]);
    for index in 1..=keys {
        // Another value each time, or `store` compresses them away.
        value
            .iter_mut()
            .for_each(|byte| *byte = byte.wrapping_mul(5).wrapping_add(index as u8));
        let mut txn = store.begin();
        txn.put(format!("/registry/pods/{index}").as_bytes(), &value, 0);
        txn.end();
        if index % 100 == 0 {
            store.seal(LogPosition { index, term: 1 });
            let sealed = store.take_sealed().unwrap();
            engine.write(&sealed.batch).unwrap();
            store.wrote(sealed.seq);
        }
    }
    engine.close().unwrap();
}

fn start(dir: &Path, kind: EngineKind, keys: u64, open: Open) -> u64 {
    let before = bytes_read();
    let engine = engine(dir, kind);
    let store = open(engine.clone(), MvccOptions::default()).unwrap();
    let read = bytes_read() - before;
    assert_eq!(store.sizes().keys, keys);
    engine.close().unwrap();
    read
}

#[test]
fn a_start_reads_the_index_and_not_the_values() {
    for kind in [EngineKind::Redb, EngineKind::Store] {
        let [small, large] = [SMALL, LARGE].map(|keys| {
            let dir = tempfile::tempdir().unwrap();
            fill(dir.path(), kind, keys);
            let indexed = start(dir.path(), kind, keys, MvccStore::open_indexed);
            if keys == SMALL {
                let scanned = start(dir.path(), kind, keys, MvccStore::open);
                assert!(scanned > keys * VALUE_BYTES / 2, "{kind}: {scanned}");
            }
            indexed
        });
        println!("{kind}: {small} bytes for {SMALL} keys, {large} for {LARGE}");
        let per_key = large.saturating_sub(small) / (LARGE - SMALL);
        assert!(per_key < 200, "{kind}: {per_key} bytes for each key");
        assert!(large < LARGE * VALUE_BYTES / 10, "{kind}: {large}");
    }
}
