//! Shards are one ordered map, and promise what the README says.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use proptest::collection::{btree_set, vec};
use proptest::{option, prelude::*};
use store::{Batch, PartitionConfig, WalMode, wait};
use store_sharded::{Error, Routing, SHARDS_MAX, Scan, Sharded};
use tempfile::TempDir;

type Bytes = Vec<u8>;

fn config() -> PartitionConfig {
    PartitionConfig::default()
        .cache_size(64)
        .write_buffer_bytes(64 << 10)
        .wal_mode(WalMode::None)
}

fn created(routing: Routing) -> (TempDir, PathBuf, Sharded) {
    let base = tempfile::tempdir().unwrap();
    let dir = base.path().join("db");
    let db = Sharded::create(&dir, routing, config()).unwrap();
    (base, dir, db)
}

/// Also shows that the future can move between threads.
fn done<T>(call: impl Future<Output = store_sharded::Result<T>> + Send) -> T {
    wait(call).unwrap()
}

fn records(mut scan: Scan) -> Vec<(Bytes, Bytes)> {
    let mut found = Vec::new();
    while done(scan.advance()) {
        found.push((scan.key().to_vec(), scan.value().to_vec()));
    }
    assert!(!done(scan.advance()));
    found
}

fn keys(db: &Sharded) -> Bytes {
    let all = records(done(db.scan(b"", None)));
    all.into_iter().flat_map(|(key, _)| key).collect()
}

fn batch_of(keys: &[u8]) -> Batch {
    let mut batch = Batch::new();
    for key in keys.chunks(1) {
        batch.put(key, b"value");
    }
    batch
}

#[derive(Clone, Debug)]
enum Step {
    Put(Bytes, Bytes),
    Delete(Bytes),
    Batch(Vec<(Bytes, Option<Bytes>)>),
    Read(Bytes, Option<Bytes>),
    Flush,
    Compact,
    Reopen,
}

/// Few, so that keys, splits and the bounds of scans meet.
fn key() -> impl Strategy<Value = Bytes> {
    vec(0u8..4, 0..4)
}

fn step() -> impl Strategy<Value = Step> {
    let value = || (any::<u8>(), 0usize..2000).prop_map(|(byte, length)| vec![byte; length]);
    prop_oneof![
        3 => (key(), value()).prop_map(|(key, value)| Step::Put(key, value)),
        3 => key().prop_map(Step::Delete),
        6 => vec((key(), option::weighted(0.8, value())), 0..30).prop_map(Step::Batch),
        12 => (key(), option::of(key())).prop_map(|(start, end)| Step::Read(start, end)),
        2 => prop_oneof![Just(Step::Flush), Just(Step::Compact), Just(Step::Reopen)],
    ]
}

fn routing() -> impl Strategy<Value = Routing> {
    prop_oneof![
        (1usize..6).prop_map(|shards| Routing::hash(shards).unwrap()),
        btree_set(key(), 0..5).prop_map(|splits| Routing::range(splits).unwrap()),
    ]
}

fn follows_the_model(routing: Routing, steps: Vec<Step>) {
    let (_base, dir, mut db) = created(routing.clone());
    let mut model: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
    for step in steps {
        match step {
            Step::Put(key, value) => {
                done(db.put(&key, &value));
                model.insert(key, Some(value));
            }
            Step::Delete(key) => {
                done(db.delete(&key));
                model.remove(&key);
            }
            Step::Batch(changes) => {
                let mut batch = Batch::new();
                for (key, value) in &changes {
                    match value {
                        Some(value) => batch.put(key, value),
                        None => batch.delete(key),
                    };
                }
                done(db.batch(&batch));
                model.extend(changes);
            }
            Step::Read(start, end) => {
                let value = model.get(&start).and_then(Option::as_deref);
                assert_eq!(done(db.get(&start)).as_deref(), value);
                let end = end.as_deref();
                let mut expected: Vec<_> = model
                    .range(start.clone()..)
                    .filter(|(key, _)| end.is_none_or(|end| &key[..] < end))
                    .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
                    .collect();
                assert_eq!(records(done(db.scan(&start, end))), expected);
                expected.reverse();
                assert_eq!(records(done(db.scan_back(&start, end))), expected);
            }
            Step::Flush => done(db.flush()),
            Step::Compact => done(db.compact()),
            Step::Reopen => {
                done(db.close());
                db = Sharded::open(&dir, config()).unwrap();
                assert_eq!(db.routing(), &routing);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn shards_are_one_ordered_map(routing in routing(), steps in vec(step(), 20..60)) {
        follows_the_model(routing, steps);
    }
}

#[test]
fn threads_write_at_once_and_hashing_spreads_their_keys() {
    let (_base, _, db) = created(Routing::hash(4).unwrap());
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let db = db.clone();
            scope.spawn(move || (0..250).for_each(|n| done(db.put(&[thread, n], &[n; 500]))));
        }
    });
    done(db.flush());
    assert_eq!(records(done(db.scan(b"", None))).len(), 2000);
    for shard in db.shards() {
        assert!((400..600).contains(&shard.stats().keys));
    }
}

