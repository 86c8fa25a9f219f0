//! A log that has lost its synced end is refused, and a member whose files are overwritten exits.

use crate::support::{self, Options, PATIENCE, Server};
use etcd_client::GetOptions;
use rusd_kit::files;
use rusd_kit::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ENGINES: [&str; 3] = ["store", "redb", "sled"];
const WITNESSES: [&str; 2] = ["member/wal/SYNCED", "member/snap/db/SYNCED"];
const SEGMENT: &str = "member/wal/0000000000000001.raftlog";
const REFUSAL: &str = "had been synced to it";

/// A single member whose storage is not flushed, so that only the witnesses contradict a short log.
struct Member {
    base: tempfile::TempDir,
    data: PathBuf,
    options: Options,
}

impl Member {
    fn new(flag: &str) -> Self {
        let base = tempfile::tempdir().unwrap();
        Self {
            data: base.path().join("the data"),
            options: Options::args(&["--engine-persist-interval=1h", flag]),
            base,
        }
    }

    fn start(&self) -> Server {
        Server::start(&self.data, &self.options)
    }

    fn shell(&self, command: &str) {
        let mut shell = Command::new("sh");
        let status = shell
            .args(["-ec", command])
            .current_dir(&self.base)
            .status();
        assert!(status.unwrap().success(), "{command}");
    }

    /// The record that both witnesses have reached.
    fn witnessed(&self) -> u64 {
        let record = |name| {
            let text = fs::read_to_string(self.data.join(name)).unwrap();
            text.split(' ').nth(6).unwrap().parse::<u64>().unwrap()
        };
        WITNESSES.map(record).into_iter().min().unwrap()
    }

    /// Puts ten keys, and waits until the witnesses have most of them.
    async fn fill(&self, server: &Server, prefix: &str) {
        let (mut client, before) = (server.client().await, self.witnessed());
        let text = fs::read(self.data.join(SEGMENT)).unwrap();
        // Each record has this mark before its serial number.
        let records = text
            .windows(6)
            .filter(|it| it == b"\x01\x03\x01\x01#\x10")
            .count() as u64;
        assert!(records >= before);
        for n in 0..10 {
            client
                .put(format!("{prefix}{n}"), "v".repeat(1000), None)
                .await
                .unwrap();
        }
        let has_all = || self.witnessed() >= records + 10;
        assert!(support::reaches(true, PATIENCE, has_all).await);
    }

    /// The last line of a start that is refused, and leaves the log unchanged.
    fn refusal(&self) -> String {
        let before = fs::read(self.data.join(SEGMENT)).unwrap();
        let mut server = Server::spawn(&self.data, &self.options);
        assert!(!server.becomes_ready());
        assert_eq!(server.wait().code(), Some(1));
        assert!(fs::read(self.data.join(SEGMENT)).unwrap() == before);
        server.log.pop().unwrap()
    }

    /// Whether `rusdutl` succeeds, and its output.
    fn tool(&self, args: &[&str]) -> (bool, String) {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_rusdutl"));
        let output = tool.args(args).current_dir(&self.base).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.success(), said.unwrap())
    }

    async fn keys(&self) -> i64 {
        let server = self.start();
        let all = GetOptions::new().with_all_keys();
        server
            .client()
            .await
            .get("", Some(all))
            .await
            .unwrap()
            .count()
    }
}

/// Loses the log from a sector in the middle of the record with `key`.
fn lose_end(segment: &Path, key: &[u8], truncates: bool) {
    let mut bytes = fs::read(segment).unwrap();
    let at = bytes.windows(key.len()).position(|it| it == key).unwrap();
    let (whole, kept) = (bytes.len(), (at + 1).next_multiple_of(512));
    bytes.truncate(kept);
    bytes.resize(if truncates { kept } else { whole }, 0);
    fs::write(segment, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_end_is_refused_until_the_witnesses_are_deleted() {
    for (engine, truncates) in ENGINES.into_iter().zip([false, true, false]) {
        let member = Member::new(&format!("--storage-engine={engine}"));
        let mut server = member.start();
        member.fill(&server, "key").await;
        server.kill();
        lose_end(&member.data.join(SEGMENT), b"key5", truncates);

        let line: serde_json::Value = serde_json::from_str(&member.refusal()).unwrap();
        let refusal = line["error"].as_str().unwrap();
        assert!(refusal.contains(REFUSAL), "{refusal}");
        for command in ["check", "revert"] {
            let (has_worked, said) = member.tool(&[command, "--data-dir=the data"]);
            assert!(!has_worked && said.contains(REFUSAL), "{said}");
        }
        let (has_worked, said) = member.tool(&["snapshot", "export", "the data", "rest.db"]);
        assert!(
            has_worked && said.contains("synced records at its end"),
            "{said}"
        );

        member.shell(refusal.split_once("accept the loss with: ").unwrap().1);
        assert_eq!(member.keys().await, 5);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_write_after_the_witnessed_records_is_repaired() {
    let member = Member::new("--storage-engine=store");
    let mut server = member.start();
    member.fill(&server, "key").await;
    let witnesses = WITNESSES.map(|it| member.data.join(it));
    let before = witnesses.clone().map(|it| fs::read(it).unwrap());
    server
        .client()
        .await
        .put("unheard", "v".repeat(4000), None)
        .await
        .unwrap();
    server.kill();
    for (path, text) in witnesses.iter().zip(before) {
        fs::write(path, text).unwrap();
    }
    lose_end(&member.data.join(SEGMENT), b"unheard", false);
    assert_eq!(member.keys().await, 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_syncs_no_end_is_promised() {
    let member = Member::new("--unsafe-no-fsync");
    let mut server = member.start();
    member.fill(&server, "key").await;
    server.kill();
    lose_end(&member.data.join(SEGMENT), b"key5", false);
    assert_eq!(member.keys().await, 5);
}

/// An archiver such as `tar` reads the log first, and the witnesses after further writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_of_a_busy_member_starts_in_its_place() {
    let member = Member::new("--storage-engine=store");
    let mut server = member.start();
    member.fill(&server, "early").await;
    let archive = member.base.path().join("archive");
    files::copy(&member.data, &archive).unwrap();
    member.fill(&server, "late").await;
    server.kill();
    for name in WITNESSES {
        files::copy(&member.data.join(name), &archive.join(name)).unwrap();
    }
    fs::remove_dir_all(&member.data).unwrap();
    files::copy(&archive, &member.data).unwrap();
    assert_eq!(member.keys().await, 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_files_are_overwritten_exits_and_does_not_restart() {
    for engine in ENGINES {
        let member = Member::new(&format!("--storage-engine={engine}"));
        let mut server = member.start();
        member.fill(&server, "early").await;
        let copy = member.base.path().join("copy");
        files::copy(&member.data, &copy).unwrap();
        files::touch(&member.data).unwrap();
        member.fill(&server, "late").await;
        // The copy is whole before the member looks.
        server.signal(Signal::STOP);
        files::copy(&copy, &member.data).unwrap();
        server.signal(Signal::CONT);
        let log = server.rest_of_log().join("\n");
        assert_eq!(server.wait().code(), Some(1), "{log}");
        assert!(log.contains("SYNCED was overwritten"), "{log}");
        let refusal = member.refusal();
        assert!(refusal.contains(REFUSAL), "{refusal}");

        // An operator may do the same to a stopped member.
        files::copy(&copy, &member.data).unwrap();
        assert_eq!(member.keys().await, 10);
    }
}
