//! A store with bulk deletes against one without, with enough keys for a tree of three levels, several parts in a batch
//! and several pages in a hash. The model has too few keys for those.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_proto::ids::{LeaseId, Revision};
use rusd_storage::engine::{self, Direction, Engine, EngineKind, EngineOptions, Memory};
use rusd_storage::{
    At, KeyMeta, KeyRange, LogPosition, MvccOptions, MvccStore, PinnedView, ReadAt, StorageError,
};

const KEYS: u32 = 3000;

fn key(n: u32) -> Bytes {
    format!("{:/<150}{n:05}", "").into()
}

#[derive(Clone, Debug)]
enum Write {
    /// Every so many keys between two.
    Put(u32, u32, usize),
    DeleteRange(u32, u32),
    /// Every so many live keys between two.
    DeleteKeys(u32, u32, usize),
}

fn alive(reader: &impl ReadAt, range: &KeyRange, at: At) -> Vec<(Bytes, KeyMeta)> {
    let mut found = Vec::new();
    let visit = &mut |key: &[u8], meta: &KeyMeta| {
        found.push((Bytes::copy_from_slice(key), *meta));
        ControlFlow::Continue(())
    };
    reader.walk(range, at, visit).unwrap();
    assert_eq!(reader.count(range, at).unwrap() as usize, found.len());
    found
}

fn content(engine: &dyn Engine) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut all = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        all.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    engine
        .scan(b"", b"\xff", Direction::Forward, visit)
        .unwrap();
    all
}

struct Side {
    engine: Arc<dyn Engine>,
    store: MvccStore,
    bulk_keys_min: u64,
    /// An older view, and the revision that it has pinned.
    pinned: Option<(PinnedView, At)>,
}

impl Side {
    fn open(engine: Arc<dyn Engine>, bulk_keys_min: u64) -> Self {
        let mut store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
        store.enable_bulk_deletes(bulk_keys_min);
        Self {
            engine,
            store,
            bulk_keys_min,
            pinned: None,
        }
    }

    /// Returns what the transaction saw at its end.
    fn txn(&mut self, writes: &[Write], ends: bool) -> Vec<(Bytes, KeyMeta)> {
        let mut txn = self.store.begin();
        for write in writes {
            match *write {
                Write::Put(from, to, step) => {
                    for n in (from..to).step_by(step) {
                        let revision = txn.put(&key(n), b"value", LeaseId::NONE).revision;
                        assert_eq!(
                            txn.record(revision, At::Newest).unwrap().key().unwrap(),
                            key(n)
                        );
                    }
                }
                Write::DeleteRange(from, to) => {
                    let range = KeyRange::Between(key(from), key(to));
                    let count = txn.estimate(&range).keys;
                    assert_eq!(txn.delete_range(&range).unwrap(), count);
                }
                Write::DeleteKeys(from, to, step) => {
                    let keys = alive(&txn, &KeyRange::Between(key(from), key(to)), At::Newest);
                    let keys = keys.into_iter().step_by(step).map(|(key, _)| key);
                    txn.delete_keys(keys.collect()).unwrap();
                }
            }
        }
        let seen = alive(&txn, &KeyRange::all(), At::Newest);
        if ends {
            txn.end();
        }
        seen
    }

    /// Writes at most so many parts of the next batch. Returns how many it has written, and whether those were all.
    fn write(&mut self, parts_max: usize) -> (usize, bool) {
        let index = self.store.revision().0 as u64;
        self.store.seal(LogPosition { index, term: 1 });
        let sealed = self.store.take_sealed().unwrap();
        let mut parts = 0;
        let written = sealed.write_in_parts(|part| {
            if parts == parts_max {
                return Err(());
            }
            parts += 1;
            self.engine.write(part).map_err(|error| panic!("{error}"))
        });
        if written.is_ok() {
            self.store.wrote(sealed.seq);
        }
        (parts, written.is_ok())
    }

    fn restart(&mut self) {
        *self = Self::open(self.engine.clone(), self.bulk_keys_min);
    }

    fn finish_compaction(&mut self) {
        self.pinned = None;
        assert!((0..100_000).any(|_| self.store.compact_step(500).unwrap().finished));
    }
}

fn bounds(random: &mut StdRng) -> (u32, u32) {
    let (one, other) = (random.random_range(0..=KEYS), random.random_range(0..=KEYS));
    match random.random_range(0..5) {
        0 => (0, KEYS),
        1 => (one, one + 60),
        _ => (one.min(other), one.max(other)),
    }
}