#[test]
fn a_scan_sees_nothing_that_is_written_after_it_was_opened() {
    let (_base, _, db) = created(Routing::range(["h", "p"]).unwrap());
    done(db.batch(&batch_of(b"az")));
    let scan = done(db.scan(b"", None));
    done(db.batch(&batch_of(b"biy")));
    done(db.flush());
    assert_eq!(records(scan).len(), 2);
}

#[test]
fn a_crash_keeps_what_was_synced_and_whole_parts_of_a_batch() {
    let (_base, dir, db) = created(Routing::range(["n"]).unwrap());
    done(db.batch(&batch_of(b"az")));
    done(db.sync());
    done(db.batch(&batch_of(b"bcxy")));
    wait(db.shards()[1].flush()).unwrap();
    drop(db);
    assert_eq!(keys(&Sharded::open(dir, config()).unwrap()), b"axyz");
}

#[test]
fn a_shard_that_fails_is_named_and_does_not_stop_the_others() {
    let (_base, dir, db) = created(Routing::range(["h", "p"]).unwrap());
    wait(db.shards()[1].close()).unwrap();
    for result in [
        wait(db.batch(&batch_of(b"ahz"))),
        wait(db.get(b"h")).map(drop),
        wait(db.scan(b"", None)).map(drop),
        wait(db.flush()),
    ] {
        assert!(matches!(result, Err(Error::Shard { shard: 1, .. })));
    }
    done(db.batch(&batch_of(b"by")));
    assert_eq!(records(done(db.scan(b"", Some(b"h")))).len(), 2);
    done(db.close());
    assert_eq!(keys(&Sharded::open(dir, config()).unwrap()), b"abyz");
}

#[test]
fn a_batch_with_a_key_that_is_too_long_is_refused_whole() {
    let (_base, _, db) = created(Routing::hash(2).unwrap());
    let mut batch = batch_of(b"az");
    batch.put(&[0; store::MAX_KEY_BYTES + 1], b"");
    assert!(matches!(wait(db.batch(&batch)), Err(Error::Batch(_))));
    assert_eq!(keys(&db), b"");
}

#[test]
fn a_directory_that_is_not_whole_is_refused() {
    let (_base, dir, db) = created(Routing::range(["n"]).unwrap());
    done(db.close());
    assert!(Sharded::create(&dir, db.routing().clone(), config()).is_err());
    let refusal = || Sharded::open(&dir, config()).err().unwrap().to_string();
    fs::remove_file(dir.join("shard-001")).unwrap();
    assert!(refusal().contains("shard-001") && !dir.join("shard-001").exists());
    let good = fs::read(dir.join("ROUTING")).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        fs::write(dir.join("ROUTING"), bad).unwrap();
        assert!(refusal().contains("ROUTING: damaged"));
    }
}

#[test]
fn routings_that_cannot_be_are_refused() {
    assert!(Routing::hash(0).is_err() && Routing::hash(SHARDS_MAX + 1).is_err());
    assert!(Routing::range(["b", "a"]).is_err() && Routing::range(["a", "a"]).is_err());
    assert!(Sharded::from_handles(Routing::hash(2).unwrap(), Vec::new()).is_err());
}

/// Another hash would lose the keys of every directory there is.
#[test]
fn the_hash_is_xxh3() {
    let routing = Routing::hash(251).unwrap();
    assert_eq!(routing.shard_of(b"") as u64, 0x2d06_8005_38d3_94c2 % 251);
}
