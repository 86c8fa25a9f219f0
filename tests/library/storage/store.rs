use super::{on_each_engine, open, pairs};
use rusd::storage::StorageError;
use rusd::storage::mvcc::{
    Compare, CompareResult, CompareTarget, Event, KeyValue, MvccStore, TxnOp, TxnOpResult,
};

fn put(key: &[u8], value: &[u8]) -> TxnOp {
    let (key, value) = (key.to_vec(), value.to_vec());
    TxnOp::Put {
        key,
        value,
        lease: 0,
    }
}

fn equal(key: &[u8], target: CompareTarget) -> Compare {
    let (key, result) = (key.to_vec(), CompareResult::Equal);
    Compare {
        key,
        target,
        result,
    }
}

#[test]
fn keys_and_history_are_the_same_after_reopening() {
    on_each_engine(|dir, backend| {
        let store = MvccStore::new(backend).unwrap();
        assert_eq!((store.current_revision(), store.compact_revision()), (1, 0));
        let (_, a1) = store.put(b"a", b"1", 0).unwrap();
        let (_, b1) = store.put(b"b", b"1", 0).unwrap();
        let a2 = KeyValue {
            key: b"a".to_vec(),
            value: b"2".to_vec(),
            create_revision: 2,
            mod_revision: 4,
            version: 2,
            lease: 7,
        };
        assert_eq!(store.put(b"a", b"2", 7).unwrap(), (4, a2.clone()));
        assert_eq!(
            store.delete_range(b"b", b"").unwrap(),
            (5, vec![b1.clone()])
        );
        assert_eq!(store.delete_range(b"b", b"z").unwrap(), (5, vec![]));
        drop(store);

        let store = MvccStore::new(open(dir, false)).unwrap();
        let page = store.range(b"a", b"z", 4, 1, false).unwrap();
        assert_eq!(
            (page.kvs, page.more, page.count),
            (vec![a2.clone()], true, 2)
        );
        let counted = store.range(b"a", b"z", 3, 0, true).unwrap();
        assert_eq!(
            (counted.kvs, counted.more, counted.count),
            (vec![], false, 2)
        );
        let deleted = KeyValue {
            key: b"b".to_vec(),
            mod_revision: 5,
            ..KeyValue::default()
        };
        let event = |event_type: &str, kv: &KeyValue, prev_kv: Option<&KeyValue>| Event {
            event_type: event_type.to_owned(),
            kv: kv.clone(),
            prev_kv: prev_kv.cloned(),
        };
        let mut events = vec![
            event("PUT", &a1, None),
            event("PUT", &b1, None),
            event("PUT", &a2, Some(&a1)),
            event("DELETE", &deleted, Some(&b1)),
        ];
        assert_eq!(store.watch_events(0).unwrap(), events);
        assert_eq!(store.watch_events(4).unwrap(), events[2..]);
        assert_eq!(store.watch_events(i64::MAX).unwrap(), []);
        store.compact(4).unwrap();
        events[2].prev_kv = None;
        assert_eq!(store.watch_events(0).unwrap(), events[2..]);
    });
}

#[test]
fn refusals_name_the_revisions_and_change_nothing() {
    on_each_engine(|_, backend| {
        let store = MvccStore::new(backend).unwrap();
        for value in [b"1", b"2", b"3"] {
            store.put(b"k", value, 0).unwrap();
        }
        store.compact(-1).unwrap();
        store.compact(3).unwrap();
        let at = |revision| store.range(b"k", b"", revision, 0, false).unwrap_err();
        for error in [
            at(2),
            store.watch_events(2).unwrap_err(),
            store.compact(2).unwrap_err(),
        ] {
            assert!(matches!(error, StorageError::Compaction(_)), "{error:?}");
            assert!(
                error
                    .to_string()
                    .ends_with("2 was asked for, and the store has 3 to 4")
            );
        }
        for error in [
            at(5),
            store.compact(5).unwrap_err(),
            store.put(b"", b"v", 0).unwrap_err(),
            store.range(b"k", b"", 0, -1, false).unwrap_err(),
            store
                .txn([], [put(b"l", b"v"), put(b"", b"v")], [])
                .unwrap_err(),
        ] {
            assert!(
                matches!(error, StorageError::InvalidArgument(_)),
                "{error:?}"
            );
        }
        assert_eq!([pairs(&store, 3), pairs(&store, 0)], [["k=2"], ["k=3"]]);
    });
}