fn write(random: &mut StdRng) -> Write {
    let (from, to) = bounds(random);
    match random.random_range(0..7) {
        0..4 => Write::Put(from, to, [1, 1, 7, 400][random.random_range(0..4)]),
        4..6 => Write::DeleteRange(from, to),
        _ => Write::DeleteKeys(from, to, random.random_range(1..3)),
    }
}

fn readable(store: &MvccStore, random: &mut StdRng) -> Revision {
    Revision(random.random_range(store.compacted_revision().0.max(1)..=store.revision().0))
}

fn compare([bulk, plain]: &[Side; 2], random: &mut StdRng) {
    let (one, other) = (bulk.store.views().load(), plain.store.views().load());
    assert_eq!(one.revision(), other.revision());
    let revision = readable(&plain.store, random);
    for at in [At::Newest, At::from(revision)] {
        let (from, to) = bounds(random);
        let range = KeyRange::Between(key(from), key(to));
        let found = alive(&*one, &range, at);
        assert!(found == alive(&*other, &range, at), "keys at {at:?}");
        assert_eq!(one.estimate(&range), other.estimate(&range));
        for key in (0..KEYS).step_by(97).map(key) {
            assert_eq!(one.get(&key, at).unwrap(), other.get(&key, at).unwrap());
        }
        let records: Vec<_> = found.iter().map(|(_, meta)| meta.mod_revision).collect();
        assert!(one.records(&records, at).unwrap() == other.records(&records, at).unwrap());
    }
    assert_eq!(
        one.hash_kv(revision).unwrap(),
        other.hash_kv(revision).unwrap()
    );
    let history = [&one, &other].map(|view| view.history(revision, revision, 0, true).unwrap());
    assert!(history[0] == history[1], "history at {revision}");
    if let (Some((one, at)), Some((other, _))) = (&bulk.pinned, &plain.pinned) {
        let all = KeyRange::all();
        assert!(
            alive(&**one, &all, *at) == alive(&**other, &all, *at),
            "pinned keys"
        );
    }
}

fn step(sides: &mut [Side; 2], random: &mut StdRng) {
    let revision = readable(&sides[1].store, random);
    match random.random_range(0..14) {
        0..6 => {
            let writes: Vec<_> = (0..random.random_range(1..4))
                .map(|_| write(random))
                .collect();
            let ends = random.random_bool(0.8);
            let seen = sides.each_mut().map(|side| side.txn(&writes, ends));
            assert!(seen[0] == seen[1], "{writes:?}");
        }
        6..8 => sides
            .iter_mut()
            .for_each(|side| assert!(side.write(usize::MAX).1)),
        8 => {
            if sides[0].write(random.random_range(0..4)).1 {
                sides[1].write(usize::MAX);
            }
            sides.iter_mut().for_each(Side::restart);
        }
        9..11 => {
            let newest = sides[1].store.revision();
            let revision = if random.random() { revision } else { newest };
            let hashes = sides.each_mut().map(|side| {
                side.store.compact(revision).ok()?;
                Some(side.store.take_compaction_hash()?.run().unwrap())
            });
            assert!(hashes.contains(&None) || hashes[0] == hashes[1]);
        }
        11..13 => {
            let records = random.random_range(1..3000);
            for side in sides.iter_mut() {
                side.store.compact_step(records).unwrap();
            }
        }
        _ => {
            for side in sides.iter_mut() {
                let at = At::from(revision);
                side.pinned = Some((side.store.views().pin(at).unwrap(), at));
            }
        }
    }
}

#[test]
fn kv_d01_kv_c05_bulk_deletes_give_the_same_history_and_the_same_records() {
    for seed in 0..rusd_kit::test_size(5, 60) {
        println!("seed {seed}");
        let random = &mut StdRng::seed_from_u64(seed);
        let mut sides = [2, u64::MAX].map(|min| Side::open(Arc::new(Memory::new()), min));
        for side in &mut sides {
            side.txn(&[Write::Put(0, KEYS, 1)], true);
            side.store.publish();
        }
        for _ in 0..25 {
            step(&mut sides, random);
            sides.iter_mut().for_each(|side| side.store.publish());
            sides[0].store.check();
            compare(&sides, random);
        }
        for side in &mut sides {
            side.finish_compaction();
            side.write(usize::MAX);
        }
        sides[0].store.check();
        assert_eq!(sides[0].store.sizes(), sides[1].store.sizes());
        assert!(content(&*sides[0].engine) == content(&*sides[1].engine));
    }
}

