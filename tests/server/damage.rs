//! Any file of a data directory meets with an accident while the server is down: what the next start serves is right,
//! or an earlier whole state that writes go on from, or nothing, with a reason and a remedy.
//!
//! A server is filled by one client, so the revision alone says what every key must be. Its directory is taken after a
//! clean stop and after a kill; one file of a copy is changed, and a server is started on it. After a clean stop the
//! engine has everything, so nothing may be missing. After a kill, damage that looks like the crash itself may cost the
//! end of the log, and only the log can lose anything.
//!
//! `RUSD_TEST_SIZE` sets how many times for each engine, `RUSD_TEST_SEED` the first of the seeds.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use etcd_client::{Client, GetOptions};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_raft::{Log, LogConfig};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use support::{Options, Server};

/// Servers at a time.
const WORKERS: usize = 3;
const KEYS: i64 = 100;
/// What a server is left with, and after how many puts.
const STATES: [(&str, i64); 3] = [("earlier", 400), ("stopped", 700), ("killed", 750)];
const BLOCK_BYTES: usize = 4 << 10;
const SEGMENT_BYTES: u64 = 1 << 20;
/// Words of which each remedy has one.
const REMEDIES: [&str; 4] = ["backup", "was damaged, write", "start ", "--data-dir"];

/// With an engine and a checkpoint that are always up to date, or that lag behind the log.
fn options(engine: &str, lags: bool) -> Options {
    let (persist_bytes, interval) = if lags { (1 << 30, "1h") } else { (1, "1s") };
    Options::args(&[
        "--storage-engine",
        engine,
        "--checkpoint-interval",
        interval,
        // Each trial starts on a copy, and its revision says which writes it has.
        "--assume-no-copy",
        &format!("--engine-persist-bytes={persist_bytes}"),
        &format!("--raft-log-segment-bytes={SEGMENT_BYTES}"),
    ])
}

/// What is put with this revision; the first one is 2.
fn put_of(revision: i64) -> (String, Vec<u8>) {
    let mut random = StdRng::seed_from_u64(revision as u64);
    let mut value = vec![0; random.random_range(0..8000)];
    random.fill(&mut value[..]);
    (format!("key-{:03}", revision % KEYS), value)
}

async fn put(client: &mut Client, revision: i64) {
    let (key, value) = put_of(revision);
    let answer = client.put(key, value, None).await.unwrap();
    assert_eq!(answer.header().unwrap().revision(), revision);
}

/// The last revision. Panics if anything that is there was not there then, or is missing.
async fn check(client: &mut Client) -> i64 {
    let all = GetOptions::new().with_all_keys();
    let answer = client.get("", Some(all)).await.unwrap();
    let last = answer.header().unwrap().revision();
    let mut expected: Vec<i64> = (2.max(last - KEYS + 1)..=last).collect();
    expected.sort_by_key(|revision| revision % KEYS);
    let found: Vec<i64> = answer.kvs().iter().map(|kv| kv.mod_revision()).collect();
    assert_eq!(found, expected, "at revision {last}");
    for kv in answer.kvs() {
        let (key, value) = put_of(kv.mod_revision());
        assert!(kv.key() == key.as_bytes() && kv.value() == value, "{key}");
    }
    last
}

/// Directories that a server has left.
struct Original {
    base: tempfile::TempDir,
    options: Options,
}

impl Original {
    /// Fills one, and keeps how it was in the middle, after a clean stop and after a kill.
    fn make(engine: &str) -> Self {
        let base = tempfile::tempdir().unwrap();
        let live = base.path().join("live");
        let mut next = 2;
        for (name, puts) in STATES {
            let mut server = Server::start(&live, &options(engine, name == "killed"));
            runtime().block_on(async {
                let mut client = server.client().await;
                while next < 2 + puts {
                    put(&mut client, next).await;
                    next += 1;
                }
                // Little is left in the engine: starts are quick.
                client.compact(next - 9, None).await.unwrap();
                check(&mut client).await;
            });
            if name == "earlier" {
                server.wait_for_log("finished a checkpoint");
            }
            if name == "killed" {
                server.kill();
            } else {
                server.stop();
                purge(&live.join("member/wal"));
            }
            copy(&live, &base.path().join(name));
        }
        Self {
            base,
            options: options(engine, true),
        }
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.base.path().join(name)
    }

