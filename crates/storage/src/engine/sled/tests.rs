#![allow(clippy::unwrap_used)]

use super::*;
use crate::engine::EngineKind;

fn key(number: u32) -> Bytes {
    [&b"r"[..], &number.to_be_bytes()].concat().into()
}

/// An engine with values of 100 kB, and the batch that deletes them.
fn filled(dir: &Path, values: u32) -> (Sled, WriteBatch) {
    let engine = Sled::open(dir, &EngineOptions::new(EngineKind::Sled), false).unwrap();
    let mut deletes = WriteBatch::new();
    for number in 0..values {
        let mut batch = WriteBatch::new();
        batch.put(key(number), Bytes::from(vec![1; 100_000]));
        engine.write(&batch).unwrap();
        deletes.delete(key(number));
    }
    engine.persist().unwrap();
    (engine, deletes)
}

fn chunk_count(engine: &Sled) -> usize {
    let count = |state: &State| Ok(state.db.range([chunks::CHUNK_PREFIX]..).count());
    engine.with_state(count).unwrap()
}

/// A full disk keeps room for one copy of the data. The compaction must leave some of that for the defragmentation.
#[test]
fn deleting_large_values_grows_the_file_by_less_than_two_thirds_of_their_size() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, deletes) = filled(dir.path(), 400);
    let before = engine.stats().unwrap().disk_bytes;
    engine.write(&deletes).unwrap();
    engine.persist().unwrap();
    let growth = engine.stats().unwrap().disk_bytes.saturating_sub(before);
    assert!(growth < 400 * 100_000 * 2 / 3, "{growth}");
    assert_eq!(chunk_count(&engine), 0);
}

#[test]
fn an_open_finishes_an_interrupted_delete_of_large_values() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, deletes) = filled(dir.path(), 2);
    let begin = |State { db, .. }: &State| {
        db.insert(JOURNAL_KEY, codec::encode(&deletes)).unwrap();
        db.remove(&key(0)[..]).unwrap();
        db.remove(chunk_key(&key(0), 1)).unwrap();
        Ok(())
    };
    engine.with_state(begin).unwrap();
    engine.close().unwrap();

    let engine = Sled::open(dir.path(), &EngineOptions::new(EngineKind::Sled), true).unwrap();
    assert_eq!(engine.get(&key(1)).unwrap(), None);
    assert_eq!(chunk_count(&engine), 0);
}
