use super::{on_each_engine, open, pairs};
use rusd::storage::backend::{Backend, BackendConfig, BackendError};
use rusd::storage::{MvccStore, StorageError};
use rusd_storage::engine::{EngineKind, Tree, WriteBatch};
use rusd_storage::mvcc::META_KEYS;

const TREES: [&str; 7] = ["kv", "index", "meta", "lease", "auth", "member", "alarm"];

type Records = Vec<(Vec<u8>, Vec<u8>)>;

fn keys(found: Result<Records, BackendError>) -> Vec<Vec<u8>> {
    found.unwrap().into_iter().map(|(key, _)| key).collect()
}

#[test]
fn scans_keep_to_their_bounds_and_limits() {
    on_each_engine(|_, backend| {
        let all: [&[u8]; 5] = [b"", b"a", b"a\xff", b"b", b"\xff\xff"];
        for tree in TREES {
            backend
                .batch_put(tree, &all.map(|key| (key, tree.as_bytes())))
                .unwrap();
        }
        for tree in TREES {
            assert_eq!(backend.get(tree, b"a").unwrap().unwrap(), tree.as_bytes());
            assert_eq!(keys(backend.scan(tree, b"", b"", 0)), all);
            assert_eq!(keys(backend.scan(tree, b"a", b"b", 0)), all[1..3]);
            assert_eq!(keys(backend.scan(tree, b"a", b"\0", 3usize)), all[1..4]);
            assert_eq!(keys(backend.scan(tree, b"b", b"a", 0i64)), all[..0]);
            assert_eq!(keys(backend.scan_prefix(tree, b"a", 0)), all[1..3]);
            assert_eq!(keys(backend.scan_prefix(tree, b"\xff", 0)), all[4..]);
            assert_eq!(keys(backend.scan_prefix(tree, b"", 1)), all[..1]);
            backend
                .batch_delete(tree, &[b"", b"a\xff", b"absent"])
                .unwrap();
            backend.delete(tree, b"b").unwrap();
            assert_eq!(keys(backend.scan(tree, b"", b"", 0)), [all[1], all[4]]);
        }
    });
}

#[test]
fn trees_neither_show_nor_overwrite_the_records_of_the_store() {
    on_each_engine(|dir, backend| {
        let store = MvccStore::new(backend.clone()).unwrap();
        store.put(b"k", b"1", 0).unwrap();
        store.put(b"k", b"2", 0).unwrap();
        store.compact(3).unwrap();
        let ends: [&[u8]; 4] = [b"", b"\0", b"\0\0", b"\0\x01"];
        let names = META_KEYS
            .iter()
            .flat_map(|name| ends.map(|end| [name, end].concat()));
        let mut names = Vec::from_iter(names.chain([b"k".to_vec()]));
        names.sort();
        for tree in TREES {
            assert_eq!(backend.scan(tree, b"", b"", 0).unwrap(), []);
            for name in &names {
                assert_eq!(backend.get(tree, name).unwrap(), None);
                backend.delete(tree, name).unwrap();
                backend.put(tree, name, name).unwrap();
            }
        }
        store.put(b"l", b"3", 0).unwrap();
        drop((store, backend));

        let backend = open(dir, false);
        let store = MvccStore::new(backend.clone()).unwrap();
        assert_eq!(pairs(&store, 0), ["k=2", "l=3"]);
        assert_eq!((store.compact_revision(), store.current_revision()), (3, 4));
        let expected = Vec::from_iter(names.iter().map(|name| (name.clone(), name.clone())));
        for tree in TREES {
            assert_eq!(backend.scan(tree, b"", b"", 0).unwrap(), expected);
            let between = keys(backend.scan(tree, b"tally", b"tally\0\0", 0));
            assert_eq!(between, [&b"tally"[..], b"tally\0"]);
            assert_eq!(keys(backend.scan_prefix(tree, b"format\0", 0)).len(), 3);
        }
    });
}

