use super::{open, pairs};
use rusd::storage::compaction::{CompactionMode, Compactor};
use rusd::storage::{MvccStore, StorageError};
use std::sync::Arc;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

fn put(store: &MvccStore, count: usize) {
    for _ in 0..count {
        store.put(b"k", b"v", 0).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_periodic_compactor_keeps_the_retention_and_ends_with_its_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = MvccStore::new(open(dir.path(), false)).unwrap();
    put(&store, 4);
    let task = Compactor::new(store.clone(), CompactionMode::Periodic(HOUR / 60), HOUR).run();
    tokio::time::sleep(HOUR / 2).await;
    put(&store, 5);
    let mut compacted = Vec::new();
    for minutes in [25, 20, 30] {
        tokio::time::sleep(HOUR / 60 * minutes).await;
        compacted.push(store.compact_revision());
    }
    assert_eq!(compacted, [0, 5, 10]);
    drop(store);
    let store = MvccStore::new(open(dir.path(), false)).unwrap();
    assert_eq!(store.compact_revision(), 10);
    task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_compactor_for_a_revision_waits_for_it_and_compacts_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = MvccStore::new(open(dir.path(), false)).unwrap();
    let compactor = Compactor::new(Arc::new(store.clone()), CompactionMode::Revision(3), HOUR);
    let task = compactor.run();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(store.compact_revision(), 0);
    put(&store, 4);
    task.await.unwrap();
    compactor.run().await.unwrap();
    for nothing_to_do in [-100, 0, 2, 3] {
        compactor.compact_to(nothing_to_do).await.unwrap();
    }
    assert_eq!(store.compact_revision(), 3);
    let future = compactor.compact_to(6).await;
    assert!(matches!(future, Err(StorageError::InvalidArgument(_))));
    compactor.compact_to(5).await.unwrap();
    assert_eq!(store.compact_revision(), 5);
    assert_eq!(pairs(&store, 5), ["k=v"]);
}
