//! The process as scripts drive it: start, restart, signals, and every way in which it refuses to start.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use etcd_client::{EventType, GetOptions, LeaseGrantOptions, PutOptions};
use rusd_kit::process::Signal;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use support::{Options, Server, binary, free_port};

fn json_lines(log: &[String]) -> Vec<serde_json::Value> {
    log.iter()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect()
}

/// Starts a server that is expected to give up; returns its exit code and everything it logged.
fn refused(data_dir: &Path, options: &Options) -> (Option<i32>, String) {
    let mut server = Server::spawn(data_dir, options);
    let log = server.rest_of_log().join("\n");
    let status = server.wait();
    (status.code(), log)
}

#[test]
fn no_test_port_is_returned_twice() {
    // Two owners share nothing but the kernel, like two processes.
    let mut other = support::ports::Ports::default();
    let threads: Vec<_> = (0..4)
        .map(|_| std::thread::spawn(|| (0..150).map(|_| free_port()).collect::<Vec<_>>()))
        .collect();
    let mut ports: std::collections::BTreeSet<u16> = (0..150).map(|_| other.take()).collect();
    ports.extend(
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap()),
    );
    assert_eq!(ports.len(), 750);
    assert!(ports.iter().all(|port| *port < 32_768), "ephemeral");
}

#[tokio::test]
async fn pr_04_pr_05_pr_06_a_clean_life() {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().join("data");
    let mut server = Server::start(&data_dir, &Options::default());
    let mut client = server.client().await;
    client.put("k", "v", None).await.unwrap();
    let term = client.status().await.unwrap().raft_term();
    assert_eq!(
        fs::metadata(&data_dir).unwrap().permissions().mode() & 0o777,
        0o700,
        "PR-11"
    );
    server.terminate();
    let log = json_lines(&server.rest_of_log());
    // The signal's own default action ends the process, so that who started it sees which signal it was.
    assert_eq!(server.wait().signal(), Some(libc::SIGTERM));
    for line in &log {
        for field in ["level", "ts", "caller", "msg"] {
            assert!(line[field].is_string(), "no {field} in {line}");
        }
        let level = line["level"].as_str().unwrap();
        assert!(matches!(level, "info" | "warn" | "debug"), "{line}");
    }
    let ready = log
        .iter()
        .filter(|line| line["msg"] == "ready to serve client requests");
    assert_eq!(ready.count(), 1);

    let mut server = Server::start(&data_dir, &Options::default());
    let mut client = server.client().await;
    let found = client.get("k", None).await.unwrap();
    assert_eq!(found.kvs()[0].value(), b"v");
    assert_eq!(
        client.status().await.unwrap().raft_term(),
        term + 1,
        "exactly one election"
    );
    server.stop();
}

/// `--bootstrap-defrag-threshold-megabytes`.
#[tokio::test]
async fn a_storage_that_has_grown_is_rewritten_at_the_start_if_it_gives_back_enough() {
    const VALUE_BYTES: usize = 64 << 10;
    let directory = tempfile::tempdir().unwrap();
    let threshold = |megabytes: &str| {
        let flag = format!("--bootstrap-defrag-threshold-megabytes={megabytes}");
        Options::args(&["--storage-engine=sled", &flag])
    };
    let mut server = Server::start(directory.path(), &Options::args(&["--storage-engine=sled"]));
    let mut client = server.client().await;
    for _ in 0..80 {
        let value = vec![0xa5; VALUE_BYTES];
        client.put("k", value, None).await.unwrap();
    }
    let compact = etcd_client::CompactionOptions::new().with_physical();
    client.compact(81, Some(compact)).await.unwrap();
    server.stop();

    let mut server = Server::start(directory.path(), &threshold("1000"));
    let log = server.log.join("\n");
    assert!(log.contains("Skipping defragmentation"), "{log}");
    server.stop();

    let mut server = Server::start(directory.path(), &threshold("1"));
    server.logged("finished defragmentation");
    let mut client = server.client().await;
    let found = client.get("k", None).await.unwrap();
    assert_eq!(found.kvs()[0].value().len(), VALUE_BYTES);
    server.stop();
}

