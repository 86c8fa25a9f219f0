//! The examples of `docs/reference/embedding.md`, line for line.

use rusd::storage::{Backend, BackendConfig, MvccStore};
use std::sync::Arc;

type Outcome = Result<(), Box<dyn std::error::Error>>;

fn backend(dir: &tempfile::TempDir) -> Arc<Backend> {
    let config = BackendConfig {
        data_dir: dir.path().to_owned(),
        ..BackendConfig::default()
    };
    Backend::new(config).unwrap()
}

#[test]
fn each_example_of_the_page_is_in_this_file() {
    let page = include_str!("../../docs/reference/embedding.md");
    let here = include_str!("embedding.rs").replace("\n    ", "\n");
    let blocks = page.split("```rust\n").skip(1);
    let examples = Vec::from_iter(blocks.map(|it| it.split("```").next().unwrap()));
    assert_eq!(examples.len(), 5);
    for example in examples {
        assert!(here.contains(example), "no test runs:\n{example}");
    }
}

#[test]
fn keys_have_history() -> Outcome {
    let dir = tempfile::tempdir()?;
    let data_dir = dir.path().join("data");
    use rusd::storage::{Backend, BackendConfig, MvccStore};

    let backend = Backend::new(BackendConfig {
        data_dir,
        ..BackendConfig::default()
    })?;
    let store = MvccStore::new(backend.clone())?;
    let (first, _) = store.put(b"color", b"blue", 0)?;
    store.put(b"color", b"red", 0)?;

    let newest = store.range(b"a", b"z", 0, 10, false)?;
    assert_eq!(newest.kvs[0].value, b"red");
    let older = store.range(b"color", b"", first, 0, false)?;
    assert_eq!(older.kvs[0].value, b"blue");

    store.delete_range(b"color", b"")?;
    let events = store.watch_events(first)?;
    assert_eq!(events[2].event_type, "DELETE");
    backend.close()?;
    Ok(())
}

#[test]
fn a_transaction_takes_a_lock() -> Outcome {
    let dir = tempfile::tempdir()?;
    let store = MvccStore::new(backend(&dir))?;
    use rusd::storage::{Compare, CompareResult, CompareTarget, TxnOp};

    let is_free = Compare {
        key: b"lock".to_vec(),
        target: CompareTarget::Version(0),
        result: CompareResult::Equal,
    };
    let take = TxnOp::Put {
        key: b"lock".to_vec(),
        value: b"mine".to_vec(),
        lease: 0,
    };
    assert!(store.txn([is_free], [take], [])?.succeeded);
    Ok(())
}

#[tokio::test]
async fn a_compactor_keeps_the_last_revisions() -> Outcome {
    let dir = tempfile::tempdir()?;
    let store = MvccStore::new(backend(&dir))?;
    for _ in 0..150 {
        store.put(b"k", b"v", 0)?;
    }
    use rusd::storage::{CompactionMode, Compactor};
    use std::time::Duration;

    let every_minute = CompactionMode::Periodic(Duration::from_secs(60));
    let retention = Duration::from_secs(3600);
    let compactor = Compactor::new(store.clone(), every_minute, retention);
    let task = compactor.run();
    compactor.compact_to(store.current_revision() - 100).await?;
    task.abort();
    assert_eq!(store.compact_revision(), 51);
    Ok(())
}

#[test]
fn trees_are_restored() -> Outcome {
    let dir = tempfile::tempdir()?;
    let backend = backend(&dir);
    backend.put("meta", b"schema", b"1")?;
    let snapshot = backend.snapshot()?;

    backend.batch_put("kv", &[(b"user/1", b"ann"), (b"user/2", b"bo")])?;
    assert_eq!(backend.scan_prefix("kv", b"user/", 0)?.len(), 2);

    backend.restore(&snapshot)?;
    assert_eq!(backend.get("kv", b"user/1")?, None);
    assert_eq!(backend.get("meta", b"schema")?, Some(b"1".to_vec()));
    Ok(())
}

#[test]
fn the_index_has_revisions() {
    use rusd::storage::{KeyIndex, Revision};

    let mut index = KeyIndex::new();
    index.put(b"pod", Revision::new(2, 0));
    index.tombstone(b"pod", Revision::new(3, 0));
    assert_eq!(index.get(b"pod", 2), Some(Revision::new(2, 0)));
    assert_eq!(index.get(b"pod", 3), None);
}
