//! A store opened from the index must equal one opened by a scan, whatever has happened to the files.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::fs;
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_proto::ids::{LeaseId, Revision};
use tempfile::TempDir;

use super::*;
use crate::engine::crash::counted::survives;
use crate::engine::{EngineKind, EngineOptions, caught, forget, open_with};
use crate::mvcc::{LeasedKeys, Scrub};
use crate::{At, KeyMeta, KeyRange, LogPosition, MvccOptions, MvccStore, ReadAt, StorageResult};

const KINDS: [EngineKind; 2] = [EngineKind::Redb, EngineKind::Store];
/// Small enough that a few hundred writes create, rotate and merge everything.
const POLICY: IndexPolicy = IndexPolicy {
    engine_bytes_min: 2000,
    journal_bytes: 1000,
};
const BLOCK_BYTES: usize = 4096;

fn open_engine(dir: &Path, kind: EngineKind) -> Result<Arc<dyn Engine>, EngineError> {
    let cache_bytes = match kind {
        // Pages are evicted and read again.
        EngineKind::Redb => 64 << 10,
        _ => 1 << 20,
    };
    open_with(dir, &EngineOptions { kind, cache_bytes }, POLICY)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => _ = fs::copy(entry.path(), to.join(entry.file_name())).unwrap(),
        }
    }
}

fn copied(from: &Path) -> TempDir {
    let to = tempfile::tempdir().unwrap();
    copy(from, to.path());
    to
}

fn keys(store: &MvccStore, at: At) -> Vec<(Vec<u8>, KeyMeta)> {
    let mut found = Vec::new();
    let visit = &mut |key: &[u8], meta: &KeyMeta| {
        found.push((key.to_vec(), *meta));
        ControlFlow::Continue(())
    };
    store.walk(&KeyRange::all(), at, visit).unwrap();
    found
}

/// The records of all live keys.
fn values(store: &MvccStore) -> StorageResult<Vec<crate::Record>> {
    let read = |(_, meta): (_, KeyMeta)| store.record(meta.mod_revision, At::Newest);
    keys(store, At::Newest).into_iter().map(read).collect()
}

struct Member {
    dir: TempDir,
    kind: EngineKind,
    engine: Arc<dyn Engine>,
    store: MvccStore,
}

impl Member {
    fn new(kind: EngineKind) -> Self {
        Self::start(tempfile::tempdir().unwrap(), kind)
    }

    /// Opens a directory as a server does, and compares the result with a scan.
    fn start(dir: TempDir, kind: EngineKind) -> Self {
        let engine = open_engine(dir.path(), kind).unwrap();
        let mut store = MvccStore::open_indexed(engine.clone(), MvccOptions::default()).unwrap();
        let scanned = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
        store.check();
        let facts = |store: &MvccStore| {
            let size = store.views().load().size(&KeyRange::all());
            (store.sizes(), size, store.applied(), store.revision())
        };
        assert_eq!(facts(&store), facts(&scanned));
        let (first, last) = (store.compacted_revision().0.max(1), store.revision().0);
        for at in [first, (first + last) / 2, (last - 1).max(first), last].map(At::from) {
            let expected = keys(&scanned, at);
            assert_eq!(keys(&store, at), expected);
            let count = store.count(&KeyRange::all(), at).unwrap();
            assert_eq!(count, expected.len() as i64);
        }
        if let Some(leased) = store.take_leased_keys() {
            let records = values(&scanned).unwrap().into_iter();
            let all = records.map(|record| (record.key().unwrap(), record.lease().unwrap()));
            let expected: LeasedKeys = all.filter(|(_, lease)| lease.is_some()).collect();
            assert_eq!(leased, expected);
        }
        store.enable_bulk_deletes(20);
        Self {
            dir,
            kind,
            engine,
            store,
        }
    }

    fn index(&self) -> &IndexFiles {
        self.engine.index_files().unwrap()
    }

