//! One call to the disk goes wrong, whichever it is: a write, a sync, a rename, the making of a file, in the log, in
//! the engine, in a checkpoint or in a defragmentation. The member either goes on or ends with one line that says why;
//! what it acknowledged is there after a restart, and nothing else.
//!
//! `RUSD_TEST_SIZE=200` tries so many calls of each kind of fault and engine instead of a few.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use etcd_client::{Client, GetOptions};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use support::{Options, Server, free_port};

const FAULTS: [&str; 3] = ["EIO", "ENOSPC", "short"];
const ENGINES: [&str; 3] = ["sled", "redb", "store"];
const WRITES: usize = 40;

/// What clients were told: the last acknowledged value of each key, and one that may or may not be there.
#[derive(Default)]
struct Told {
    values: BTreeMap<String, String>,
    unknown: Option<(String, String)>,
}

struct Trial {
    directory: tempfile::TempDir,
    library: PathBuf,
    engine: &'static str,
    port: u16,
}

impl Trial {
    fn new(library: &Path, engine: &'static str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("calls"), [0; 8]).unwrap();
        Self {
            directory,
            library: library.to_owned(),
            engine,
            port: free_port(),
        }
    }

    fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Everything that a member does with its disk is done within a few writes.
    fn options(&self, fault: Option<(&str, u64)>) -> Options {
        let counter = self.directory.path().join("calls");
        Options {
            env: support::faulty_disk(&self.library, &self.data_dir(), &counter, fault),
            port: Some(self.port),
            ..Options::args(&[
                "--storage-engine",
                self.engine,
                "--checkpoint-interval=1ms",
                "--engine-persist-bytes=1",
                "--raft-log-segment-bytes=1048576",
            ])
        }
    }

    /// How many calls there were.
    fn calls(&self) -> u64 {
        let bytes = fs::read(self.directory.path().join("calls")).unwrap();
        u64::from_ne_bytes(bytes.try_into().unwrap())
    }

    /// A life with a fault in it: from an empty directory until it ends by itself, or has done all there is to do.
    async fn live(&self, fault: Option<(&str, u64)>) -> Told {
        let mut told = Told::default();
        let mut server = Server::spawn(&self.data_dir(), &self.options(fault));
        if server.becomes_ready() {
            write(server.client().await, &mut told).await;
        }
        if server.has_ended() {
            check_last_words(&server.rest_of_log(), server.wait().code());
        } else {
            server.kill();
        }
        told
    }

    /// Starts the member, and returns all that it has.
    async fn content(&self) -> BTreeMap<String, String> {
        let mut server = Server::start(&self.data_dir(), &self.options(None));
        let all = GetOptions::new().with_all_keys();
        let found = server.client().await.get("", Some(all)).await.unwrap();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let content = found.kvs().iter();
        let content = content.map(|kv| (text(kv.key()), text(kv.value())));
        let content = content.collect();
        server.stop();
        content
    }

    async fn check(&self, told: &Told) {
        let found = self.content().await;
        let mut with_unknown = told.values.clone();
        with_unknown.extend(told.unknown.clone());
        assert!(
            found == told.values || found == with_unknown,
            "acknowledged {:?}, found {found:?}",
            told.values
        );
    }
}

/// Writes, and has the storage rewritten in between, until the member does not answer any more.
async fn write(mut client: Client, told: &mut Told) {
    for number in 0..WRITES {
        let key = format!("key{}", number % 7);
        let value = format!("{number}").repeat(1 + number % 5 * 700);
        if client.put(key.clone(), value.clone(), None).await.is_err() {
            told.unknown = Some((key, value));
            return;
        }
        told.values.insert(key, value);
        if number == WRITES / 2 {
            // It may fail for want of space, and the member goes on.
            let _refused = client.maintenance_client().defragment().await;
        }
    }
}

/// A member that ends says once why, and that is no bug.
fn check_last_words(log: &[String], code: Option<i32>) {
    let text = log.join("\n");
    assert_eq!(code, Some(1), "{text}");
    assert!(
        !text.contains("backtrace") && !text.contains("panicked"),
        "{text}"
    );
    let explains = |line: &&String| {
        ["Input/output error", "No space left", "os error", "fatal"]
            .iter()
            .any(|words| line.contains(words))
    };
    assert!(log.iter().any(|line| explains(&line)), "{text}");
}

/// Calls that are tried for each fault and engine, spread over all that a life has.
fn tried() -> u64 {
    rusd_kit::given_size().unwrap_or(rusd_kit::test_size(1, 6))
}

#[tokio::test]
async fn any_call_may_fail_once() {
    let directory = tempfile::tempdir().unwrap();
    let library = support::preloaded("faulty_disk.c", directory.path());
    for engine in ENGINES {
        let whole = Trial::new(&library, engine);
        whole.check(&whole.live(None).await).await;
        let calls = whole.calls();
        assert!(calls > 100, "the library sees {calls} calls of {engine}");
        for (number, fault) in FAULTS.into_iter().enumerate() {
            for step in 0..tried() {
                // Each kind of fault at other calls.
                let at = 1 + (calls * (step * 3 + number as u64)) / (tried() * 3);
                println!("{engine}: {fault} at call {at} of {calls}");
                let trial = Trial::new(&library, engine);
                let told = trial.live(Some((fault, at))).await;
                trial.check(&told).await;
            }
        }
    }
}
