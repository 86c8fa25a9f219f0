use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::engine::{Memory, WriteBatch};
use crate::mvcc::{CompactionHash, LogPosition, MvccOptions, MvccStore};

fn open(ring_bytes: usize) -> MvccStore {
    let options = MvccOptions {
        ring_bytes,
        births_max: 8,
    };
    let mut store = MvccStore::open(Arc::new(Memory::new()), options).unwrap();
    store.enable_bulk_deletes(3);
    store
}

fn put(store: &mut MvccStore, keys: impl IntoIterator<Item = u8>, value: &[u8]) {
    let mut txn = store.begin();
    for key in keys {
        txn.put(&[b'k', key], value, 0);
    }
    txn.end();
}

fn flush(store: &mut MvccStore) {
    store.seal(LogPosition::default());
    store.publish();
    let sealed = store.take_sealed().unwrap();
    store.engine().write(&sealed.batch).unwrap();
    store.wrote(sealed.seq);
}

/// Finishes the last compaction and starts another. Returns its job, and its hash from a full read.
fn compact(store: &mut MvccStore, revision: Revision) -> (CompactionHash, u32) {
    while !store.compact_step(1000).unwrap().finished {}
    let full = CompactionHash::new(store.view(), revision).unwrap().run();
    store.compact(revision).unwrap();
    (store.take_compaction_hash().unwrap(), full.unwrap().hash)
}

/// Whether the cached hash of a compaction at the newest revision equals a full read.
fn agrees(store: &mut MvccStore, cache: &mut CrcCache, now_s: u64) -> bool {
    flush(store);
    let (job, full) = compact(store, store.revision);
    job.run_cached(cache, Duration::from_secs(now_s))
        .unwrap()
        .hash
        == full
}

#[derive(Clone, Debug)]
enum Write {
    Put(Vec<u8>, usize),
    Delete(u8, u8),
    Flush,
}

fn writes(most: usize) -> impl Strategy<Value = Vec<Write>> {
    let write = prop_oneof![
        20 => (vec(0..60_u8, 1..8), 0..80_usize).prop_map(|(keys, bytes)| Write::Put(keys, bytes)),
        6 => (0..60_u8, 1..10_u8).prop_map(|(first, count)| Write::Delete(first, first + count)),
        1 => Just(Write::Delete(0, 60)),
        4 => Just(Write::Flush),
    ];
    vec(write, 0..most)
}

fn apply(store: &mut MvccStore, writes: &[Write]) {
    for write in writes {
        match write {
            Write::Put(keys, bytes) => put(store, keys.clone(), &vec![keys[0]; *bytes]),
            Write::Delete(first, end) => {
                let [first, end] = [first, end].map(|it| vec![b'k', *it].into());
                let mut txn = store.begin();
                txn.delete(&KeyRange::Between(first, end)).unwrap();
                txn.end();
            }
            Write::Flush => flush(store),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(rusd_kit::test_size(100, 5000)))]

    #[test]
    fn kv_c05_a_cached_hash_equals_a_full_read(
        rounds in vec((writes(6), 0..4_i64, writes(3), 0..20, 0..900_u64), 1..30),
        ring_bytes in prop_oneof![Just(0), 0..3000_usize, Just(1 << 20)],
        range_bytes in 0..400_u64,
        ranges_max in 1..200_usize,
    ) {
        let (mut store, mut now) = (open(ring_bytes), Duration::ZERO);
        let mut cache = CrcCache::new(ranges_max * MEMORY_PER_RANGE).with_range_bytes(range_bytes);
        for (before, lag, meanwhile, event, pause_s) in rounds {
            apply(&mut store, &before);
            let revision = Revision(store.revision.0 - lag);
            if revision <= store.compacted.max(Revision(0)) {
                continue;
            }
            let (job, full) = compact(&mut store, revision);
            apply(&mut store, &meanwhile);
            store.compact_step(5).unwrap();
            now += Duration::from_secs(pause_s);
            match event {
                // This compaction gets no hash.
                0 | 1 => continue,
                // A restart, or a snapshot of the same history.
                2 => {
                    flush(&mut store);
                    store.reopen(store.engine()).unwrap();
                }
                _ => {}
            }
            prop_assert_eq!(job.run_cached(&mut cache, now).unwrap().hash, full);
            prop_assert!(cache.ranges.len() <= ranges_max + 1);
        }
    }
}

/// 200 keys of 1,000 bytes in two revisions, hashed at the time 0.
fn hashed(byte: u8) -> (MvccStore, CrcCache) {
    let (mut store, mut cache) = (open(0), CrcCache::new(1 << 20).with_range_bytes(4000));
    put(&mut store, 0..100, &[byte; 1000]);
    put(&mut store, 100..200, &[byte; 1000]);
    assert!(agrees(&mut store, &mut cache, 0) && cache.read_bytes() > 200_000);
    (store, cache)
}

#[test]
fn a_hash_reads_only_the_ranges_of_changed_keys() {
    let (mut store, mut cache) = hashed(1);
    for round in 1..12 {
        put(&mut store, [round * 17], b"new");
        assert!(agrees(&mut store, &mut cache, u64::from(round) * 300));
        assert!((3000..7000).contains(&cache.read_bytes()), "{cache:?}");
    }
}

#[test]
fn a_snapshot_with_other_values_at_the_same_revisions_is_read_in_full() {
    let ((mut store, mut cache), (mut other, _)) = (hashed(1), hashed(2));
    put(&mut other, [0], b"new");
    flush(&mut other);
    store.reopen(other.engine()).unwrap();
    assert!(agrees(&mut store, &mut cache, 1));
}

#[test]
fn an_altered_record_shows_in_hash_kv_at_once_and_in_a_compaction_after_an_hour() {
    let ((mut store, mut cache), (other, _)) = (hashed(1), hashed(2));
    let intact = store.view().hash_kv(0).unwrap();
    let (key, length) = first_of(Revision(3)).engine_key(false);
    let mut batch = WriteBatch::new();
    batch.put(
        key[..length].to_vec(),
        other.engine().get(&key[..length]).unwrap().unwrap(),
    );
    store.engine().write(&batch).unwrap();
    assert_ne!(store.view().hash_kv(0).unwrap(), intact);
    // All ranges merge into one, which must expire with its oldest part.
    cache.range_bytes_min = 1 << 20;
    for (key, now_s, is_read) in [(200, 1800, false), (201, 3599, false), (202, 3600, true)] {
        put(&mut store, [key], b"new");
        assert_eq!(agrees(&mut store, &mut cache, now_s), is_read);
    }
}