    fn put(&mut self, key: &[u8], value: &[u8], lease: i64) {
        let mut txn = self.store.begin();
        txn.put(key, value, LeaseId(lease));
        txn.end();
    }

    fn seal(&mut self) -> crate::SealedBatch {
        let index = self.store.applied().index + 1;
        self.store.seal(LogPosition { index, term: 1 });
        self.store.take_sealed().unwrap()
    }

    fn flush(&mut self) {
        let sealed = self.seal();
        let write = |part: &WriteBatch| self.engine.write(part);
        sealed.write_in_parts(write).unwrap();
        self.store.wrote(sealed.seq);
    }

    /// Puts, deletes, bulk deletes, writes to another tree, and compactions that are seldom finished.
    fn work(&mut self, batches: usize, random: &mut StdRng) {
        let key = |n: u32| format!("/registry/{}/{n:04}", "x".repeat(n as usize % 3));
        for _ in 0..batches {
            for _ in 0..random.random_range(0..30) {
                let value = vec![random.random(); random.random_range(0..300)];
                let lease = [0, 0, 7, -9][random.random_range(0..4)];
                self.put(key(random.random_range(0..1500)).as_bytes(), &value, lease);
            }
            let (first, keys) = (random.random_range(0..1500), [3, 3, 3, 600]);
            let end = key(first + keys[random.random_range(0..4)]);
            let mut txn = self.store.begin();
            let range = KeyRange::from_wire(key(first).into(), end.into());
            txn.delete_range(&range).unwrap();
            txn.end();
            let lease = Tree::Lease.key(&[random.random_range(0..3)]);
            self.store.batch().put(lease, vec![random.random()]);
            if random.random_ratio(1, 15) {
                let revision = self.store.revision().0 - random.random_range(0..30);
                let _too_old = self.store.compact(Revision(revision));
            }
            self.store.compact_step(15).unwrap();
            self.flush();
            if random.random_ratio(1, 6) {
                self.engine.persist().unwrap();
            }
        }
    }

    /// The directory as a kill leaves it.
    fn killed(&self) -> TempDir {
        let wait = |current: &mut Current| current.merger.wait();
        self.index().attempt(&mut self.index().state.lock(), wait);
        copied(self.dir.path())
    }

    fn stop(self) -> TempDir {
        self.engine.close().unwrap();
        self.dir
    }

    fn restart(self) -> Self {
        let kind = self.kind;
        Self::start(self.stop(), kind)
    }

    fn worked(kind: EngineKind, seed: u64) -> Self {
        let mut member = Self::new(kind);
        member.work(40, &mut StdRng::seed_from_u64(seed));
        member.engine.persist().unwrap();
        member
    }
}

#[test]
fn a_stop_or_a_kill_leaves_an_index_that_equals_a_scan() {
    for kind in KINDS {
        let (mut member, mut random) = (Member::worked(kind, 1), StdRng::seed_from_u64(2));
        for round in 0..rusd_kit::test_size(4, 30) {
            member.work(20, &mut random);
            member = match round % 3 {
                0 => member.restart(),
                _ => Member::start(member.killed(), kind),
            };
            assert!(member.index().was_loaded(), "{kind}, round {round}");
        }
        let base = BaseReader::open(&member.index().dir).unwrap();
        assert!(base.head.next_journal > 8, "nothing was merged");
        // The loaded index knows all that compaction has to remove.
        member.store.compact(member.store.revision()).unwrap();
        while !member.store.compact_step(1000).unwrap().finished {}
        member.flush();
        let sizes = member.store.sizes();
        assert_eq!(member.restart().store.sizes(), sizes);
    }
}

