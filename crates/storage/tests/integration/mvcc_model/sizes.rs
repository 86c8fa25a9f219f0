//! Sizes by prefix against a full scan of the engine, through deletes, bulk deletes, abandoned transactions,
//! compaction, restart and snapshot install.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_proto::ids::{LeaseId, Revision};
use rusd_storage::engine::{Direction, Engine, Memory, Tree, WriteBatch};
use rusd_storage::mvcc::{Cursor, Snapshot};
use rusd_storage::{
    At, KeyRange, KeyValue, LogPosition, MvccOptions, MvccStore, RangeSize, ReadAt, ReadView,
    RecordRevision,
};

/// Enough for a tree of three levels.
const KEYS: u32 = 2500;

/// Names that are prefixes of each other, end in a slash, or have bytes next to the slash.
const DIRECTORIES: [&[u8]; 9] = [
    b"", b"/", b"/a", b"/a/", b"/a//", b"/a0/", b"/a/b/", b"/\xff/", b"\xff",
];

/// Keys of both lengths occur that change the size of a tombstone's length field.
fn key(n: u32) -> Vec<u8> {
    let directory = DIRECTORIES[(n * DIRECTORIES.len() as u32 / KEYS) as usize];
    match n % 100 {
        0 if !directory.is_empty() => directory.to_vec(),
        1 => [directory, format!("{n:0130}").as_bytes()].concat(),
        _ => [directory, format!("{}/{n:04}", n / 40).as_bytes()].concat(),
    }
}

/// The size of each key, from the records in the engine.
fn scan(engine: &dyn Engine) -> BTreeMap<Bytes, RangeSize> {
    let mut keys = BTreeMap::<Bytes, RangeSize>::new();
    let (start, end) = Tree::KvRev.range();
    let visit = &mut |_: &[u8], record: &[u8]| {
        let decoded = KeyValue::decode(record).unwrap();
        let size = keys.entry(decoded.key).or_default();
        size.history_bytes += size.bytes;
        size.keys = u64::from(decoded.version != 0);
        size.leased_keys = u64::from(decoded.lease != 0);
        size.bytes = size.keys * record.len() as u64;
        size.history_bytes += record.len() as u64 - size.bytes;
        ControlFlow::Continue(())
    };
    engine
        .scan(&start, &end, Direction::Forward, visit)
        .unwrap();
    keys
}

/// Subtracts the tombstones of a large delete at the compacted revision. They stay in the engine, and leave the index.
/// If the key was put again, that depends on whether the put came before the compaction, and on restarts.
fn release_tombstones(engine: &dyn Engine, view: &ReadView, keys: &mut BTreeMap<Bytes, RangeSize>) {
    const SLOT_BYTES: i64 = 40;
    let mut tombstones = BTreeMap::new();
    let (start, end) = Tree::KvRev.range();
    let visit = &mut |name: &[u8], record: &[u8]| {
        let (revision, is_tombstone) = RecordRevision::from_engine_key(name).unwrap();
        let key = KeyValue::decode(record).unwrap().key;
        let is_large = revision.sub * (record.len() as i64 + SLOT_BYTES) >= 256 << 10;
        if is_tombstone && is_large && revision.main == view.compacted_revision() {
            tombstones.insert(key, (record.len() as u64, true));
        } else if let Some((_, is_newest)) = tombstones.get_mut(&key) {
            *is_newest = false;
        }
        ControlFlow::Continue(())
    };
    engine
        .scan(&start, &end, Direction::Forward, visit)
        .unwrap();
    for (key, (bytes, is_newest)) in tombstones {
        let size = keys.get_mut(&key).unwrap();
        if is_newest || view.size(&KeyRange::One(key.clone())) != *size {
            size.history_bytes -= bytes;
        }
        if *size == RangeSize::default() {
            keys.remove(&key);
        }
    }
}

fn check_prefix(view: &ReadView, keys: &BTreeMap<Bytes, RangeSize>, prefix: Bytes) {
    let mut total = RangeSize::default();
    let mut expected = BTreeMap::<(Bytes, bool), RangeSize>::new();
    for (key, size) in keys.iter().filter(|(key, _)| key.starts_with(&prefix)) {
        let child = match (prefix.len()..key.len()).find(|&at| key[at] == b'/') {
            Some(slash) => (key.slice(..=slash), false),
            None => (key.clone(), true),
        };
        *expected.entry(child).or_default() += *size;
        total += *size;
    }
    let size = view.size(&KeyRange::prefix(prefix.clone()));
    assert_eq!(size, total, "{prefix:?}");
    let (mut found, mut from) = (Vec::new(), Some(Vec::new()));
    while let Some(start) = from {
        let mut page = view.children(prefix.clone(), &start);
        let children = page.by_ref().take(3);
        found.extend(children.map(|child| ((child.name, child.is_key), child.size)));
        from = page.rest().map(<[u8]>::to_vec);
    }
    assert_eq!(found, Vec::from_iter(expected), "children of {prefix:?}");
}

