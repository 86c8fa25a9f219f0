//! `rusd::storage`, as a program that embeds it sees it. `tests/server/embedded_kill.rs` kills such a program.

mod backend;
mod compactor;
mod index;
mod store;

use rusd::storage::{Backend, BackendConfig, MvccStore};
use std::path::Path;
use std::sync::Arc;

/// No test waits as long, so only a flush, a close or a drop makes a write durable.
const NEVER_MS: u64 = 3_600_000;

fn open(dir: &Path, compression: bool) -> Arc<Backend> {
    let config = BackendConfig {
        data_dir: dir.to_owned(),
        cache_size_mb: 8,
        flush_interval_ms: NEVER_MS,
        compression,
    };
    Backend::new(config).unwrap()
}

/// Runs a test on a new directory of each engine.
fn on_each_engine(test: impl Fn(&Path, Arc<Backend>)) {
    for compression in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        test(dir.path(), open(dir.path(), compression));
    }
}

/// All keys at a revision, as `key=value`.
fn pairs(store: &MvccStore, revision: i64) -> Vec<String> {
    let kvs = store.range(b"\0", b"\0", revision, 0, false).unwrap().kvs;
    let pair = |kv: rusd::storage::KeyValue| [kv.key, kv.value].join(&b'=');
    Vec::from_iter(
        kvs.into_iter()
            .map(|kv| String::from_utf8(pair(kv)).unwrap()),
    )
}
