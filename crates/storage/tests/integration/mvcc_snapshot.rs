//! A snapshot lends its records during a scan, so a scan that is interrupted must not start again from its beginning.

use std::sync::Arc;

use rusd_proto::ids::LeaseId;
use rusd_storage::engine::{Engine, Memory, Tree};
use rusd_storage::mvcc::{Cursor, Snapshot};
use rusd_storage::{LogPosition, MvccOptions, MvccStore, StorageError};

/// More than the memory engine reads before it checks again that it is open.
const RECORDS: u32 = 3000;

/// A snapshot, and the engine that it reads first. Its store has another engine with the same records.
fn snapshot() -> (Snapshot, Arc<dyn Engine>) {
    let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap();
    let mut txn = store.begin();
    for key in 0..RECORDS {
        txn.put(&key.to_be_bytes(), b"value", LeaseId::NONE);
    }
    txn.end();
    store.seal(LogPosition { index: 1, term: 1 });
    let sealed = store.take_sealed().unwrap();
    let first: Arc<dyn Engine> = Arc::new(Memory::new());
    first.write(&sealed.batch).unwrap();
    store.engine().write(&sealed.batch).unwrap();
    (
        Snapshot::new(store.pin_history().unwrap(), &first).unwrap(),
        first,
    )
}

#[test]
fn each_record_is_visited_once_if_the_engine_is_replaced_meanwhile() {
    let (snapshot, first) = snapshot();
    let whole = snapshot.page(&Cursor::default(), usize::MAX).unwrap();
    let (mut keys, mut open) = (Vec::new(), Some(&first));
    let end = snapshot.visit(&Cursor::default(), usize::MAX, |key, _| {
        if let Some(engine) = open.take_if(|_| key[0] == Tree::KvRev.prefix()) {
            engine.close()?;
        }
        keys.push(key.to_vec());
        Ok::<_, StorageError>(())
    });
    assert_eq!(end.unwrap(), (whole.next, true));
    assert!(keys.len() > RECORDS as usize);
    assert!(whole.records.iter().map(|(key, _)| key).eq(&keys));
}

#[test]
fn an_error_of_the_visitor_ends_the_page() {
    let mut visits = 0;
    let end = snapshot().0.visit(&Cursor::default(), usize::MAX, |_, _| {
        visits += 1;
        Err(StorageError::Superseded)
    });
    assert!(matches!(end, Err(StorageError::Superseded)));
    assert_eq!(visits, 1);
}