    /// One accident to a file whose path ends in `suffix`, and what becomes of it.
    fn trial(&self, seed: u64, suffix: &str) -> Outcome {
        let mut random = StdRng::seed_from_u64(seed);
        let (state, puts) = STATES[random.random_range(1..3)];
        let trial = tempfile::tempdir().unwrap();
        let dir = trial.path().join("data");
        copy(&self.dir(state), &dir);
        let (path, how) = damage(&dir, &self.dir("earlier"), suffix, &mut random);
        let what = format!("seed {seed}, {state}, {}: {how}", path.display());

        let mut server = Server::spawn(&dir, &self.options);
        if !server.becomes_ready() {
            let log = server.log.join("\n");
            assert_eq!(server.wait().code(), Some(1), "{what}\n{log}");
            let reason = server.log.last().unwrap();
            let names_it = reason.contains(&*dir.to_string_lossy());
            let has_remedy = REMEDIES.iter().any(|word| reason.contains(word));
            assert!(names_it && has_remedy, "{what}\n{log}");
            return Outcome::Refused;
        }
        let last = runtime().block_on(async {
            let mut client = server.client().await;
            let last = check(&mut client).await;
            put(&mut client, last + 1).await;
            last
        });
        if last == 1 + puts {
            return Outcome::Right;
        }
        let is_log = path.starts_with("member/wal");
        assert!(state == "killed" && is_log, "{what}: revision {last}");
        println!("{what}: went on from revision {last} of {}", 1 + puts);
        Outcome::Earlier
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Right,
    Earlier,
    Refused,
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Removes old segments of the log, which a server does only with many more of them: what is still needed of them is
/// moved to a rewrite file.
fn purge(dir: &Path) {
    let config = LogConfig {
        segment_bytes: SEGMENT_BYTES,
        purge_threshold_bytes: 0,
        ..LogConfig::new(dir)
    };
    Log::open(config).unwrap().writer().purge().unwrap();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// All files below a directory, as paths from there.
fn files(base: &Path, below: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(base.join(below)).unwrap() {
        let entry = entry.unwrap();
        let path = below.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            files(base, &path, found);
        } else {
            found.push(path);
        }
    }
}

/// Changes one file; returns its path from the directory, and how.
fn damage(dir: &Path, earlier: &Path, suffix: &str, random: &mut StdRng) -> (PathBuf, String) {
    let mut all = Vec::new();
    files(dir, Path::new(""), &mut all);
    all.retain(|path| path.to_string_lossy().ends_with(suffix));
    all.sort();
    let name = all.swap_remove(random.random_range(0..all.len()));
    let path = dir.join(&name);
    let mut bytes = fs::read(&path).unwrap();
    // Where there is something: preallocated zeros are of no interest.
    let used = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |at| at + 1);
    let kind = if used == 0 {
        5
    } else {
        random.random_range(0..7)
    };
    let at = random.random_range(0..used.max(1));
    let block = |at: usize| {
        let start = at / BLOCK_BYTES * BLOCK_BYTES;
        start..(start + BLOCK_BYTES).min(used)
    };
    let how = match kind {
        0 | 1 => {
            bytes[at] ^= 1 << random.random_range(0..8);
            format!("a bit of byte {at} of {used} flipped")
        }
        2 => {
            bytes.truncate(at);
            format!("cut at {at} of {used}")
        }
        3 => {
            bytes[block(at)].fill(0);
            format!("zeros in the block of {at} of {used}")
        }
        4 => {
            let other = random.random_range(0..used);
            let (one, two) = (block(at), block(other));
            let length = one.len().min(two.len());
            let kept = bytes[one.start..one.start + length].to_vec();
            bytes.copy_within(two.start..two.start + length, one.start);
            bytes[two.start..two.start + length].copy_from_slice(&kept);
            format!("the blocks of {at} and {other} of {used} swapped")
        }
        6 if earlier.join(&name).exists() => {
            bytes = fs::read(earlier.join(&name)).unwrap();
            "an earlier copy".to_owned()
        }
        _ => {
            fs::remove_file(&path).unwrap();
            return (name, "removed".to_owned());
        }
    };
    fs::write(path, bytes).unwrap();
    (name, how)
}

fn no_accident_goes_unnoticed(engine: &str) {
    let original = Original::make(engine);
    let first = rusd_kit::given_seed().unwrap_or(0);
    let trials: u64 = rusd_kit::given_size().unwrap_or(rusd_kit::test_size(12, 50));
    let next = AtomicU64::new(first);
    let outcomes = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + trials {
                        return;
                    }
                    let mut found = vec![original.trial(seed, "")];
                    // Most files are small ones that a start repairs. The log cannot be repaired.
                    found.extend(
                        seed.is_multiple_of(2)
                            .then(|| original.trial(seed, ".raftlog")),
                    );
                    outcomes.lock().unwrap().extend(found);
                }
            });
        }
    });
    let outcomes = outcomes.into_inner().unwrap();
    let count = |wanted| outcomes.iter().filter(|found| **found == wanted).count();
    let (right, refused) = (count(Outcome::Right), count(Outcome::Refused));
    println!(
        "{engine}: of {}, {right} right, {refused} refused, {} went on from an earlier state",
        outcomes.len(),
        count(Outcome::Earlier)
    );
    assert!(right > 0 && refused > 0, "one-sided");
}

#[test]
fn no_accident_to_a_file_goes_unnoticed_with_sled() {
    no_accident_goes_unnoticed("sled");
}

#[test]
fn no_accident_to_a_file_goes_unnoticed_with_redb() {
    no_accident_goes_unnoticed("redb");
}

#[test]
fn no_accident_to_a_file_goes_unnoticed_with_store() {
    no_accident_goes_unnoticed("store");
}