#[test]
fn a_directory_of_the_crate_rusd_storage_opens_whole() {
    let trees = [
        Tree::Meta,
        Tree::Lease,
        Tree::Auth,
        Tree::Member,
        Tree::Alarm,
    ];
    for engine in [EngineKind::default(), EngineKind::Store, EngineKind::Sled] {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().to_owned();
        let config = rusd_storage::BackendConfig {
            data_dir,
            engine,
            ..Default::default()
        };
        let old = rusd_storage::Backend::new(config).unwrap();
        let mut store = rusd_storage::MvccStore::new(old.clone()).unwrap();
        store.put(b"k", b"1", 0).unwrap();
        store.put(b"k", b"2", 7).unwrap();
        let mut batch = WriteBatch::new();
        for tree in trees {
            batch.put(tree.key(b"own"), vec![tree.prefix()]);
        }
        old.write(&batch).unwrap();
        old.close().unwrap();
        drop((store, old));

        let backend = open(dir.path(), true);
        let store = MvccStore::new(backend.clone()).unwrap();
        assert_eq!([pairs(&store, 2), pairs(&store, 3)], [["k=1"], ["k=2"]]);
        assert_eq!(store.range(b"k", b"", 0, 0, false).unwrap().kvs[0].lease, 7);
        for (name, tree) in TREES[2..].iter().zip(trees) {
            let expected = (b"own".to_vec(), vec![tree.prefix()]);
            assert_eq!(backend.scan(name, b"", b"", 0).unwrap(), [expected]);
        }
    }
}

#[test]
fn a_restore_replaces_everything_under_an_open_store() {
    on_each_engine(|dir, backend| {
        let store = MvccStore::new(backend.clone()).unwrap();
        store.put(b"k", b"1", 0).unwrap();
        backend.put("kv", b"kept", b"1").unwrap();
        let snapshot = backend.snapshot().unwrap();
        store.put(b"k", b"2", 0).unwrap();
        store.compact(3).unwrap();
        backend.put("kv", b"later", b"2").unwrap();

        backend.restore(&snapshot).unwrap();
        assert_eq!((store.compact_revision(), store.current_revision()), (0, 2));
        assert_eq!(store.put(b"l", b"3", 0).unwrap().0, 3);
        drop((store, backend));
        let other = tempfile::tempdir().unwrap();
        let copy = open(other.path(), false);
        copy.restore(&snapshot).unwrap();
        for (backend, expected) in [(open(dir, false), &["k=1", "l=3"][..]), (copy, &["k=1"])] {
            assert_eq!(keys(backend.scan("kv", b"", b"", 0)), [b"kept"]);
            assert_eq!(pairs(&MvccStore::new(backend).unwrap(), 0), expected);
        }
    });
}

#[test]
fn a_damaged_snapshot_is_refused_and_changes_nothing() {
    on_each_engine(|dir, backend| {
        let store = MvccStore::new(backend.clone()).unwrap();
        backend
            .batch_put("kv", &[(b"a", b"1"), (b"b", b"2")])
            .unwrap();
        let snapshot = backend.snapshot().unwrap();
        store.put(b"k", b"1", 0).unwrap();
        let files = || std::fs::read_dir(dir).unwrap().count();
        let (before, files_before) = (backend.snapshot().unwrap(), files());
        for at in 0..snapshot.len() {
            let mut flipped = snapshot.clone();
            flipped[at] ^= 0x94;
            for damaged in [&flipped, &snapshot[..at]] {
                let refused = backend.restore(damaged);
                assert!(
                    matches!(refused, Err(BackendError::Damaged(_))),
                    "{at}: {refused:?}"
                );
            }
        }
        assert_eq!(
            (backend.snapshot().unwrap(), files()),
            (before, files_before)
        );
        assert_eq!(store.put(b"k", b"2", 0).unwrap().0, 3);
    });
}

#[test]
fn compaction_and_defragmentation_give_space_back() {
    on_each_engine(|_, backend| {
        backend.compact(9).unwrap();
        let store = MvccStore::new(backend.clone()).unwrap();
        let mut value = vec![0; 64 << 10];
        for _ in 0..200 {
            rand::fill(&mut value[..]);
            store.put(b"k", &value, 0).unwrap();
        }
        backend.flush().unwrap();
        assert!(backend.size() > 200 * (64 << 10));
        backend.compact(201).unwrap();
        backend.compact(200).unwrap();
        backend.defragment().unwrap();
        assert!(backend.size() < 100 * (64 << 10), "{}", backend.size());
        assert_eq!(store.compact_revision(), 201);
        assert_eq!(
            store.range(b"k", b"", 0, 0, false).unwrap().kvs[0].value,
            value
        );
    });
}

