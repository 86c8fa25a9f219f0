//! What a member and its clients see after `rusdutl` has restored its directory, or has refused to.

use crate::support::{Options, Server};
use etcd_client::{GetOptions, WatchOptions};
use rusd_kit::process::{Signal, signal};
use std::path::Path;
use std::process::Command;

const BILLION: i64 = 1_000_000_000;

/// Runs `rusdutl` in `base`. Returns its standard output, or its standard error if it fails.
fn rusdutl(base: &Path, line: &str) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusdutl"));
    let output = command.args(line.split(' ')).current_dir(base).output();
    let (output, text) = (output.unwrap(), |it| String::from_utf8(it).unwrap());
    match output.status.success() {
        true => Ok(text(output.stdout)),
        false => Err(text(output.stderr)),
    }
}

async fn put(server: &Server, value: &str) -> i64 {
    let response = server.client().await.put("k", value, None).await.unwrap();
    response.header().unwrap().revision()
}

/// Makes `saved.db`, which has two versions of one key. Returns its revision.
async fn save(base: &Path) -> i64 {
    let mut server = Server::start(&base.join("old"), &Options::default());
    put(&server, "first").await;
    let revision = put(&server, "second").await;
    server.stop();
    rusdutl(base, "snapshot export old saved.db").unwrap();
    revision
}

#[tokio::test(flavor = "multi_thread")]
async fn no_member_starts_empty_after_a_refused_restore() {
    let base = tempfile::tempdir().unwrap();
    let (base, data) = (base.path(), base.path().join("data"));
    save(base).await;
    let whole = std::fs::read(base.join("saved.db")).unwrap();
    std::fs::write(base.join("half.db"), &whole[..whole.len() / 2]).unwrap();
    for refused in [
        "snapshot restore misspelt.db",
        "snapshot restore half.db",
        "snapshot restore saved.db --name=unlisted",
        "snapshot restore saved.db --misspelt",
        "backup restore misspelt://archive",
    ] {
        let error = rusdutl(base, &format!("{refused} --data-dir data")).unwrap_err();
        assert!(error.contains("No member starts in data"), "{error}");
        let mut server = Server::spawn(&data, &Options::default());
        server.wait_for_log("member/RESTORING");
        assert!(!server.wait().success());
        rusdutl(base, "snapshot restore saved.db --data-dir data").unwrap();
        std::fs::remove_dir_all(&data).unwrap();
    }
    rusdutl(base, "snapshot restore --help --data-dir data").unwrap();
    assert!(!data.exists());

    rusdutl(base, "snapshot restore half.db --data-dir data").unwrap_err();
    std::fs::remove_file(data.join("member/RESTORING")).unwrap();
    Server::start(&data, &Options::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_removes_the_copy_that_a_restore_from_a_data_directory_replays() {
    let base = tempfile::tempdir().unwrap();
    save(base.path()).await;
    let has_copy = || {
        let entries = std::fs::read_dir(base.path().join("new/member"));
        let mut names = entries
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.file_name());
        names.any(|it| it.to_string_lossy().starts_with("rusd-replay-"))
    };
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusdutl"));
    let command = command.args(["snapshot", "restore", "old", "--data-dir=new"]);
    let mut restore = command.current_dir(base.path()).spawn().unwrap();
    while restore.try_wait().unwrap().is_none() {
        if has_copy() {
            signal(restore.id(), Signal::TERM);
            break;
        }
    }
    restore.wait().unwrap();
    assert!(!has_copy());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_outlives_a_restore_is_told_to_read_again() {
    let base = tempfile::tempdir().unwrap();
    let saved = save(base.path()).await;
    let said = rusdutl(base.path(), "snapshot restore saved.db --data-dir new").unwrap();
    assert!(said.contains("raised the revision by 1000000000"), "{said}");
    let server = Server::start(&base.path().join("new"), &Options::default());
    let raised = put(&server, "third").await - 1;
    assert!(raised > saved + BILLION);
    let resumed = WatchOptions::new().with_start_revision(saved + 10);
    let mut client = server.client().await;
    let mut stream = client.watch("k", Some(resumed)).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().created());
    let ended = stream.message().await.unwrap().unwrap();
    assert_eq!(ended.compact_revision(), raised);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_bump_is_a_minimum_unless_it_is_exact() {
    let base = tempfile::tempdir().unwrap();
    let (base, saved) = (base.path(), save(base.path()).await);
    let line = "snapshot restore saved.db --bump-revision=1000 --mark-compacted --data-dir";
    for (rest, is_exact) in [("least", false), ("exact --exact-revision", true)] {
        rusdutl(base, &format!("{line} {rest}")).unwrap();
        let data = base.join(&rest[..5]);
        let format = std::fs::read_to_string(data.join("member/FORMAT")).unwrap();
        assert_eq!(format == "rusd data format 4\n", !is_exact);
        let revision = put(&Server::start(&data, &Options::default()), "third").await;
        assert!(revision >= saved + 1001);
        assert_eq!(revision == saved + 1001, is_exact);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bump_of_zero_keeps_the_revision_and_the_history() {
    let base = tempfile::tempdir().unwrap();
    let saved = save(base.path()).await;
    let line = "snapshot restore saved.db --data-dir new --bump-revision=0";
    let said = rusdutl(base.path(), line).unwrap();
    assert!(said.contains("kept the revision and the history"), "{said}");
    let server = Server::start(&base.path().join("new"), &Options::default());
    assert_eq!(put(&server, "third").await, saved + 1);
    let earlier = GetOptions::new().with_revision(saved - 1);
    let found = server.client().await.get("k", Some(earlier)).await.unwrap();
    assert_eq!(found.kvs()[0].value(), b"first");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_new_data_is_written_beside_gardeners_files() {
    let base = tempfile::tempdir().unwrap();
    let base = base.path();
    save(base).await;
    std::fs::write(base.join("safe_guard"), "").unwrap();
    let error = rusdutl(base, "snapshot restore saved.db --data-dir restored").unwrap_err();
    assert!(error.contains("etcdbrctl"), "{error}");
    let mut refused = Server::spawn(&base.join("new.etcd"), &Options::default());
    refused.wait_for_log("etcdbrctl");
    assert!(!refused.wait().success());
    Server::start(&base.join("old"), &Options::default());

    std::fs::remove_file(base.join("safe_guard")).unwrap();
    Server::start(&base.join("new.etcd"), &Options::default());
}