/// The engine is at its last `persist`, and the index has lost any part of what followed.
#[test]
fn a_power_loss_leaves_an_index_that_loads() {
    for seed in 0..rusd_kit::test_size(4, 40) as u64 {
        let (mut member, mut random) = (
            Member::worked(EngineKind::Store, seed),
            StdRng::seed_from_u64(seed),
        );
        member.put(b"durable", b"value", 0);
        member.flush();
        member.engine.persist().unwrap();
        let durable = member.killed();
        // Many writes fill the journal, which syncs it.
        for n in 0..random.random_range(0..[3, 200][seed as usize % 2]) {
            member.put(format!("later-{n}").as_bytes(), b"value", 0);
            member.flush();
        }
        let (index, left) = (member.dir.path().join(DIR), durable.path().join(DIR));
        crate::engine::crash::power::lose(&index, &mut random);
        fs::remove_dir_all(&left).unwrap();
        copy(&index, &left);
        let member = Member::start(durable, EngineKind::Store);
        assert!(member.index().was_loaded(), "seed {seed}");
    }
}

#[test]
fn a_deep_tree_with_long_keys_is_loaded() {
    let mut member = Member::new(EngineKind::Redb);
    for n in 0..3000_u32 {
        let tail = vec![b'k'; if n % 1000 < 30 { 5000 } else { 0 }];
        member.put(&[&n.to_be_bytes()[..], &tail].concat(), b"", 0);
    }
    member.flush();
    assert!(member.restart().index().was_loaded());
}

#[test]
fn a_partly_written_bulk_delete_is_discarded_and_written_again() {
    for kind in KINDS {
        let mut member = Member::worked(kind, 3);
        let delete_all = |member: &mut Member| {
            let mut txn = member.store.begin();
            assert!(txn.delete_range(&KeyRange::all()).unwrap() > 20);
            txn.end();
        };
        let before = member.store.sizes();
        delete_all(&mut member);
        let sealed = member.seal();
        let only_one = |part: &WriteBatch| Err(member.engine.write(part));
        sealed.write_in_parts(only_one).unwrap_err().unwrap();
        let mut member = member.restart();
        assert!(member.index().was_loaded());
        assert_eq!(member.store.sizes().keys, before.keys);
        delete_all(&mut member);
        member.flush();
        let member = member.restart();
        assert!(member.index().was_loaded() && member.store.sizes().keys == 0);
    }
}

/// As a restore, an adoption, a migration, a defragmentation and a snapshot install do.
#[test]
fn an_engine_that_is_filled_in_bulk_has_an_index() {
    let source = Member::worked(EngineKind::Redb, 4);
    let mut all = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        all.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    };
    let scan = source.engine.scan(b"", &[0xff], Direction::Forward, visit);
    scan.unwrap();
    for (kind, page) in [(KINDS[0], 7), (KINDS[1], 100), (KINDS[0], usize::MAX)] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open_engine(dir.path(), kind).unwrap();
        for page in all.chunks(page) {
            engine.bulk_load(&mut page.iter().cloned()).unwrap();
        }
        engine.close().unwrap();
        drop(engine);
        let member = Member::start(dir, kind);
        assert!(member.index().was_loaded());
        assert_eq!(member.store.sizes(), source.store.sizes());
    }
}

#[test]
fn small_engines_and_sled_have_none() {
    let mut small = Member::new(EngineKind::Redb);
    small.put(b"key", b"value", 0);
    small.flush();
    for member in [small, Member::worked(EngineKind::Sled, 5)] {
        assert!(!member.stop().path().join(DIR).exists());
    }
}

/// Damages one place of a file, as a bad disk or a power loss does. `other` is an earlier or a foreign version.
fn damage(path: &Path, other: &Path, random: &mut StdRng) {
    let mut bytes = fs::read(path).unwrap();
    let used = bytes.iter().rposition(|&byte| byte != 0).unwrap_or(0);
    let at = random.random_range(0..=used);
    let start = at / BLOCK_BYTES * BLOCK_BYTES;
    let block = start..(start + BLOCK_BYTES).min(bytes.len());
    let other = fs::read(other).unwrap_or_default();
    match random.random_range(0..8) {
        0..3 => bytes[at] ^= 1 << random.random_range(0..8),
        3 => bytes[block].fill(0),
        4 => bytes.truncate(at),
        5 | 6 if other.len() >= block.end => bytes[block.clone()].copy_from_slice(&other[block]),
        _ => return fs::remove_file(path).unwrap(),
    }
    fs::write(path, bytes).unwrap();
}