#[test]
fn pr_11_a_second_process_on_the_same_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let (code, log) = refused(directory.path(), &Options::default());
    assert_eq!(code, Some(1));
    assert!(log.contains("in use by another process"), "{log}");
    assert!(log.contains(&server.pid().to_string()), "{log}");
}

#[test]
fn a_directory_of_go_etcd_is_refused_with_the_way_to_import_it() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("member/wal")).unwrap();
    let (code, log) = refused(directory.path(), &Options::default());
    assert_eq!(code, Some(1));
    assert!(
        log.contains("Go etcd") && log.contains("rusdutl snapshot restore"),
        "{log}"
    );
}

#[test]
fn a_data_directory_that_cannot_be_made_names_the_path() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let (code, log) = refused(&file.join("data"), &Options::default());
    assert_eq!(code, Some(1));
    assert!(
        log.contains(&file.join("data").display().to_string()),
        "{log}"
    );
}

#[test]
fn an_address_in_use_names_the_flag() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_port();
    let _taken = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    for kind in ["client", "client-http", "metrics", "peer"] {
        let flag = format!("--listen-{kind}-urls");
        let options = Options::args(&[&format!("{flag}=http://127.0.0.1:{port}")]);
        let (code, log) = refused(directory.path(), &options);
        assert_eq!(code, Some(1));
        let error = log.lines().find(|line| line.contains("cannot listen"));
        let names_both = |line: &str| line.contains(&flag) && line.contains(&port.to_string());
        assert!(error.is_some_and(names_both), "{log}");
    }
}

#[tokio::test]
async fn another_engine_than_the_one_that_wrote_is_refused_and_that_is_the_default() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(
        directory.path(),
        &Options::args(&["--storage-engine", "sled"]),
    );
    server.client().await.put("k", "v", None).await.unwrap();
    server.stop();
    let (code, log) = refused(
        directory.path(),
        &Options::args(&["--storage-engine", "redb"]),
    );
    assert_eq!(code, Some(1));
    assert!(log.contains("redb") && log.contains("sled"), "{log}");
    let server = Server::start(directory.path(), &Options::default());
    assert_eq!(
        server.client().await.get("k", None).await.unwrap().count(),
        1
    );
}

#[tokio::test]
async fn a_damaged_log_is_refused_and_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    for n in 0..200 {
        client
            .put(format!("k{n}"), vec![b'x'; 500], None)
            .await
            .unwrap();
    }
    server.kill();
    // Flip bytes in the middle of what was written.
    let log_dir = directory.path().join("member/wal");
    let segment = fs::read_dir(&log_dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "raftlog"))
        .min()
        .expect("a log segment");
    let mut bytes = fs::read(&segment).unwrap();
    let middle = 40_000;
    for byte in &mut bytes[middle..middle + 64] {
        *byte ^= 0xff;
    }
    fs::write(&segment, &bytes).unwrap();
    let (code, log) = refused(directory.path(), &Options::default());
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains(&log_dir.display().to_string()), "{log}");
    assert_eq!(
        fs::read(&segment).unwrap(),
        bytes,
        "a damaged log is evidence"
    );
}

#[tokio::test]
async fn a_lost_log_is_refused_because_acknowledged_writes_are_lost() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &Options::default());
    server.client().await.put("k", "v", None).await.unwrap();
    server.stop();
    fs::remove_dir_all(directory.path().join("member/wal")).unwrap();
    let is_refused = || {
        let (code, log) = refused(directory.path(), &Options::default());
        assert_eq!(code, Some(1), "{log}");
        assert!(log.contains("acknowledged writes are lost"), "{log}");
    };
    is_refused();
    // Nor is it taken for the beginning of everything when the storage is damaged as well.
    let engine = support::data_file(&support::live(directory.path()));
    fs::write(engine, "garbage").unwrap();
    is_refused();
    // Nor when nothing says which engine it was.
    fs::remove_file(directory.path().join("member/snap/db/CURRENT")).unwrap();
    is_refused();
}

