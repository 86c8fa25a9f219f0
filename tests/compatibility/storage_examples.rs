//! The examples in the storage documentation of release 0f808c7 that release d290ad7 broke.
//!
//! They are unchanged, except for the lines below a comment `Was:`. Those compared a tuple or an `Option` that holds a
//! returned revision with integers. Since d290ad7 a returned revision is a `MainRevision`, and Rust compares tuples and
//! options only with their own type.

use rusd_proto::ids::LeaseId;
use rusd_storage::backend::{Backend, BackendConfig};
use rusd_storage::compactor::{CompactionMode, Compactor};
use rusd_storage::engine::{Engine, Memory};
use rusd_storage::index::{KeyIndex, NEWEST};
use rusd_storage::mvcc::{Compare, CompareResult, CompareTarget, TxnOp};
use rusd_storage::{
    Applied, KeyRange, Mutex, MvccOptions, MvccStore, ReadAt, Revision, StorageError, StorageResult,
};
use std::sync::Arc;

#[test]
fn revision() {
    let first = Revision { main: 7, sub: 0 };
    let second = Revision { main: 7, sub: 1 };
    assert!(first < second && second < Revision { main: 8, sub: 0 });
    assert_eq!(second.to_string(), "7.1");
}

#[test]
fn storage_error() {
    assert!(StorageError::Compacted.is_deterministic());
    assert!(!StorageError::Superseded.is_deterministic());
}

#[test]
fn compactor() -> StorageResult<()> {
    let store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
    let store = Arc::new(Mutex::new(store));
    let mut compactor = Compactor::new(store.clone(), CompactionMode::Revision(60_000), 10);
    for n in 0..100u8 {
        store.lock().put(b"k", &[n], LeaseId::NONE)?;
    }
    // Was: assert_eq!(compactor.run(60_000)?, Some(91));
    assert_eq!(compactor.run(60_000)?.unwrap(), 91);
    assert_eq!(store.lock().compacted_revision(), 91);
    assert_eq!(store.lock().sizes().records, 11);
    assert_eq!(compactor.run(60_001)?, None);
    Ok(())
}

#[test]
fn views() -> StorageResult<()> {
    let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
    let views = store.views();
    let before = views.load();
    let mut txn = store.begin();
    txn.put(b"k", b"v", LeaseId::NONE);
    txn.end();
    store.seal(Applied { index: 10, term: 1 });
    store.publish();

    // Was: assert_eq!((before.revision(), before.applied_index()), (1, 0));
    assert_eq!(before.revision(), 1);
    assert_eq!(before.applied_index(), 0);
    // Was: assert_eq!((views.load().revision(), views.load().applied_index()), (2, 10));
    assert_eq!(views.load().revision(), 2);
    assert_eq!(views.load().applied_index(), 10);
    Ok(())
}

#[test]
fn read_at() -> StorageResult<()> {
    let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
    let mut txn = store.begin();
    txn.put(b"a", b"1", LeaseId::NONE);
    assert_eq!(txn.count(&KeyRange::all(), 0)?, 1);
    txn.end();
    store.publish();

    let view = store.views().load();
    // Was: assert_eq!((view.revision(), view.compacted_revision()), (2, -1));
    assert_eq!(view.revision(), 2);
    assert_eq!(view.compacted_revision(), -1);
    assert_eq!(view.count(&KeyRange::all(), 1)?, 0);
    assert!(view.get(b"a", 3).is_err());
    Ok(())
}

#[test]
fn history() -> StorageResult<()> {
    let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
    for value in [b"1", b"2"] {
        let mut txn = store.begin();
        txn.put(b"k", value, LeaseId::NONE);
        txn.end();
    }
    store.publish();
    let page = store.views().load().history(3, 3, 1 << 20, true)?;
    assert_eq!(page.next_revision, 4);
    // Was: assert_eq!(page.changes[0].1[0].previous, Some(Revision { main: 2, sub: 0 }));
    let previous = page.changes[0].1[0].previous.unwrap();
    assert_eq!(previous, Revision { main: 2, sub: 0 });
    Ok(())
}