#[test]
fn p7_a_stale_torn_or_foreign_index_is_rebuilt() {
    let kind = EngineKind::Redb;
    let (mut member, mut random) = (Member::worked(kind, 6), StdRng::seed_from_u64(7));
    let others = [member.killed(), Member::worked(kind, 8).stop()];
    member.work(12, &mut random);
    let original = member.killed();
    let mut rebuilt = 0;
    for trial in 0..rusd_kit::test_size(9, 100) {
        let dir = copied(original.path());
        let (index, other) = (dir.path().join(DIR), others[trial % 2].path().join(DIR));
        let mut names: Vec<_> = fs::read_dir(&index).unwrap().map(Result::unwrap).collect();
        names.sort_by_key(fs::DirEntry::file_name);
        let name = names[random.random_range(0..names.len())].file_name();
        match trial {
            0 | 1 => {
                fs::remove_dir_all(&index).unwrap();
                copy(&other, &index);
            }
            2 | 3 => _ = fs::copy(other.join("base"), index.join("base")).unwrap(),
            _ => damage(&index.join(&name), &other.join(&name), &mut random),
        }
        let member = Member::start(dir, kind);
        assert!(trial > 1 || !member.index().was_loaded());
        rebuilt += usize::from(!member.index().was_loaded());
        assert!(member.restart().index().was_loaded(), "trial {trial}");
    }
    assert!(rebuilt > 2, "the damage does none");
}

/// Each point fails once and for good, as after a kill or on a full disk.
#[test]
fn a_failure_at_any_step_leaves_a_correct_index_or_none() {
    let kind = EngineKind::Redb;
    let mut member = Member::new(kind);
    for n in 0..300 {
        member.put(format!("key-{}", n % 70).as_bytes(), b"value", n % 2);
        if n % 50 == 49 {
            member.flush();
        }
    }
    let original = member.stop();
    for point in 0..200 {
        let dir = copied(original.path());
        let engine = open_engine(dir.path(), kind).unwrap();
        let index = engine.index_files().unwrap();
        let mut left = None;
        let is_complete = survives(point, || {
            index.discard(&"it is to be written again");
            MvccStore::open_indexed(engine.clone(), MvccOptions::default()).unwrap();
            let merged = merge::merge_now(&index.dir, POLICY, index.newest_journal());
            left = Some(copied(dir.path()));
            merged.and_then(|merged| merged.then_some(()).ok_or_else(|| invalid("not due")))
        });
        let member = Member::start(left.unwrap(), kind);
        assert_eq!(member.store.sizes().keys, 70);
        if is_complete {
            assert!(point > 20 && member.index().was_loaded());
            return;
        }
    }
    panic!("it never got to its end");
}

#[test]
fn a_journal_that_cannot_be_written_fails_no_write() {
    let mut member = Member::worked(EngineKind::Redb, 9);
    member.put(b"key", b"value", 0);
    let sealed = member.seal();
    assert!(survives(0, || member.engine.write(&sealed.batch)));
    let member = member.restart();
    assert!(!member.index().was_loaded());
    assert!(member.store.get(b"key", At::Newest).unwrap().is_some());
}

/// Serves all values, then scrubs. Returns whether damage was found.
fn serve(store: &MvccStore, expected: &[crate::Record]) -> bool {
    let scrub = || {
        let (engine, mut scrub) = (store.engine(), Scrub::begin(&*store.engine())?);
        while !scrub.step(&*engine, 5000)? {}
        Ok(())
    };
    let read = values(store).map(|found| assert!(found == expected, "wrong values"));
    let scrubbed: StorageResult<()> = scrub();
    for error in [&read, &scrubbed]
        .into_iter()
        .flat_map(|it| it.as_ref().err())
    {
        assert!(error.is_damage(), "{error}");
    }
    assert!(read.is_ok() || scrubbed.is_err(), "the scrub has missed it");
    scrubbed.is_err()
}

