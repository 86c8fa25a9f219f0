//! A check and a refused start change no byte. Damage to a small file costs nothing. A log is used only with its own
//! storage.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use support::{Options, Server, data_file, free_port, live};

const ENGINES: [&str; 3] = ["store", "redb", "sled"];
const CHECK: &[&str] = &["check", "--data-dir=DATA"];

/// A single member with a `--wal-dir`.
struct Member {
    root: tempfile::TempDir,
    args: Vec<String>,
}

impl Member {
    /// Members with the same `peer_port` have the same IDs.
    fn new(engine: &str, peer_port: u16) -> Self {
        let peer_url = format!("http://127.0.0.1:{peer_port}");
        let args = vec![
            format!("--storage-engine={engine}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--initial-cluster=m1={peer_url}"),
            "--engine-persist-bytes=1".to_owned(),
            "--raft-log-segment-bytes=1048576".to_owned(),
        ];
        let root = tempfile::tempdir().unwrap();
        Self { root, args }
    }

    async fn fill(&self, keys: usize, flags: &[&str]) -> Server {
        let mut server = self.spawn(&self.wal(), flags);
        assert!(server.becomes_ready());
        let mut client = server.client().await;
        for key in 0..keys {
            client.put(format!("k{key}"), "v", None).await.unwrap();
        }
        server
    }

    /// It has `keys` keys and a checkpoint, and was killed.
    async fn killed(engine: &str, keys: usize, peer_port: u16) -> Self {
        let member = Self::new(engine, peer_port);
        let mut server = member.fill(keys, &["--checkpoint-interval=100ms"]).await;
        server.wait_for_log("finished a checkpoint");
        server.stop();
        let mut server = member.spawn(&member.wal(), &[]);
        assert!(server.becomes_ready());
        server.kill();
        member
    }

    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn wal(&self) -> PathBuf {
        self.root.path().join("wal")
    }

    fn store(&self) -> PathBuf {
        self.data().join("member/snap/db")
    }

    fn spawn(&self, wal: &Path, more: &[&str]) -> Server {
        let mut args = self.args.clone();
        args.extend(Options::args(more).args);
        args.push(format!("--wal-dir={}", wal.display()));
        let client_url = format!("http://127.0.0.1:{}", free_port());
        Server::launch("m1", &self.data(), client_url, &args, &[])
    }

    /// Starts it, and returns the number of its keys. The storage must not need a rebuild.
    async fn keys(&self) -> i64 {
        let mut server = self.spawn(&self.wal(), &[]);
        assert!(server.becomes_ready(), "{}", server.log.join("\n"));
        assert!(!server.log.join("\n").contains("rebuilding the storage"));
        let all = etcd_client::GetOptions::new().with_all_keys();
        let found = server.client().await.get("", Some(all)).await.unwrap();
        server.stop();
        found.count()
    }

    /// The last line of a start that must be refused without a change to either directory.
    fn refusal(&self, wal: &Path, more: &[&str]) -> String {
        let before = (files(&self.data()), files(wal));
        let mut server = self.spawn(wal, more);
        assert!(!server.becomes_ready());
        assert_eq!(server.wait().code(), Some(1));
        assert_eq!((files(&self.data()), files(wal)), before);
        server.log.pop().unwrap()
    }

    /// Whether `rusdutl` succeeds, and its output. It must change neither directory. `DATA` is the data directory.
    fn tool(&self, command: &[&str], wal: &Path) -> (bool, String) {
        let before = (files(&self.data()), files(wal));
        let mut tool = Command::new(env!("CARGO_BIN_EXE_rusdutl"));
        let data = self.data();
        let fill = |arg: &&str| arg.replace("DATA", data.to_str().unwrap());
        tool.args(command.iter().map(fill));
        let flag = match command[0] {
            "snapshot" => "--source-wal-dir",
            _ => "--wal-dir",
        };
        let output = tool.arg(flag).arg(wal).output().unwrap();
        assert_eq!((files(&self.data()), files(wal)), before);
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), said)
    }

    /// Removes what the earlier releases did not write.
    fn make_old(&self) {
        for path in files(&self.data()).into_keys() {
            if path.extension().is_some_and(|it| it == "crc") || path.ends_with("IDENTITY") {
                fs::remove_file(path).unwrap();
            }
        }
    }
}

/// Everything below a directory, with the length and the checksum of each file.
fn files(dir: &Path) -> BTreeMap<PathBuf, Option<(usize, u32)>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).into_iter().flatten() {
        let path = entry.unwrap().path();
        let bytes = fs::read(&path).ok();
        found.extend(files(&path));
        found.insert(path, bytes.map(|it| (it.len(), crc32fast::hash(&it))));
    }
    found
}