#[test]
fn a_transaction_compares_each_field_and_has_one_revision() {
    on_each_engine(|_, backend| {
        let store = MvccStore::new(backend).unwrap();
        store.put(b"a", b"0", 0).unwrap();
        store.put(b"x", b"0", 0).unwrap();
        store.put(b"a", b"0", 0).unwrap();
        store.put(b"a", b"1", 7).unwrap();
        let compares = Vec::from(
            [
                CompareTarget::Version(3),
                CompareTarget::CreateRevision(2),
                CompareTarget::ModRevision(5),
                CompareTarget::Value(b"1".to_vec()),
                CompareTarget::Lease(7),
            ]
            .map(|target| equal(b"a", target)),
        );
        let success = vec![
            put(b"b", b"2"),
            TxnOp::Delete {
                start: b"a".to_vec(),
                end: Vec::new(),
            },
            TxnOp::Range {
                start: b"a".to_vec(),
                end: b"z".to_vec(),
                limit: 1,
            },
        ];
        let done = store.txn(&compares, &success, vec![]).unwrap();
        let read = TxnOpResult::Range(store.range(b"a", b"z", 0, 1, false).unwrap());
        assert_eq!((done.succeeded, done.revision), (true, 6));
        assert_eq!(
            done.results,
            [TxnOpResult::Put(6), TxnOpResult::Deleted(1), read]
        );
        let done = store.txn(compares, success, [put(b"c", b"3")]).unwrap();
        assert_eq!((done.succeeded, done.revision), (false, 7));
        assert_eq!(pairs(&store, 0), ["b=2", "c=3", "x=0"]);
    });
}

/// Adds 1 to both keys in one transaction.
fn increment(store: &MvccStore) {
    loop {
        let kv = store.range(b"a", b"", 0, 0, false).unwrap().kvs.remove(0);
        let next = [kv.value[0] + 1];
        let is_unchanged = equal(b"a", CompareTarget::ModRevision(kv.mod_revision));
        let both = [put(b"a", &next), put(b"b", &next)];
        if store.txn([is_unchanged], both, []).unwrap().succeeded {
            return;
        }
    }
}

#[test]
fn threads_with_their_own_handles_lose_no_update_beside_maintenance() {
    on_each_engine(|dir, backend| {
        let store = MvccStore::new(backend.clone()).unwrap();
        store
            .txn([], [put(b"a", &[0]), put(b"b", &[0])], [])
            .unwrap();
        std::thread::scope(|scope| {
            let write = || {
                let own = MvccStore::new(backend.clone()).unwrap();
                (0..50).for_each(|_| increment(&own));
            };
            let writers = [(); 4].map(|()| scope.spawn(write));
            let maintenance = scope.spawn(|| {
                for round in 0..10 {
                    backend.compact(store.current_revision()).unwrap();
                    backend.put("kv", &[round], b"").unwrap();
                    backend.defragment().unwrap();
                }
            });
            while !(maintenance.is_finished() && writers.iter().all(|it| it.is_finished())) {
                let kvs = store.range(b"a", b"c", 0, 0, false).unwrap().kvs;
                assert_eq!(kvs[0].value, kvs[1].value);
                assert_eq!(store.watch_events(0).unwrap().len() % 2, 0);
            }
        });
        drop((store, backend));
        let store = MvccStore::new(open(dir, false)).unwrap();
        assert_eq!(store.current_revision(), 202);
        assert_eq!(
            store.range(b"b", b"", 0, 0, false).unwrap().kvs[0].value,
            [200]
        );
    });
}