#[test]
fn p7_damaged_records_are_never_served_and_the_next_start_knows() {
    for (kind, file) in KINDS.into_iter().zip(["data.redb", "data.store"]) {
        let (mut member, mut random) = (Member::worked(kind, 10), StdRng::seed_from_u64(11));
        let earlier = member.killed();
        for n in 0..400 {
            let value: Vec<u8> = (0..1000).map(|_| random.random()).collect();
            member.put(format!("large-{n}").as_bytes(), &value, 0);
        }
        member.flush();
        member.engine.persist().unwrap();
        let (expected, applied) = (values(&member.store).unwrap(), member.store.applied());
        let originals = [member.killed(), member.stop()];
        let mut found_later = 0;
        for trial in 0..200 {
            if trial >= rusd_kit::test_size(8, 200) && found_later > 0 {
                break;
            }
            let dir = copied(originals[trial % 2].path());
            let (path, other) = (dir.path().join(file), earlier.path().join(file));
            damage(&path, &other, &mut random);
            let Ok(engine) = open_engine(dir.path(), kind) else {
                continue;
            };
            let opened = caught(|| MvccStore::open_indexed(engine.clone(), MvccOptions::default()));
            // An earlier state is whole too, and the log continues from it.
            if let Some(store) = opened.ok().and_then(Result::ok)
                && store.applied() == applied
                && serve(&store, &expected)
            {
                found_later += 1;
                assert!(dir.path().join("DAMAGED").exists(), "{kind}, trial {trial}");
            }
            forget(engine);
        }
        assert!(found_later > 0, "{kind}: the start has read the records");
    }
}

/// A new engine, as after a defragmentation, and one that was checked as a whole at its start.
#[test]
fn p7_redb_serves_no_page_that_rots_while_it_is_open() {
    for is_reopened in [false, true] {
        let mut member = Member::new(EngineKind::Redb);
        for n in 0..200 {
            member.put(format!("key-{n}").as_bytes(), &[b'v'; 1000], 0);
        }
        member.flush();
        member.engine.persist().unwrap();
        if is_reopened {
            member
                .index()
                .discard(&"the next start is to read everything");
            member = member.restart();
        }
        let path = member.dir.path().join("data.redb");
        let mut bytes = fs::read(&path).unwrap();
        for block in bytes.as_chunks_mut::<BLOCK_BYTES>().0 {
            if block[2000..2010] == [b'v'; 10] {
                block[2005] ^= 1;
            }
        }
        fs::write(path, bytes).unwrap();
        // The cache is too small for all of them.
        let errors = keys(&member.store, At::Newest)
            .into_iter()
            .filter_map(|(_, meta)| {
                let (key, length) = meta.mod_revision.engine_key(false);
                let found = member.engine.get(&key[..length]);
                found
                    .map(|record| assert!(record.unwrap().ends_with(&[b'v'; 1000])))
                    .err()
            });
        assert!(errors.inspect(|error| assert!(error.is_rebuild())).count() > 0);
        forget(member.engine);
    }
}

#[test]
fn files_of_format_1_are_loaded() {
    let fixture =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compatibility/releases/index-1");
    let mut member = Member::new(EngineKind::Redb);
    for n in 0..330 {
        member.put(format!("key-{}", n % 70).as_bytes(), b"value", n % 3 - 1);
        if n == 320 {
            let mut txn = member.store.begin();
            txn.delete(&KeyRange::prefix(&b"key-1"[..])).unwrap();
            txn.end();
            member.store.compact(Revision(90)).unwrap();
            member.store.compact_step(1000).unwrap();
        }
        if n % 30 == 29 {
            member.flush();
        }
    }
    let dir = member.stop();
    fs::remove_dir_all(dir.path().join(DIR)).unwrap();
    copy(&fixture, &dir.path().join(DIR));
    assert!(Member::start(dir, EngineKind::Redb).index().was_loaded());
}