fn flip(path: &Path, at: usize, bit: u8) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= bit;
    fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p10_a_check_and_a_refused_start_change_no_byte() {
    for engine in ENGINES {
        let member = Member::killed(engine, 5, free_port()).await;
        let (wal, store) = (member.wal(), member.store());
        // What a crash in a defragmentation leaves, and a copy without the lock files.
        fs::create_dir(store.join(format!("engine-000090-{engine}"))).unwrap();
        for lock in [member.data().join("member/LOCK"), wal.join("LOCK")] {
            fs::remove_file(lock).unwrap();
        }
        let (is_sound, said) = member.tool(CHECK, &wal);
        assert!(is_sound && said.contains("checkpoint ok"), "{said}");

        let absent = member.root.path().join("typo");
        assert!(member.refusal(&absent, &[]).contains("is empty"));
        assert!(!absent.exists());

        let checkpoint = fs::read_to_string(store.join("CHECKPOINT")).unwrap();
        flip(&store.join(checkpoint.split(' ').next().unwrap()), 40, 1);
        let mut log = rusd_raft::Log::open(rusd_raft::LogConfig::new(&wal)).unwrap();
        let (index, term) = (log.last_index(), 9);
        log.reset(rusd_raft::log::Truncated { index, term })
            .unwrap();
        drop(log);
        fs::write(data_file(&live(&member.data())), "garbage".repeat(999)).unwrap();
        assert!(member.refusal(&wal, &[]).contains("cannot be rebuilt"));
        assert!(!member.tool(CHECK, &wal).0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_to_one_small_file_is_reported_and_repaired() {
    let member = Member::killed("store", 5, free_port()).await;
    let (store, wal) = (member.store(), member.wal());
    let small = [
        (
            member.data().join("member/FORMAT"),
            "rusd data format ".len(),
        ),
        (store.join("CURRENT"), "engine-00000".len()),
        (store.join("CURRENT.crc"), 0),
        (
            store.join("CHECKPOINT"),
            "checkpoint-000000-store index ".len(),
        ),
        (store.join("IDENTITY"), "cluster ".len()),
        (store.join("IDENTITY.crc"), "cluster ".len()),
        (
            live(&member.data()).join("FORMAT"),
            "rusd engine store format ".len(),
        ),
    ];
    for (path, at) in small {
        let whole = fs::read(&path).unwrap();
        flip(&path, at, 4);
        let (is_sound, said) = member.tool(CHECK, &wal);
        let name = path.with_extension("").display().to_string();
        assert!(!is_sound && said.contains(&name), "{said}");
        assert!(said.contains("storage ok: 5 keys"), "{said}");
        assert_eq!(member.keys().await, 5);
        assert_eq!(fs::read(&path).unwrap(), whole);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_files_without_a_checksum_may_be_damaged_too() {
    let member = Member::killed("store", 5, free_port()).await;
    member.make_old();
    flip(&member.store().join("CURRENT"), "engine-00000".len(), 2);
    let path = member.store().join("CHECKPOINT");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(path, text.replace("index ", "index 99")).unwrap();
    assert_eq!(member.keys().await, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_of_another_cluster_is_refused_on_every_path() {
    let port = free_port();
    let member = Member::killed("store", 5, port).await;
    let twin = Member::killed("store", 30, port).await;
    let other = Member::killed("store", 30, free_port()).await;
    let exported = member.root.path().join("exported.db");
    let is_refused = |wal: &Path| {
        for flags in [&[][..], &["--force-new-cluster"]] {
            let said = member.refusal(wal, flags);
            assert!(said.contains("do not belong together"), "{said}");
        }
        let export = ["snapshot", "export", "DATA", exported.to_str().unwrap()];
        for command in [CHECK, &["revert", "--data-dir=DATA"], &export] {
            let (has_worked, said) = member.tool(command, wal);
            assert!(
                !has_worked && said.contains("do not belong together"),
                "{said}"
            );
        }
    };
    is_refused(&other.wal());
    is_refused(&twin.wal());

    member.make_old();
    is_refused(&other.wal());
    assert_eq!(member.keys().await, 5);
    is_refused(&twin.wal());

    // A damaged engine is not rebuilt from the other log either.
    fs::remove_file(data_file(&live(&member.data()))).unwrap();
    is_refused(&other.wal());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storage_of_an_earlier_release_refuses_a_longer_log_with_the_same_ids() {
    let port = free_port();
    let [member, twin] = [Member::new("store", port), Member::new("store", port)];
    for (member, keys) in [(&member, 5), (&twin, 30)] {
        member.fill(keys, &[]).await.stop();
    }
    member.make_old();
    let said = member.refusal(&twin.wal(), &[]);
    assert!(said.contains("another log with the same IDs"), "{said}");
    assert_eq!(member.keys().await, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_member_replaces_a_damaged_checkpoint() {
    let member = Member::killed("store", 5, free_port()).await;
    let file = || {
        let named = fs::read_to_string(member.store().join("CHECKPOINT")).unwrap();
        member.store().join(named.split(' ').next().unwrap())
    };
    flip(&file(), 40, 1);
    let mut server = member.spawn(&member.wal(), &[]);
    server.wait_for_log("the checkpoint is damaged");
    server.wait_for_log("finished a checkpoint");
    fs::remove_file(file()).unwrap();
    server.wait_for_log("was changed or removed");
    server.wait_for_log("finished a checkpoint");
    server.stop();
    let (is_sound, said) = member.tool(CHECK, &member.wal());
    assert!(is_sound && said.contains("checkpoint ok: 5 keys"), "{said}");
}
