//! P7: whatever is damaged in an engine's directory, what opens is a state that once was, whole; or nothing opens.
//!
//! A store is filled, closed, and damaged in one place: a flipped bit, a block of zeros, a file cut short or missing, a
//! block as an earlier state of the same file had it. Then it is opened, and if that goes well its content is compared
//! with what the store held when it had applied the same entry of the log, which is where a log would go on from.
//! `RUSD_TEST_SIZE` sets how many times for each engine.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_proto::ids::{LeaseId, Revision};
use rusd_storage::engine::{
    Direction, Engine, EngineKind, EngineOptions, Tally, Tree, caught, forget, open, open_existing,
};
use rusd_storage::{KeyRange, LogPosition, MvccOptions, MvccStore};

const KEYS: u64 = 3000;
const PERSIST_BYTES: usize = 100_000;
const BLOCK_BYTES: usize = 4 << 10;

fn entry_count() -> u64 {
    rusd_kit::test_size(6000, 15_000)
}

fn options(kind: EngineKind) -> EngineOptions {
    EngineOptions {
        kind,
        cache_bytes: 8 << 20,
    }
}

/// What is in an engine, by its own records.
fn content(engine: &dyn Engine) -> Tally {
    let mut tally = Tally::default();
    engine
        .scan(b"", &[0xff], Direction::Forward, &mut |key, value| {
            tally.add(key, value);
            ControlFlow::Continue(())
        })
        .unwrap();
    tally
}

/// A directory with an engine, the same earlier, and what it held after each entry of the log.
struct Original {
    base: tempfile::TempDir,
    states: BTreeMap<u64, Tally>,
}

impl Original {
    fn dir(&self) -> PathBuf {
        self.base.path().join("engine")
    }

    /// The same without its end: as a kill leaves it.
    fn killed(&self) -> PathBuf {
        self.base.path().join("killed")
    }

    fn earlier(&self) -> PathBuf {
        self.base.path().join("earlier")
    }

    fn make(kind: EngineKind) -> Self {
        let mut original = Self {
            base: tempfile::tempdir().unwrap(),
            states: BTreeMap::new(),
        };
        let mut random = StdRng::seed_from_u64(1);
        let engine = original.fill(kind, 1..=entry_count() / 2, &mut random);
        engine.close().unwrap();
        drop(engine);
        copy(&original.dir(), &original.earlier());
        let engine = original.fill(kind, entry_count() / 2 + 1..=entry_count(), &mut random);
        copy(&original.dir(), &original.killed());
        engine.close().unwrap();
        original
    }

    fn fill(
        &mut self,
        kind: EngineKind,
        entries: std::ops::RangeInclusive<u64>,
        random: &mut StdRng,
    ) -> Arc<dyn Engine> {
        let engine = open(&self.dir(), &options(kind)).unwrap();
        let mut store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
        let last = *entries.end();
        let mut unpersisted = 0;
        for index in entries {
            change(&mut store, index, random);
            store.seal(LogPosition { index, term: 1 });
            // Batches of all sizes: engines treat small ones in their own way.
            if index < last && random.random_range(0..32) > 0 {
                continue;
            }
            let sealed = store.take_sealed().unwrap();
            engine.write(&sealed.batch).unwrap();
            store.wrote(sealed.seq);
            self.states.insert(index, content(&*engine));
            unpersisted += sealed.bytes;
            if unpersisted > PERSIST_BYTES {
                unpersisted = 0;
                engine.persist().unwrap();
            }
        }
        engine
    }

    /// Opens a damaged copy: how much of the log it has, if it opens. Panics if it lies.
    fn judge(&self, dir: &Path, kind: EngineKind, damage: &str) -> Option<u64> {
        let engine = open_existing(dir, &options(kind)).ok()?;
        let read = caught(|| {
            let store = MvccStore::open(engine.clone(), MvccOptions::default()).ok()?;
            Some((store.applied().index, content(&*engine)))
        });
        let Some((applied, found)) = read.ok().flatten() else {
            forget(engine);
            return None;
        };
        engine.close().unwrap();
        let expected = self.states.get(&applied).copied().unwrap_or_default();
        assert_eq!(
            found, expected,
            "{kind}, {damage}: opened at entry {applied}"
        );
        Some(applied)
    }
}