struct Run {
    store: MvccStore,
    random: StdRng,
    applied: u64,
}

fn open(engine: Arc<dyn Engine>) -> MvccStore {
    let mut store = MvccStore::open(engine, MvccOptions::default()).unwrap();
    store.enable_bulk_deletes(20);
    store
}

impl Run {
    fn txn(&mut self) {
        let random = &mut self.random;
        let mut txn = self.store.begin();
        for _ in 0..random.random_range(1..3) {
            let from = random.random_range(0..KEYS);
            let numbers = match random.random_range(0..3) {
                0 => 0..KEYS,
                _ => from..KEYS.min(from + random.random_range(1..600)),
            };
            let range = KeyRange::Between(key(numbers.start).into(), key(numbers.end - 1).into());
            match random.random_range(0..6) {
                0 => drop(txn.delete_range(&range).unwrap()),
                1 => {
                    let (mut keys, step) = (Vec::new(), random.random_range(1..3));
                    let visit = &mut |key: &[u8], _: &_| {
                        keys.push(Bytes::copy_from_slice(key));
                        ControlFlow::Continue(())
                    };
                    txn.walk(&range, At::Newest, visit).unwrap();
                    let keys = keys.into_iter().step_by(step).collect();
                    txn.delete_keys(keys).unwrap();
                }
                _ => {
                    for n in numbers.step_by(random.random_range(1..4)) {
                        let value = vec![b'v'; random.random_range(0..200)];
                        txn.put(&key(n), &value, LeaseId(random.random_range(0..2)));
                    }
                }
            }
        }
        if random.random_range(0..5) > 0 {
            txn.end();
        }
    }

    fn flush(&mut self) {
        self.applied += 1;
        let index = self.applied;
        self.store.seal(LogPosition { index, term: 1 });
        self.store.publish();
        let (sealed, engine) = (self.store.take_sealed().unwrap(), self.store.engine());
        sealed.write_in_parts(|part| engine.write(part)).unwrap();
        self.store.wrote(sealed.seq);
    }

    fn compact(&mut self) {
        let (compacted, newest) = (self.store.compacted_revision(), self.store.revision());
        if compacted < newest {
            let revision = self.random.random_range(compacted.0.max(0) + 1..=newest.0);
            self.store.compact(Revision(revision)).unwrap();
            self.store.compact_step(20).unwrap();
            self.store.check();
        }
    }

    fn install_snapshot(&mut self) {
        self.flush();
        let view = self.store.pin_history().unwrap();
        let snapshot = Snapshot::new(view, &self.store.engine()).unwrap();
        let mut batch = WriteBatch::new();
        let page = snapshot.page(&Cursor::default(), usize::MAX).unwrap();
        for (key, value) in page.records {
            batch.put(key, value);
        }
        snapshot.standing().write(&mut batch);
        let engine = Arc::new(Memory::new());
        engine.write(&batch).unwrap();
        let mut installed = open(engine);
        installed.succeed(&self.store, Box::new(()));
        self.store = installed;
    }

    fn check(&mut self) {
        assert!((0..100_000).any(|_| self.store.compact_step(500).unwrap().finished));
        self.flush();
        self.store.check();
        let (view, mut keys) = (self.store.views().load(), scan(&*self.store.engine()));
        release_tombstones(&*self.store.engine(), &view, &mut keys);
        for directory in DIRECTORIES {
            check_prefix(&view, &keys, Bytes::from_static(directory));
        }
        let key = Bytes::from(key(self.random.random_range(0..KEYS)));
        let size = keys.get(&key).copied().unwrap_or_default();
        assert_eq!(view.size(&KeyRange::One(key.clone())), size);
        check_prefix(&view, &keys, key.slice(..key.len() - 1));
    }
}

#[test]
fn sizes_by_prefix_equal_a_full_scan() {
    for seed in 0..rusd_kit::test_size(1, 100) {
        let mut run = Run {
            store: open(Arc::new(Memory::new())),
            random: StdRng::seed_from_u64(seed),
            applied: 0,
        };
        for step in 1..=30 {
            run.txn();
            if step % 3 == 0 {
                run.check();
                run.compact();
            }
            if step % 9 == 0 {
                run.install_snapshot();
            } else if step % 7 == 0 {
                run.flush();
                run.store = open(run.store.engine());
            }
            run.check();
        }
    }
}