#[test]
fn write_txn() -> StorageResult<()> {
    let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
    let mut txn = store.begin();
    txn.put(b"a", b"1", LeaseId::NONE);
    txn.put(b"b", b"2", LeaseId::NONE);
    assert_eq!(txn.delete(&KeyRange::One("a".into()))?.len(), 1);
    let end = txn.end();
    // Was: assert_eq!((end.revision, end.changes.len()), (Some(2), 3));
    assert_eq!(end.revision.unwrap(), 2);
    assert_eq!(end.changes.len(), 3);

    let mut txn = store.begin();
    txn.put(b"c", b"3", LeaseId::NONE);
    drop(txn);
    assert_eq!(store.begin().end().revision, None);
    assert_eq!(store.count(&KeyRange::all(), 0)?, 1);
    Ok(())
}

#[test]
fn embedded_store() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let config = BackendConfig {
        data_dir: dir.path().to_owned(),
        ..BackendConfig::default()
    };
    let backend = Backend::new(config)?;
    let mut store = MvccStore::new(backend.clone())?;

    let (revision, kv) = store.put(b"color", b"blue", LeaseId::NONE)?;
    // Was: assert_eq!((revision.main, kv.version), (2, 1));
    assert_eq!(revision.main, 2);
    assert_eq!(kv.version, 1);
    let is_blue = Compare {
        key: "color".into(),
        target: CompareTarget::Value("blue".into()),
        result: CompareResult::Equal,
    };
    let repaint = TxnOp::Put {
        key: "color".into(),
        value: "red".into(),
        lease: LeaseId::NONE,
    };
    assert!(store.txn(&[is_blue], &[repaint], &[])?.succeeded);
    assert_eq!(store.range(b"color", b"", 0, 0, false)?.kvs[0].value, "red");
    assert_eq!(
        store.range(b"color", b"", 2, 0, false)?.kvs[0].value,
        "blue"
    );

    assert_eq!(store.delete_range(b"a", b"z")?, 1);
    assert_eq!(store.watch_events(2)?.len(), 3);
    assert_eq!(store.current_revision(), 4);
    drop(store);
    backend.close()?;
    Ok(())
}

#[test]
fn mvcc_store() -> StorageResult<()> {
    let engine = Arc::new(Memory::new());
    let mut store = MvccStore::open(engine.clone(), MvccOptions::default())?;
    let mut txn = store.begin();
    txn.put(b"k", b"v", LeaseId::NONE);
    // Was: assert_eq!(txn.end().revision, Some(2));
    assert_eq!(txn.end().revision.unwrap(), 2);

    store.seal(Applied { index: 5, term: 1 });
    store.publish();
    let sealed = store.take_sealed().expect("something was sealed");
    engine.write(&sealed.batch)?;
    store.wrote(sealed.seq);

    let again = MvccStore::open(engine, MvccOptions::default())?;
    // Was: assert_eq!((again.revision(), again.applied().index), (2, 5));
    assert_eq!(again.revision(), 2);
    assert_eq!(again.applied().index, 5);
    Ok(())
}

#[test]
fn compaction() -> StorageResult<()> {
    let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
    for value in [b"1", b"2", b"3"] {
        let mut txn = store.begin();
        txn.put(b"k", value, LeaseId::NONE);
        txn.end();
    }
    store.compact(3)?;
    assert!(store.get(b"k", 2).is_err());
    assert_eq!(store.get(b"k", 3)?.map(|meta| meta.version), Some(2));
    let step = store.compact_step(1000)?;
    assert_eq!((step.removed, step.finished), (1, true));
    Ok(())
}

#[test]
fn key_index() {
    let at = |main| Revision { main, sub: 0 };
    let mut index = KeyIndex::new();
    index.put(b"pod", at(2), |_, _| 100);
    let before = index.view().clone();
    index.put(b"pod", at(3), |create, version| {
        // Was: assert_eq!((create, version), (2, 2));
        assert_eq!(create, 2);
        assert_eq!(version, 2);
        120
    });
    index.tombstone(b"pod", at(4), 8);

    assert_eq!(index.view().get(b"pod", NEWEST), None);
    assert_eq!(
        index.view().get(b"pod", 3).map(|meta| meta.version),
        Some(2)
    );
    assert_eq!(before.get(b"pod", NEWEST).map(|meta| meta.version), Some(1));
    assert_eq!(index.view().count(&KeyRange::all(), 2, 4), 1);
}