#[test]
fn f_01_versions_and_usage_errors() {
    let run = |args: &[&str]| {
        Command::new(binary())
            .args(args)
            .env_clear()
            .output()
            .unwrap()
    };
    let version = run(&["--version"]);
    assert!(version.status.success());
    let text = String::from_utf8(version.stdout).unwrap();
    assert!(text.starts_with("etcd Version: 3."), "{text}");
    assert!(text.contains("rusd Version: "), "{text}");
    let unknown = run(&["--no-such-flag"]);
    assert_eq!(unknown.status.code(), Some(2));
    assert!(
        String::from_utf8(unknown.stderr)
            .unwrap()
            .contains("no-such-flag")
    );
    assert!(run(&["--help"]).status.success());
}

#[test]
#[cfg(target_os = "linux")]
fn help_reports_a_full_disk_and_accepts_a_closed_pipe() {
    let help =
        |stdout: std::process::Stdio| Command::new(binary()).arg("-h").stdout(stdout).output();
    let full = help(fs::File::create("/dev/full").unwrap().into()).unwrap();
    let error = String::from_utf8(full.stderr).unwrap();
    assert_eq!(full.status.code(), Some(1), "{error}");
    assert!(error.contains("No space left"), "{error}");
    let (_, writer) = std::io::pipe().unwrap();
    assert!(help(writer.into()).unwrap().status.success());
}

#[test]
fn help_fits_the_terminal_and_its_short_form_one_screen() {
    let print = |flag, columns: usize| {
        let mut rusd = Command::new(binary());
        let output = rusd.arg(flag).env("COLUMNS", columns.to_string()).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        // One default is a JSON object without spaces, which cannot be wrapped.
        let mut lines = text.lines().filter(|line| line.trim().contains(' '));
        let too_wide = lines.find(|line| line.chars().count() > columns);
        assert_eq!(too_wide, None);
        text
    };
    let (long, short) = (print("--help", 72), print("-h", 80));
    assert!((10..24).contains(&short.lines().count()), "{short}");
    for flag in short.split_whitespace().filter(|it| it.starts_with("--")) {
        assert!(
            flag == "--help" || long.contains(&format!("  {flag} <")),
            "{flag}"
        );
    }
}

#[test]
fn f_03_a_flag_and_its_variable_together_are_fatal() {
    let output = Command::new(binary())
        .args(["--name", "a"])
        .env("ETCD_NAME", "b")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(
        text.contains("ETCD_NAME") && text.contains("--name"),
        "{text}"
    );
}

#[test]
fn the_binary_works_under_the_name_etcd() {
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("etcd");
    std::os::unix::fs::symlink(binary(), &link).unwrap();
    let output = Command::new(&link).arg("--version").output().unwrap();
    assert!(
        String::from_utf8(output.stdout)
            .unwrap()
            .starts_with("etcd Version: 3.")
    );
}

#[tokio::test]
async fn l_11_leases_and_their_keys_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    let options = PutOptions::new().with_lease(lease);
    client.put("leased", "v", Some(options)).await.unwrap();
    server.kill();
    let server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    let found = client.get("leased", None).await.unwrap();
    assert_eq!(found.kvs()[0].lease(), lease);
    client.lease_revoke(lease).await.unwrap();
    assert_eq!(
        client
            .get("", Some(GetOptions::new().with_all_keys()))
            .await
            .unwrap()
            .count(),
        0
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn l_04_l_06_l_09_time_counts_for_leases_while_the_process_is_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let [mut stopped, other] = ["stopped", "other"]
        .map(|name| Server::start(&directory.path().join(name), &Options::default()));
    let (mut client, mut clock) = (stopped.client().await, other.client().await);
    let lease = client.lease_grant(2, None).await.unwrap().id();
    let leased = || Some(PutOptions::new().with_lease(lease));
    client.put("leased", "v", leased()).await.unwrap();
    let (mut keeper, mut renewed) = client.lease_keep_alive(lease).await.unwrap();
    keeper.keep_alive().await.unwrap();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl(), 2);

    stopped.signal(Signal::STOP);
    // It will be the first thing that the process finds.
    keeper.keep_alive().await.unwrap();
    // The same time passes on another member.
    let mut events = clock.watch("leased", None).await.unwrap();
    clock
        .lease_grant(2, Some(LeaseGrantOptions::new().with_id(lease)))
        .await
        .unwrap();
    clock.put("leased", "v", leased()).await.unwrap();
    let mut is_over = false;
    while !is_over {
        let message = events.message().await.unwrap().unwrap();
        let mut events = message.events().iter();
        is_over = events.any(|event| event.event_type() == EventType::Delete);
    }
    send(libc::SIGCONT, &stopped);

    assert_eq!(renewed.message().await.unwrap().unwrap().ttl(), 0);
    assert_eq!(client.get("leased", None).await.unwrap().count(), 0);
    stopped.stop();
}

