//! `rusd::storage` beside the crate `rusd-storage`, which it wraps. Both have the same keys, engine and settings.
#![allow(missing_docs, clippy::unwrap_used)]

use criterion::{Criterion, criterion_group, criterion_main};
use rusd::storage::{Backend, BackendConfig, MvccStore};
use rusd_storage::engine::EngineKind;

/// A sync for each put would hide the cost of the facade.
const FLUSH_INTERVAL_MS: u64 = 100;
const KEYS: usize = 2000;
const VALUE: &[u8] = &[7; 256];

fn compare(criterion: &mut Criterion, engine: EngineKind) {
    let dir = tempfile::tempdir().unwrap();
    let facade = BackendConfig {
        data_dir: dir.path().join("facade"),
        compression: engine == EngineKind::Store,
        flush_interval_ms: FLUSH_INTERVAL_MS,
        ..BackendConfig::default()
    };
    let facade = MvccStore::new(Backend::new(facade).unwrap()).unwrap();
    let wrapped = rusd_storage::BackendConfig {
        data_dir: dir.path().join("crate"),
        engine,
        flush_interval_ms: FLUSH_INTERVAL_MS,
        ..Default::default()
    };
    let wrapped = rusd_storage::Backend::new(wrapped).unwrap();
    let mut wrapped = rusd_storage::MvccStore::new(wrapped).unwrap();
    let keys = Vec::from_iter((0..KEYS).map(|n| format!("/pods/{n:06}").into_bytes()));
    for key in &keys {
        facade.put(key, VALUE, 0).unwrap();
        wrapped.put(key, VALUE, 0).unwrap();
    }
    let mut keys = keys.iter().cycle();
    let mut key = || keys.next().unwrap();

    let mut group = criterion.benchmark_group(engine.name());
    for (name, end) in [("get", &b""[..]), ("range of 100", b"\0")] {
        group.bench_function(format!("{name}/facade"), |it| {
            it.iter(|| facade.range(key(), end, 0, 100, false).unwrap());
        });
        group.bench_function(format!("{name}/crate"), |it| {
            it.iter(|| wrapped.range(key(), end, 0, 100, false).unwrap());
        });
    }
    group.bench_function("put/facade", |it| {
        it.iter(|| facade.put(key(), VALUE, 0).unwrap())
    });
    group.bench_function("put/crate", |it| {
        it.iter(|| wrapped.put(key(), VALUE, 0).unwrap())
    });
}

fn embedding(criterion: &mut Criterion) {
    compare(criterion, EngineKind::Redb);
    compare(criterion, EngineKind::Store);
}

criterion_group!(benches, embedding);
criterion_main!(benches);