#[test]
fn p2_a_bulk_delete_is_atomic_across_a_crash_after_any_part() {
    for kind in [EngineKind::Redb, EngineKind::Store, EngineKind::Sled] {
        let dir = tempfile::tempdir().unwrap();
        let mut side = Side::open(
            engine::open(dir.path(), &EngineOptions::new(kind)).unwrap(),
            2,
        );
        side.txn(&[Write::Put(0, KEYS, 1)], true);
        side.write(usize::MAX);
        let before = content(&*side.engine);
        for parts_max in 1.. {
            side.txn(&[Write::Put(KEYS, KEYS + 1, 1)], true);
            side.store.batch().put("l lease", "granted");
            side.txn(&[Write::DeleteRange(0, KEYS)], true);
            let (parts, is_complete) = side.write(parts_max);
            side.restart();
            if is_complete {
                assert!(parts > 3, "{parts} parts");
                break;
            }
            assert!(
                content(&*side.engine) == before,
                "{kind} after {parts} parts"
            );
        }
        assert_eq!(
            (side.store.revision(), side.store.sizes().keys),
            (Revision(4), 1)
        );
    }
}

#[test]
fn an_engine_refuses_a_batch_whose_bulk_deletes_it_would_miss() {
    let dir = tempfile::tempdir().unwrap();
    let mut side = Side::open(
        engine::open(dir.path(), &EngineOptions::default()).unwrap(),
        2,
    );
    side.txn(&[Write::Put(0, 5, 1), Write::DeleteRange(0, 5)], true);
    side.store.seal(LogPosition { index: 1, term: 1 });
    let refused = side.engine.write(&side.store.take_sealed().unwrap().batch);
    assert!(refused.unwrap_err().to_string().contains("write_in_parts"));
}

/// The stored form of a crash between two parts, byte for byte.
#[test]
fn records_above_the_applied_revision_are_discarded_only_if_marked_unfinished() {
    let engine = Arc::new(Memory::new());
    let mut batch = engine::WriteBatch::new();
    batch.put("mformat", "\0\0\0\x01");
    batch.put("mapplied", [7_u64, 1, 2].map(u64::to_be_bytes).concat());
    batch.put(
        "r\0\0\0\0\0\0\0\x02\0\0\0\0",
        "\x0a\x01k\x10\x02\x18\x02\x20\x01",
    );
    engine.write(&batch).unwrap();
    let before = content(&*engine);
    batch.put("r\0\0\0\0\0\0\0\x03\0\0\0\0t", "\x0a\x01k");
    engine.write(&batch).unwrap();
    let opened = MvccStore::open(engine.clone(), MvccOptions::default());
    assert!(matches!(opened, Err(StorageError::Damaged(_))));

    batch.put("munfinished", "");
    engine.write(&batch).unwrap();
    let store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
    assert_eq!((store.revision(), store.sizes().keys), (Revision(2), 1));
    assert_eq!(content(&*engine), before);
}

#[test]
fn history_keeps_only_the_wanted_keys_of_a_revision_that_is_larger_than_a_page() {
    let mut side = Side::open(Arc::new(Memory::new()), 2);
    side.txn(&[Write::Put(0, KEYS, 1)], true);
    side.txn(&[Write::Put(0, 1, 1)], true);
    side.txn(&[Write::DeleteRange(0, KEYS)], true);
    side.txn(&[Write::Put(0, 1, 1)], true);
    // From the ring, and then from the engine.
    for _ in 0..2 {
        side.store.publish();
        let view = side.store.views().load();
        let page = |from| {
            let wanted = |one: &[u8]| [key(7), key(KEYS - 1)].iter().any(|key| key == one);
            let page = view.history_of(Revision(from), Revision(5), 4096, true, &wanted);
            let page = page.unwrap();
            let changes = page.changes.iter().flat_map(|(_, changes)| changes);
            let keys: Vec<Bytes> = changes.map(|change| change.key.clone()).collect();
            (keys, page.next_revision.0)
        };
        assert_eq!(page(3), (vec![key(0)], 4));
        assert_eq!(page(4), (vec![key(7), key(KEYS - 1)], 5));
        assert_eq!(page(5), (vec![key(0)], 6));
        side.write(usize::MAX);
    }
}