/// The binary has a `sync_file_range` of its own, and storage saw sled's syncs arrive there.
#[cfg(target_os = "linux")]
#[test]
fn the_syncs_of_sled_are_real_ones() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options::args(&["--storage-engine=sled", "--log-level=debug"]);
    let mut server = Server::start(directory.path(), &options);
    let log = server.log.join("\n");
    let line = log
        .lines()
        .find(|line| line.contains("configured durable writes"));
    assert!(
        line.is_some_and(|line| line.contains("\"writes_through\":false")),
        "{log}"
    );
    server.stop();
}

/// The first line of the log that `shows` something.
fn line_where<'a>(
    log: &'a [serde_json::Value],
    shows: impl Fn(&serde_json::Value) -> bool,
    what: &str,
) -> &'a serde_json::Value {
    let found = log.iter().find(|line| shows(line));
    found.unwrap_or_else(|| panic!("no line with {what} in {log:#?}"))
}

const SECRET: &str = "s3cret";

/// The log of a server to which everything is slow, after calls of many kinds.
async fn log_of_slow_calls() -> Vec<serde_json::Value> {
    use etcd_client::{Compare, CompareOp, LeaseGrantOptions, Txn, TxnOp};
    let directory = tempfile::tempdir().unwrap();
    let options = Options::args(&[
        "--warning-unary-request-duration=1ns",
        "--warning-apply-duration=1ns",
    ]);
    let mut server = Server::start(directory.path(), &options);
    let mut client = server.client().await;
    client.put("/r/a", SECRET, None).await.unwrap();
    let prefix = GetOptions::new().with_prefix().with_limit(5);
    client.get("/r/", Some(prefix)).await.unwrap();
    let txn = Txn::new()
        .when([Compare::value("/r/a", CompareOp::Equal, SECRET)])
        .and_then([TxnOp::put("/r/b", SECRET, None)]);
    client.txn(txn).await.unwrap();
    let reads = Txn::new().and_then([TxnOp::get("/r/a", None)]);
    client.txn(reads).await.unwrap();
    client.delete("/r/a", None).await.unwrap();
    client.compact(2, None).await.unwrap();
    let lease = LeaseGrantOptions::new().with_id(42);
    client.lease_grant(60, Some(lease)).await.unwrap();
    let compacted = GetOptions::new().with_revision(1);
    client.get("/r/a", Some(compacted)).await.unwrap_err();
    // A response of this size is read while it is sent.
    for key in ["/l/1", "/l/2"] {
        client.put(key, SECRET.repeat(100_000), None).await.unwrap();
    }
    let list = GetOptions::new().with_prefix();
    client.get("/l/", Some(list)).await.unwrap();
    server.terminate();
    let log = server.rest_of_log();
    server.wait();
    assert!(!log.join("\n").contains(SECRET));
    json_lines(&log)
}

const TXN: &str = concat!(
    r#"compare:<target:VALUE key:"/r/a" value_size:6> "#,
    r#"success:<request_put:<key:"/r/b" value_size:6>> failure:<>"#
);
const READ_ONLY_TXN: &str = r#"compare:<> success:<request_range:<key:"/r/a">> failure:<>"#;
const RANGE: &str = r#"key:"/r/" range_end:"/r0" limit:5"#;

