//! Kills a program that embeds `rusd::storage`. The program is this test binary, started again for one test.

use rusd::storage::{Backend, BackendConfig, MvccStore};
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

const DIR: &str = "EMBEDDED_KILL_DIR";

/// A name, `flush_interval_ms`, and whether the program calls `flush`.
const CASES: [(&str, u64, bool); 3] = [
    ("flush", 3_600_000, true),
    ("each", 0, false),
    ("timer", 50, false),
];

fn open(dir: &Path, name: &str, flush_interval_ms: u64, compression: bool) -> Arc<Backend> {
    let config = BackendConfig {
        data_dir: dir.join(format!("{name}-{compression}")),
        cache_size_mb: 8,
        flush_interval_ms,
        compression,
    };
    Backend::new(config).unwrap()
}

/// Writes to a directory for each case and engine, and keeps them open until its parent is gone.
fn write(dir: &Path) {
    let mut stores = Vec::new();
    for (name, flush_interval_ms, flushes) in CASES {
        for compression in [false, true] {
            let backend = open(dir, name, flush_interval_ms, compression);
            let store = MvccStore::new(backend.clone()).unwrap();
            backend.put("kv", b"tree", b"1").unwrap();
            store.put(b"key", b"2", 0).unwrap();
            if flushes {
                store.flush().unwrap();
            }
            stores.push(store);
        }
    }
    println!("\nwritten");
    std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
}

#[test]
fn flushed_writes_and_those_older_than_the_interval_survive_a_kill() {
    if let Some(dir) = std::env::var_os(DIR) {
        return write(dir.as_ref());
    }
    let dir = tempfile::tempdir().unwrap();
    let mut program = Command::new(std::env::current_exe().unwrap())
        .args(["embedded_kill::flushed_writes", "--nocapture"])
        .env(DIR, dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(program.stdout.take().unwrap()).lines();
    let has_written = lines.any(|line| line.unwrap() == "written");
    // 60 intervals without another write. The margin is for a busy disk.
    std::thread::sleep(Duration::from_secs(3));
    program.kill().unwrap();
    program.wait().unwrap();
    assert!(has_written);
    for (name, ..) in CASES {
        for compression in [false, true] {
            let backend = open(dir.path(), name, 0, compression);
            assert_eq!(
                backend.get("kv", b"tree").unwrap(),
                Some(b"1".to_vec()),
                "{name}"
            );
            let found = MvccStore::new(backend)
                .unwrap()
                .range(b"key", b"", 0, 0, false);
            assert_eq!(found.unwrap().kvs[0].value, b"2", "{name}");
        }
    }
}

#[test]
fn with_the_defaults_each_acknowledged_write_of_each_thread_survives_a_crash() {
    const THREADS: u8 = 4;
    const WRITES: u8 = 10;
    let open = |dir: &Path, compression| {
        let interval = BackendConfig::default().flush_interval_ms;
        let backend = open(dir, "default", interval, compression);
        (MvccStore::new(backend.clone()).unwrap(), backend)
    };
    if let Some(dir) = std::env::var_os(DIR) {
        let stores = [false, true].map(|compression| open(dir.as_ref(), compression));
        std::thread::scope(|scope| {
            for (store, backend) in &stores {
                for thread in 0..THREADS {
                    scope.spawn(move || {
                        for key in (0..WRITES).map(|n| [thread, n]) {
                            backend.put("kv", &key, b"").unwrap();
                            store.put(b"gone", b"", 0).unwrap();
                            store.delete_range(b"gone", b"").unwrap();
                            store.put(&key, b"", 0).unwrap();
                            assert_eq!(store.range(&key, b"", 0, 0, true).unwrap().count, 1);
                        }
                    });
                }
            }
        });
        // No destructor runs, so nothing is flushed.
        std::process::exit(0);
    }
    let dir = tempfile::tempdir().unwrap();
    let program = Command::new(std::env::current_exe().unwrap())
        .arg("embedded_kill::with_the_defaults")
        .env(DIR, dir.path())
        .output()
        .unwrap();
    assert!(program.status.success(), "{program:?}");
    for compression in [false, true] {
        let (store, backend) = open(dir.path(), compression);
        let in_tree = backend.scan("kv", b"", b"", 0).unwrap().len();
        let in_store = store.range(b"\0", b"\0", 0, 0, true).unwrap().count;
        assert_eq!([in_tree, in_store], [usize::from(THREADS * WRITES); 2]);
    }
}
