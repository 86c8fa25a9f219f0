//! A program that embeds the store imports only `rusd::storage`, and passes plain integers.

use rusd::storage::{
    Backend, BackendConfig, BackendError, BackendResult, CompactionMode, Compactor, Event,
    KeyIndex, KeyValue, Mutex, MvccStore, RangeResult, Revision, StorageError, StorageResult,
};
use std::path::Path;
use std::sync::Arc;

fn backend(data_dir: &Path) -> BackendResult<Backend> {
    Backend::new(BackendConfig {
        data_dir: data_dir.to_owned(),
        ..BackendConfig::default()
    })
}

#[test]
fn the_store_takes_plain_integers() -> StorageResult<()> {
    let directory = tempfile::tempdir().unwrap();
    let backend = backend(directory.path())?;
    let mut store = MvccStore::new(backend.clone())?;
    let (first, _) = store.put(b"k", b"v", 0)?;
    let (second, stored): (_, KeyValue) = store.put(b"k", b"w", 7)?;
    assert_eq!(first, Revision { main: 2, sub: 0 });
    assert_eq!(stored.mod_revision, second.main);
    assert_eq!(stored.lease, 7);

    let newest: RangeResult = store.range(b"a", b"z", 0, 10, false)?;
    assert_eq!(newest.kvs, [stored]);
    assert_eq!(store.range(b"a", b"z", 2, 10, false)?.kvs[0].value, "v");
    let before = store.current_revision() - 1;
    assert_eq!(store.range(b"a", b"z", before, 10, false)?.kvs[0].lease, 0);
    let future = store.range(b"a", b"z", 4, 10, false);
    assert!(matches!(future, Err(StorageError::FutureRevision)));

    let events: Vec<Event> = store.watch_events(3)?.into_values().flatten().collect();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].previous, Some(first));
    drop(store);
    backend.close()
}

#[test]
fn the_compactor_takes_plain_integers() -> StorageResult<()> {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(Mutex::new(MvccStore::new(backend(directory.path())?)?));
    store.lock().put(b"k", b"v", 0)?;
    store.lock().put(b"k", b"w", 0)?;
    Compactor::new(store.clone(), CompactionMode::Revision(0), 10).compact_to(3)?;
    let compacted = store.lock().range(b"k", b"", 2, 0, false);
    assert!(matches!(compacted, Err(StorageError::Compacted)));
    Ok(())
}

#[test]
fn the_index_takes_plain_integers() {
    let mut index = KeyIndex::new();
    index.put(b"k", Revision { main: 2, sub: 1 }, |_, _| 10);
    let found = Revision::from(index.view().get(b"k", 2).unwrap().mod_revision);
    assert_eq!((found.main, found.sub), (2, 1));
    assert_eq!(index.view().get(b"k", 1), None);
}

#[test]
fn a_backend_that_cannot_open_returns_a_backend_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error: BackendError = backend(file.path()).err().unwrap();
    assert!(!error.is_deterministic());
}