/// One entry of the log: the keys in turn, now and then a delete, a lease, a compaction.
fn change(store: &mut MvccStore, index: u64, random: &mut StdRng) {
    let mut txn = store.begin();
    let key = format!("key-{:04}", index % KEYS);
    let value = vec![b'v'; 100 + random.random_range(0..10)];
    txn.put(key.as_bytes(), &value, LeaseId::NONE);
    txn.end();
    if index.is_multiple_of(97) {
        let mut txn = store.begin();
        let key = format!("key-{:04}", random.random_range(0..KEYS));
        txn.delete(&KeyRange::from_wire(key.into(), Bytes::new()))
            .unwrap();
        txn.end();
    }
    let lease = Tree::Lease.key(&(index % 20).to_be_bytes());
    match index % 50 {
        0 => store.batch().delete(lease),
        25 => store.batch().put(lease, index.to_be_bytes().to_vec()),
        _ => {}
    }
    if index.is_multiple_of(entry_count() / 5) {
        store
            .compact(Revision(store.current_revision().0 - 40))
            .unwrap();
    }
    store.compact_step(20).unwrap();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    let mut entries: Vec<_> = fs::read_dir(dir).unwrap().map(|e| e.unwrap()).collect();
    entries.sort_by_key(|entry| entry.file_name());
    for entry in entries {
        if entry.file_type().unwrap().is_dir() {
            files(&entry.path(), found);
        } else {
            found.push(entry.path());
        }
    }
}

/// Damages one place of a directory, and says which.
fn damage(dir: &Path, earlier: &Path, random: &mut StdRng) -> String {
    let mut all = Vec::new();
    files(dir, &mut all);
    // Large files as often as all small ones together.
    let large: Vec<_> = all
        .iter()
        .filter(|path| fs::metadata(path).unwrap().len() > 1 << 16)
        .collect();
    let path = if !large.is_empty() && random.random_bool(0.7) {
        large[random.random_range(0..large.len())]
    } else {
        &all[random.random_range(0..all.len())]
    };
    let name = path.strip_prefix(dir).unwrap();
    let mut bytes = fs::read(path).unwrap();
    let used = bytes
        .iter()
        .rposition(|&byte| byte != 0)
        .map_or(0, |last| last + 1);
    if used == 0 {
        fs::remove_file(path).unwrap();
        return format!("{} removed", name.display());
    }
    let at = random.random_range(0..used);
    let block = at / BLOCK_BYTES * BLOCK_BYTES;
    let end = (block + BLOCK_BYTES).min(bytes.len());
    let what = match random.random_range(0..10) {
        0..5 => {
            bytes[at] ^= 1 << random.random_range(0..8);
            format!("a bit of byte {at} flipped")
        }
        5 => {
            bytes[block..end].fill(0);
            format!("zeros from {block}")
        }
        6 => {
            bytes.truncate(at);
            format!("cut at {at}")
        }
        7 => {
            fs::remove_file(path).unwrap();
            return format!("{} removed", name.display());
        }
        _ => {
            let old = fs::read(earlier.join(name)).unwrap_or_default();
            let old = old.get(block..end).map(<[u8]>::to_vec);
            bytes[block..end].copy_from_slice(&old.unwrap_or_else(|| vec![0xa5; end - block]));
            format!("an earlier block at {block}")
        }
    };
    fs::write(path, bytes).unwrap();
    format!("{} of {used} bytes: {what}", name.display())
}

fn nothing_lies(kind: EngineKind) {
    let trials: u64 = rusd_kit::given_size().unwrap_or(rusd_kit::test_size(20, 120));
    let original = Original::make(kind);
    let (mut refused, mut older) = (0, 0);
    for seed in 0..trials {
        let mut random = StdRng::seed_from_u64(seed);
        let trial = tempfile::tempdir().unwrap();
        let dir = trial.path().join("engine");
        let killed = random.random_bool(0.5);
        let from = if killed {
            original.killed()
        } else {
            original.dir()
        };
        copy(&from, &dir);
        let damage = damage(&dir, &original.earlier(), &mut random);
        match original.judge(&dir, kind, &format!("seed {seed}, {damage}")) {
            None => refused += 1,
            Some(applied) if applied < entry_count() => older += 1,
            Some(_) => {}
        }
    }
    println!("{kind}: of {trials}, {refused} refused, {older} opened at an earlier entry");
    assert!(refused > trials / 10, "the damage does none");
}

#[test]
fn p7_no_damage_makes_sled_lie() {
    nothing_lies(EngineKind::Sled);
}

#[test]
fn p7_no_damage_makes_redb_lie() {
    nothing_lies(EngineKind::Redb);
}

#[test]
fn p7_no_damage_makes_store_lie() {
    nothing_lies(EngineKind::Store);
}