#[tokio::test]
async fn g_12_slow_calls_tell_what_whose_and_how_much() {
    let log = log_of_slow_calls().await;
    for (content, method, count) in [
        (r#"key:"/r/a" value_size:6"#, "KV/Put", 0),
        (RANGE, "KV/Range", 1),
        (TXN, "KV/Txn", 0),
        (READ_ONLY_TXN, "KV/Txn", 0),
        (r#"key:"/r/a""#, "KV/DeleteRange", 1),
        ("revision:2", "KV/Compact", 0),
        ("ttl:60 id:000000000000002a", "Lease/LeaseGrant", 0),
    ] {
        let shows = |line: &serde_json::Value| {
            line["msg"] == "request stats" && line["request content"] == content
        };
        let line = line_where(&log, shows, content);
        assert_eq!(line["response type"], format!("/etcdserverpb.{method}"));
        assert_eq!(line["response count"], count, "{line}");
        assert!(line["request size"].as_u64() > Some(0), "{line}");
        assert!(line["response size"].as_u64() > Some(0), "{line}");
        let remote = line["remote"].as_str().unwrap();
        assert!(remote.starts_with("127.0.0.1:"), "{line}");
    }
    let compacted = |line: &serde_json::Value| {
        let error = line["error"].as_str().unwrap_or_default();
        line["msg"] == "request stats" && error.contains("compacted")
    };
    let line = line_where(&log, compacted, "an error");
    assert_eq!(line["request content"], r#"key:"/r/a" revision:1"#);
}

#[tokio::test]
async fn g_12_a_slow_request_has_a_trace_with_its_steps() {
    let log = log_of_slow_calls().await;
    let write = ["admission", "process raft request"];
    let agreement = "agreement among raft nodes before linearized reading";
    let read = ["admission", agreement, "read the keys"];
    for (request, operation, detail, names) in [
        (
            r#"key:"/r/a" value_size:6"#,
            "put",
            "{req_size:14; response_revision:2; }",
            &write[..],
        ),
        (RANGE, "range", "response_revision:2; }", &read),
        (TXN, "transaction", "{read_only:false; ", &write),
        (READ_ONLY_TXN, "transaction", "{read_only:true; ", &read),
        (
            r#"key:"/r/a""#,
            "delete_range",
            "response_revision:4; }",
            &write,
        ),
        ("revision:2", "compact", "{req_size:2; }", &write),
        (
            "ttl:60 id:000000000000002a",
            "lease_grant",
            "{req_size:4; }",
            &write,
        ),
    ] {
        let shows = |line: &serde_json::Value| line["msg"] == "trace" && line["request"] == request;
        let line = line_where(&log, shows, request);
        let text = |field: &str| line[field].as_str().unwrap();
        assert_eq!((text("level"), text("operation")), ("info", operation));
        assert!(text("detail").contains(detail), "{line}");
        assert!(
            text("duration").ends_with('s') && text("start") <= text("end"),
            "{line}"
        );
        assert!(
            line["trace_id"].is_u64() && line["step_count"] == names.len(),
            "{line}"
        );
        for (at, name) in names.iter().enumerate() {
            let step = line["steps"][at].as_str().unwrap();
            assert!(
                step.starts_with(&format!("'{name}'  (duration: ")),
                "{line}"
            );
        }
    }
    let list = r#"key:"/l/" range_end:"/l0""#;
    let of_list = |line: &&serde_json::Value| line["msg"] == "trace" && line["request"] == list;
    let counts = Vec::from_iter(log.iter().filter(of_list).map(|it| &it["step_count"]));
    assert_eq!(counts, [3]);
    let has_failed = |line: &serde_json::Value| line["msg"] == "trace" && line["error"].is_string();
    let line = line_where(&log, has_failed, "an error");
    assert_eq!(line["request"], r#"key:"/r/a" revision:1"#);
}

#[tokio::test]
async fn g_12_slow_applies_and_reads_show_their_request() {
    let log = log_of_slow_calls().await;
    for (prefix, request) in [
        ("read-only range ", RANGE),
        ("read-only txn ", READ_ONLY_TXN),
        ("", r#" put:<key:"/r/a" value_size:6>"#),
        ("", &format!(" txn:<{TXN}>")),
        ("", r#" delete_range:<key:"/r/a">"#),
        ("", " compaction:<revision:2>"),
        ("", " lease_grant:<ttl:60 id:000000000000002a>"),
        ("", " kind:ClusterVersionSet"),
    ] {
        let shows = |line: &serde_json::Value| {
            let shown = line["request"].as_str().unwrap_or_default();
            line["msg"] == "apply request took too long" && shown.ends_with(request)
        };
        let line = line_where(&log, shows, request);
        assert_eq!(line["prefix"], prefix, "{line}");
        assert_eq!(line["expected-duration"], "1ns", "{line}");
        assert!(line["took"].is_string(), "{line}");
    }
}

/// `Server::signal` cannot send the real-time signals, whose numbers only the C library knows.
fn send(signal: i32, server: &Server) {
    let pid = i32::try_from(server.pid()).unwrap();
    // SAFETY: the call takes two integers, and accesses no memory of this process.
    let result = unsafe { libc::kill(pid, signal) };
    assert_eq!(result, 0, "{signal}");
}

#[tokio::test]
async fn o_11_signals_that_do_not_ask_to_stop_change_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    let stray = [
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGALRM,
        libc::SIGVTALRM,
        libc::SIGPROF,
        libc::SIGIO,
        libc::SIGXCPU,
        libc::SIGXFSZ,
        libc::SIGHUP,
        libc::SIGPIPE,
        libc::SIGCHLD,
        libc::SIGURG,
        libc::SIGWINCH,
        libc::SIGPWR,
        libc::SIGRTMIN(),
        libc::SIGRTMAX(),
    ];
    for signal in stray {
        send(signal, &server);
        let put = client.put(signal.to_string(), "v", None).await;
        put.unwrap_or_else(|error| panic!("after {signal}: {error}"));
    }
    let kept = client
        .get("", Some(GetOptions::new().with_all_keys()))
        .await;
    assert_eq!(kept.unwrap().kvs().len(), stray.len());
    server.stop();
}

#[tokio::test]
async fn o_12_systemd_is_told_that_the_member_serves_and_that_it_stops() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify");
    let systemd = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(support::PATIENCE)).unwrap();
    let told = || {
        let mut message = [0; 64];
        let length = systemd.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let options = Options {
        env: vec![("NOTIFY_SOCKET".to_owned(), path.display().to_string())],
        ..Options::default()
    };
    let mut server = Server::spawn(&directory.path().join("data"), &options);
    assert_eq!(told(), "READY=1");
    let mut client = server.client().await;
    client.put("k", "v", None).await.unwrap();
    server.terminate();
    assert_eq!(told(), "STOPPING=1");
    server.wait();
}

#[tokio::test]
async fn o_12_a_member_that_cannot_tell_systemd_warns_and_serves() {
    let directory = tempfile::tempdir().unwrap();
    let nobody = directory.path().join("nobody").display().to_string();
    let options = Options {
        env: vec![("NOTIFY_SOCKET".to_owned(), nobody.clone())],
        ..Options::default()
    };
    let mut server = Server::start(&directory.path().join("data"), &options);
    let line = server.wait_for_log("failed to notify systemd");
    assert!(line.contains(&nobody) && line.contains("warn"), "{line}");
    let mut client = server.client().await;
    client.put("k", "v", None).await.unwrap();
    server.stop();
}

/// Whatever the umask, and whoever made the directories before.
#[test]
fn pr_11_files_are_for_the_owner_alone() {
    use std::os::unix::fs::PermissionsExt;

    let base = tempfile::tempdir().unwrap();
    let (data, wal, log) = (
        base.path().join("data"),
        base.path().join("wal"),
        base.path().join("server.log"),
    );
    fs::create_dir(&wal).unwrap();
    fs::set_permissions(&wal, fs::Permissions::from_mode(0o777)).unwrap();
    let outputs = format!("--log-outputs=stderr,{}", log.display());
    let wal_dir = format!("--wal-dir={}", wal.display());
    let server = Server::start(&data, &Options::args(&[&wal_dir, &outputs]));
    let mut left = vec![data, wal, log];
    let mut files = 0;
    while let Some(path) = left.pop() {
        let metadata = fs::metadata(&path).unwrap();
        let mode = metadata.permissions().mode() & 0o777;
        if metadata.is_dir() {
            assert_eq!(mode, 0o700, "{}", path.display());
            left.extend(
                fs::read_dir(&path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else {
            assert_eq!(mode, 0o600, "{}", path.display());
            files += 1;
        }
    }
    assert!(files > 5, "only {files} files");
    drop(server);
}