#[test]
fn a_defragmentation_frees_what_an_interrupted_compaction_has_left() {
    let dir = tempfile::tempdir().unwrap();
    let files = rusd_storage::Backend::new(rusd_storage::BackendConfig {
        data_dir: dir.path().to_owned(),
        ..Default::default()
    });
    let mut inner = rusd_storage::MvccStore::new(files.unwrap()).unwrap();
    let mut value = vec![0; 64 << 10];
    for _ in 0..200 {
        rand::fill(&mut value[..]);
        inner.put(b"k", &value, 0).unwrap();
    }
    inner.compact(201).unwrap();
    inner.commit().unwrap();
    drop(inner);

    let backend = open(dir.path(), false);
    let store = MvccStore::new(backend.clone()).unwrap();
    assert_eq!(store.compact_revision(), 201);
    backend.defragment().unwrap();
    assert!(backend.size() < 100 * (64 << 10), "{}", backend.size());
}

#[test]
fn compression_shrinks_the_values_of_the_store() {
    let [plain, compressed] = [false, true].map(|compression| {
        let dir = tempfile::tempdir().unwrap();
        let backend = open(dir.path(), compression);
        let store = MvccStore::new(backend.clone()).unwrap();
        for key in 0..200 {
            store.put(&[key], &[key; 64 << 10], 0).unwrap();
        }
        backend.flush().unwrap();
        backend.size()
    });
    assert!(compressed < plain / 4, "{compressed} of {plain}");
}

#[test]
fn a_closed_backend_refuses_calls_and_frees_its_directory() {
    on_each_engine(|dir, backend| {
        let store = MvccStore::new(backend.clone()).unwrap();
        store.put(b"k", b"1", 0).unwrap();
        let snapshot = backend.snapshot().unwrap();
        backend.close().unwrap();
        backend.close().unwrap();
        assert_eq!(backend.get("kv", b"k"), Err(BackendError::Closed));
        assert_eq!(backend.restore(&snapshot), Err(BackendError::Closed));
        let (put, read) = (
            store.put(b"k", b"2", 0),
            store.range(b"k", b"", 0, 0, false),
        );
        for error in [
            put.unwrap_err(),
            read.unwrap_err(),
            MvccStore::new(backend).unwrap_err(),
        ] {
            assert!(matches!(error, StorageError::Backend(BackendError::Closed)));
        }
        assert_eq!(
            pairs(&MvccStore::new(open(dir, false)).unwrap(), 0),
            ["k=1"]
        );
    });
}

#[test]
fn bad_settings_and_arguments_are_explained() {
    let refusal = |data_dir: &std::path::Path| {
        let data_dir = data_dir.to_owned();
        let config = BackendConfig {
            data_dir,
            ..BackendConfig::default()
        };
        Backend::new(config).unwrap_err().to_string()
    };
    assert!(refusal("".as_ref()).contains("data_dir is empty"));
    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(refusal(file.path()).contains(file.path().to_str().unwrap()));
    on_each_engine(|dir, backend| {
        assert!(refusal(dir).contains("has it open"), "{}", refusal(dir));
        let unknown = backend.put("keys", b"k", b"v").unwrap_err().to_string();
        assert!(unknown.starts_with("there is no tree \"keys\": use one of kv, index, meta"));
        let negative = backend.scan("kv", b"", b"", -1).unwrap_err().to_string();
        assert!(negative.contains("pass 0 for no limit"));
        let large = backend
            .put("kv", b"k", &vec![0; 512 << 20])
            .unwrap_err()
            .to_string();
        assert!(large.contains("536870913 bytes"), "{large}");
    });
}

#[test]
fn the_smallest_and_largest_settings_work() {
    for (number, compression) in [(0, false), (0, true), (u64::MAX, false), (u64::MAX, true)] {
        let dir = tempfile::tempdir().unwrap();
        let config = BackendConfig {
            data_dir: dir.path().to_owned(),
            cache_size_mb: number,
            flush_interval_ms: number,
            compression,
        };
        Backend::new(config).unwrap().put("kv", b"k", b"v").unwrap();
        assert_eq!(
            open(dir.path(), false).get("kv", b"k").unwrap().unwrap(),
            b"v"
        );
    }
}
