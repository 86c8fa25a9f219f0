//! The stored key index of an intact engine. The parts are the frames of the base through the first empty one, and then
//! those of a journal.

use super::{Case, Outcome, Target, frames};
use rusd_proto::ids::{LeaseId, Revision};
use rusd_storage::engine::{Engine, EngineKind, EngineOptions, IndexPolicy, open_with};
use rusd_storage::{At, KeyRange, LogPosition, MvccOptions, MvccStore, ReadAt};
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// See the module.
pub const TARGET: Target = Target {
    name: "key_index",
    corpus,
    run,
    cases: 400,
};

const WRITES: u8 = 12;
const KEYS: u8 = 5;

thread_local! {
    /// A closed engine, and its valid index. A run changes only the index.
    static ENGINE: (TempDir, Case) = filled();
}

fn open(dir: &Path) -> (Arc<dyn Engine>, MvccStore) {
    let options = EngineOptions {
        kind: EngineKind::Store,
        cache_bytes: 1 << 20,
    };
    let policy = IndexPolicy {
        engine_bytes_min: 0,
        journal_bytes: 80,
    };
    let engine = open_with(dir, &options, policy).unwrap();
    let store = MvccStore::open_indexed(engine.clone(), MvccOptions::default());
    (engine, store.unwrap())
}

/// The journals that follow the base with this first frame.
fn journals(index: &Path, head: &[u8]) -> impl Iterator<Item = PathBuf> {
    let first = head
        .get(16..24)
        .map_or(0, |it| u64::from_be_bytes(it.try_into().unwrap()));
    (first..=u64::MAX).map(move |number| index.join(format!("journal-{number:06}")))
}

fn filled() -> (TempDir, Case) {
    let dir = tempfile::tempdir().unwrap();
    let (engine, mut store) = open(dir.path());
    for n in 1..=WRITES {
        let mut txn = store.begin();
        txn.put(&[b'k', n % KEYS], b"value", LeaseId((n % 2).into()));
        txn.end();
        store.seal(LogPosition {
            index: n.into(),
            term: 1,
        });
        engine.write(&store.take_sealed().unwrap().batch).unwrap();
    }
    engine.close().unwrap();
    drop((engine, store));
    // A start merges the older journals into the base.
    open(dir.path()).0.close().unwrap();
    let index = dir.path().join("index");
    let base = frames::read(&index.join("base"));
    assert!(base.len() > 2, "the base has no entries");
    let paths = journals(&index, &base[0]).take_while(|it| it.exists());
    let changes: Case = paths.flat_map(|it| frames::read(&it)).collect();
    (dir, [base, changes].concat())
}

fn corpus() -> Vec<Case> {
    vec![ENGINE.with(|(_, case)| case.clone())]
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let dir = ENGINE.with(|(dir, _)| dir.path().to_owned());
    let index = dir.join("index");
    let _absent = fs::remove_dir_all(&index);
    fs::create_dir(&index).unwrap();
    let end = parts.iter().position(Vec::is_empty);
    let (base, changes) = parts.split_at(end.map_or(parts.len(), |at| at + 1));
    frames::write(&index.join("base"), "index base", base);
    if let Some(path) = base.first().and_then(|head| journals(&index, head).next()) {
        frames::write(&path, "index journal", changes);
    }
    let (engine, store) = open(&dir);
    assert_eq!(store.revision(), Revision(1 + i64::from(WRITES)));
    let mut readable = 0;
    let walked = store.walk(&KeyRange::all(), At::Newest, &mut |_, meta| {
        readable += u8::from(store.record(meta.mod_revision, At::Newest).is_ok());
        ControlFlow::Continue(())
    });
    walked.unwrap();
    let was_loaded = engine.index_files().unwrap().was_loaded();
    engine.close().unwrap();
    assert!(was_loaded || readable == KEYS);
    if was_loaded {
        Outcome::Accepted
    } else {
        Outcome::Refused
    }
}
