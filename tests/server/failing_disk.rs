//! A disk that fails under the log of a serving member: the process ends with one line that says so, and what was
//! acknowledged is there after a restart. A disk that stands still: callers get an error in time, probes say so, and
//! all goes on when the disk does.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use etcd_client::{Client, Compare, CompareOp, Error, Txn, TxnOp};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};
use support::{Options, Server};

/// What makes a member notice that its disk has begun to fail.
enum Next {
    Put,
    Stop,
}

/// Options with which `call` fails once `trigger` exists.
fn failing(call: &str, trigger: &Path) -> Options {
    let library = support::preloaded("failing_disk.c", trigger.parent().unwrap());
    Options {
        env: support::failing_disk(&library, Some((call, trigger)), None),
        ..Options::default()
    }
}

/// Runs a member whose disk begins to fail in `call` after a first write, and checks how it ends.
async fn fails_in(call: &str, next: Next) {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().join("data");
    let trigger = directory.path().join("now");
    let options = failing(call, &trigger);
    let mut server = Server::start(&data_dir, &options);
    let mut client = server.client().await;
    client.put("kept", "v", None).await.unwrap();
    fs::write(&trigger, "").unwrap();
    match next {
        Next::Put => {
            let put = client.put("lost", "v", None).await;
            assert!(put.is_err(), "acknowledged, and not on disk");
        }
        Next::Stop => server.terminate(),
    }
    let log = server.rest_of_log();
    assert_eq!(server.wait().code(), Some(1), "{}", log.join("\n"));
    let last_words: Vec<_> = log.iter().filter(|line| line.contains("fatal")).collect();
    let [line] = last_words[..] else {
        panic!("not one line: {last_words:#?}");
    };
    for part in [
        "writing the log",
        data_dir.to_str().unwrap(),
        "Input/output error",
        "the health of the disk",
    ] {
        assert!(line.contains(part), "no {part:?} in {line}");
    }
    for line in &log {
        for word in ["panicked", "backtrace", "unwrap"] {
            assert!(!line.contains(word), "{line}");
        }
    }

    fs::remove_file(&trigger).unwrap();
    let mut server = Server::start(&data_dir, &options);
    let mut client = server.client().await;
    let found = client.get("kept", None).await.unwrap();
    assert_eq!(found.kvs()[0].value(), b"v");
    server.stop();
}

#[tokio::test]
async fn a_failed_sync_of_the_log_is_one_line_and_exit_code_1() {
    fails_in("fdatasync", Next::Put).await;
}

#[tokio::test]
async fn a_failed_write_of_the_log_is_one_line_and_exit_code_1() {
    fails_in("pwrite", Next::Put).await;
}

#[tokio::test]
async fn a_failed_sync_while_the_log_is_closed_is_one_line_and_exit_code_1() {
    fails_in("fdatasync", Next::Stop).await;
}

#[tokio::test]
async fn a_slow_sync_is_logged_as_in_etcd() {
    let directory = tempfile::tempdir().unwrap();
    let trigger = directory.path().join("now");
    let mut server = Server::start(&directory.path().join("data"), &failing("slow", &trigger));
    fs::write(&trigger, "").unwrap();
    server.client().await.put("k", "v", None).await.unwrap();
    let line = server.logged(r#""msg":"slow fdatasync""#);
    assert!(
        line.contains(r#""level":"warn""#) && line.contains(r#""expected-duration":"1s""#),
        "{line}"
    );
}

/// How each kind of write ends that is begun now.
async fn writes(client: &Client) -> Vec<Result<(), Error>> {
    let [mut a, mut b, mut c, mut d, mut e] = [(); 5].map(|()| client.clone());
    let missing = Compare::version("txn", CompareOp::Equal, 0);
    let txn = Txn::new()
        .when([missing])
        .and_then([TxnOp::put("txn", "v", None)]);
    let (put, txn, delete, grant, compaction) = tokio::join!(
        a.put("put", "v", None),
        b.txn(txn),
        c.delete("none", None),
        d.lease_grant(60, None),
        e.compact(1, None),
    );
    vec![
        put.map(drop),
        txn.map(drop),
        delete.map(drop),
        grant.map(drop),
        compaction.map(drop),
    ]
}

fn timed_out(result: Result<(), Error>) -> bool {
    let error = result
        .expect_err("acknowledged, and not on disk")
        .to_string();
    assert!(error.contains("etcdserver: request timed out"), "{error}");
    true
}

/// The keys with the number of writes that each has seen.
async fn versions(server: &Server) -> Vec<(Vec<u8>, i64)> {
    let all = etcd_client::GetOptions::new().with_all_keys();
    let found = server.client().await.get("", Some(all)).await.unwrap();
    let versions = found
        .kvs()
        .iter()
        .map(|kv| (kv.key().to_vec(), kv.version()));
    versions.collect()
}

/// Runs a member whose disk stands still while it writes a value of this size.
async fn stands_still(value_bytes: usize) {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().join("data");
    let disk = fs::File::create(directory.path().join("disk")).unwrap();
    let library = support::preloaded("failing_disk.c", directory.path());
    let stalled_by = directory.path().join("disk");
    let mut options = Options::args(&["--heartbeat-interval=10", "--election-timeout=50"]);
    options.env = support::failing_disk(&library, None, Some(stalled_by.as_path()));
    let mut server = Server::start(&data_dir, &options);
    let mut client = server.client().await;
    client.put("before", "v", None).await.unwrap();

    disk.lock().unwrap();
    let began = Instant::now();
    let value = vec![b'v'; value_bytes];
    let mut writer = client.clone();
    let first = tokio::spawn(async move { writer.put("first", value, None).await.map(drop) });
    server.wait_for_status("/health", 503);
    assert_eq!(
        [server.http_status("/readyz"), server.http_status("/livez")],
        [503, 200]
    );
    assert!(!first.is_finished(), "probes say so before callers give up");
    let ended = writes(&client).await;
    assert!(ended.into_iter().all(timed_out) && timed_out(first.await.unwrap()));
    assert!(began.elapsed() >= Duration::from_secs(5));
    assert!(server.metric("rusd_write_stall_seconds") >= 2.0);
    assert_eq!(client.get("before", None).await.unwrap().count(), 1);

    disk.unlock().unwrap();
    server.wait_for_status("/health", 200);
    server.wait_for_status("/readyz", 200);
    client.put("after", "v", None).await.unwrap();
    let found = versions(&server).await;
    assert!(found.iter().all(|(_, version)| *version == 1), "{found:?}");
    let keys: Vec<_> = found.iter().map(|(key, _)| key.as_slice()).collect();
    assert!(keys.contains(&b"before".as_slice()) && keys.contains(&b"after".as_slice()));
    server.kill();
    let server = Server::start(&data_dir, &options);
    assert_eq!(versions(&server).await, found);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn g_13_p_11_p_12_a_disk_that_stands_still_under_the_thread_of_raft() {
    stands_still(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn g_13_p_11_p_12_a_disk_that_stands_still_under_the_writer_of_large_batches() {
    stands_still(1_200_000).await;
}
