//! Continuous backup to a directory. `tests/go/backup` covers S3, mixed clusters and `rusdctl`.

use crate::support::cluster::{Cluster, connect, lasting_port, launch_at};
use crate::support::relay::Flow;
use crate::support::{Options, PATIENCE, READY, Server};
use age::secrecy::ExposeSecret;
use etcd_client::{Client, LeaseGrantOptions, PutOptions};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const QUICK: [&str; 2] = ["--backup-interval=50ms", "--bcrypt-cost=4"];

fn url(path: &Path) -> String {
    format!("file://{}", path.display())
}

/// The standard output of `rusdutl backup`, or its standard error if it fails.
fn tool(args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusdutl"));
    let output = command.arg("backup").args(args).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    match output.status.success() {
        true => Ok(text(output.stdout)),
        false => Err(text(output.stderr)),
    }
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Waits until the last window is of this timeline and reaches the revision. Returns the number of windows.
pub fn archived(url: &str, timeline: u64, revision: i64) -> usize {
    let mut windows = Vec::new();
    wait_until(
        &format!("revision {revision} in timeline {timeline}"),
        || {
            let listed = tool(&["list", url, "-wjson"]).unwrap_or_else(|_| "{}".to_owned());
            let listed: Value = serde_json::from_str(&listed).unwrap();
            windows = listed["windows"].as_array().cloned().unwrap_or_default();
            let reaches = |it: &Value| {
                it["timeline"] == timeline && it["to"]["revision"].as_i64() >= Some(revision)
            };
            windows.last().is_some_and(reaches)
        },
    );
    windows.len()
}

async fn put(server: &Server, key: &str, value: &str) -> i64 {
    let response = server.client().await.put(key, value, None).await.unwrap();
    response.header().unwrap().revision()
}

/// Repeats a request on one member after another, until it succeeds or shows that an earlier attempt has.
async fn insist<T>(
    urls: &[String],
    request: impl AsyncFn(Client) -> Result<T, etcd_client::Error>,
) -> Option<T> {
    let deadline = Instant::now() + PATIENCE;
    for url in urls.iter().cycle() {
        match request(connect(url).await).await {
            Ok(response) => return Some(response),
            Err(error)
                if ["already exists", "compacted"]
                    .iter()
                    .any(|it| error.to_string().contains(it)) =>
            {
                break;
            }
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    }
    None
}

/// HashKV at a revision with the compacted revision, and the leases and users.
async fn state(mut client: Client, revision: i64) -> Result<String, etcd_client::Error> {
    // A linearizable read, so that the member has applied the revision.
    client.get("k", None).await?;
    let hash = client.hash_kv(revision).await?;
    let mut leases: Vec<i64> = client
        .leases()
        .await?
        .leases()
        .iter()
        .map(|it| it.id())
        .collect();
    leases.sort_unstable();
    let users = client.user_list().await?;
    Ok(format!(
        "{} {} {leases:?} {:?}",
        hash.hash(),
        hash.compact_version(),
        users.users()
    ))
}

/// Changes leases, users and the compacted revision. Returns a revision after that, and the state there.
async fn round(urls: &[String], number: i64) -> (i64, String) {
    let lease = || Some(LeaseGrantOptions::new().with_id(number));
    insist(urls, async |mut it| it.lease_grant(3_600, lease()).await).await;
    insist(urls, async |mut it| {
        it.user_add(format!("u{number}"), "p", None).await
    })
    .await;
    let put = async || {
        let lease = || Some(PutOptions::new().with_lease(number));
        let response = insist(urls, async |mut it| {
            it.put(format!("leased{number}"), "v", lease()).await
        });
        response.await.unwrap().header().unwrap().revision()
    };
    if number % 6 == 0 {
        let revision = put().await;
        insist(urls, async |mut it| it.compact(revision, None).await).await;
    }
    let revision = put().await;
    (
        revision,
        insist(urls, async |it| state(it, revision).await)
            .await
            .unwrap(),
    )
}

async fn load(url: String) {
    let mut client = connect(&url).await;
    for number in 0..=u64::MAX {
        let key = format!("k{}", rand::random_range(0..200));
        let _may_fail = match number % 5 {
            0 => client.delete(key, None).await.map(drop),
            _ => client.put(key, number.to_string(), None).await.map(drop),
        };
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_kills_partitions_and_the_loss_of_all_disks_each_revision_is_restored_as_it_was() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(&directory.path().join("archive"));
    let (flag, elections) = (
        format!("--backup-url={url}"),
        ["--heartbeat-interval=50", "--election-timeout=500"],
    );
    let mut cluster = Cluster::with_flags(3, &[&QUICK[..], &elections[..], &[&flag]].concat());
    let mut urls = cluster.urls().to_vec();
    let writers: Vec<_> = urls
        .iter()
        .map(|url| tokio::spawn(load(url.clone())))
        .collect();
    archived(&url, 1, 2);
    let mut states = Vec::new();
    for number in 1..=rusd_kit::test_size(20, 100) {
        let leader = cluster.leader().await;
        match number % 10 {
            3 => cluster.kill(leader),
            7 => cluster.relay.isolate(leader, Flow::Cut),
            _ => {}
        }
        urls.retain(|url| *url != cluster.urls()[leader]);
        states.push(round(&urls, number).await);
        urls = cluster.urls().to_vec();
        cluster.relay.heal();
        if number % 10 == 3 {
            cluster.restart(leader);
        }
    }
    assert_eq!(archived(&url, 1, states.last().unwrap().0), 1);
    writers.iter().for_each(|writer| writer.abort());
    drop(cluster);
    assert_restores(&url, states).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release: run `.ci/run upgrade`"]
async fn a_rolling_upgrade_continues_the_timeline() {
    let old = std::env::var_os("RUSD_TEST_LAST_RELEASE").expect("set RUSD_TEST_LAST_RELEASE");
    let directory = tempfile::tempdir().unwrap();
    let url = url(directory.path());
    let flag = format!("--backup-url={url}");
    let flags = [&QUICK[..], &[&flag]].concat();
    let mut cluster = Cluster::start_binary(Path::new(&old), false, 3, &flags);
    archived(&url, 1, 1);
    let mut states = Vec::new();
    // All members are upgraded, and then go back.
    let programs = [Path::new(crate::support::binary()), Path::new(&old)];
    let steps = (programs.iter()).flat_map(|it| (0..3).map(move |member| Some((member, *it))));
    for (number, step) in (4..).zip([None].into_iter().chain(steps)) {
        if let Some((member, program)) = step {
            cluster.binary = program.to_owned();
            cluster.stop(member);
            cluster.restart(member);
        }
        let (revision, state) = round(cluster.urls(), number).await;
        assert_eq!(archived(&url, 1, revision), 1);
        states.push((revision, state));
    }
    drop(cluster);
    assert_restores(&url, states).await;
}

/// The archive verifies, and restores to the state that the cluster had at each of these revisions.
async fn assert_restores(url: &str, states: Vec<(i64, String)>) {
    assert!(tool(&["verify", url]).unwrap().contains(": ok"));
    let directory = tempfile::tempdir().unwrap();
    for (revision, live) in states {
        let data = directory.path().join("data");
        let flags = [
            format!("--to-revision={revision}"),
            format!("--data-dir={}", data.display()),
        ];
        tool(&["restore", url, &flags[0], &flags[1], "--bump-revision=0"]).unwrap();
        let server = Server::start(&data, &Options::default());
        assert_eq!(
            state(server.client().await, 0).await.unwrap(),
            live,
            "at revision {revision}"
        );
        drop(server);
        fs::remove_dir_all(&data).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_member_serves_and_retains_its_log_while_the_archive_is_unusable() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let point_to = |name: &str| {
        symlink(path(name), path("new link")).unwrap();
        fs::rename(path("new link"), path("archive")).unwrap();
    };
    fs::create_dir(path("directory")).unwrap();
    fs::write(path("file"), "").unwrap();
    point_to("directory");
    let url = url(&path("archive"));
    let truncating = ["--checkpoint-interval=0", "--engine-persist-bytes=1"];
    let options = Options::args(
        &[
            &QUICK[..],
            &truncating[..],
            &[&format!("--backup-url={url}")],
        ]
        .concat(),
    );
    let mut server = Server::start(&path("data"), &options);
    archived(&url, 1, put(&server, "k", "first").await);
    server.kill();

    point_to("file");
    let mut server = Server::start(&path("data"), &options);
    let failing = r#"rusd_backup_failing{reason="missing"}"#;
    wait_until("the failure", || server.metric(failing) == 1.0);
    wait_until("its log line", || {
        server
            .log_so_far()
            .iter()
            .any(|it| it.contains("cannot use the directory"))
    });
    let mut client = server.client().await;
    for number in 0..200 {
        client.put("k", number.to_string(), None).await.unwrap();
    }
    point_to("directory");
    assert_eq!(archived(&url, 1, put(&server, "k", "last").await), 1);
    assert_eq!(
        tool(&["get", &url, "k", "--to-revision=3"]).unwrap(),
        "k\n0\n"
    );
    assert_eq!(tool(&["history", &url, "k"]).unwrap().lines().count(), 202);
    put(&server, "k", "after the upload").await;
    wait_until("the truncation", || {
        server.metric("rusd_raft_log_begins_after_index") > 0.0
    });
    assert_eq!(server.metric(failing), 0.0);
}

#[test]
fn a_signal_ends_a_restore_that_waits_for_its_store() {
    let directory = tempfile::tempdir().unwrap();
    let store = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", store.local_addr().unwrap());
    let mut options = Options::args(&["--backup-url=s3://bucket/a", "--restore-if-empty"]);
    let variables = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
    ];
    options
        .env
        .extend(variables.map(|(name, value)| (name.into(), value.into())));
    let mut server = Server::spawn(directory.path(), &options);
    store.set_nonblocking(true).unwrap();
    wait_until("the first request", || store.accept().is_ok());
    server.terminate();
    server.wait_for_log("closed the server");
    assert!(!directory.path().join("member").exists());
}

/// What `--restore-if-empty` leaves if it is killed after it has begun to write the log.
fn leave_interrupted_restore(data_dir: &Path, wal_dir: &Path) {
    fs::create_dir_all(data_dir.join("member")).unwrap();
    fs::create_dir(wal_dir).unwrap();
    let mark = format!("--restore-if-empty\n{}", wal_dir.display());
    fs::write(data_dir.join("member/RESTORING"), mark).unwrap();
    fs::write(wal_dir.join("0000000000000001.raftlog"), "").unwrap();
}

/// Writes a private key. Returns its flag, and the public key.
fn new_key(file: &Path) -> (String, String) {
    let identity = age::pq::Identity::generate();
    fs::write(file, identity.to_string().expose_secret()).unwrap();
    let flag = format!("--backup-identity={}", file.display());
    (flag, identity.to_public().to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_comes_back_on_an_empty_disk_unless_the_archive_is_unreadable() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let (key_flag, recipient) = new_key(&path("key"));
    // Every file of a repeated flag counts, not only the last.
    let (other_flag, _) = new_key(&path("other,key"));
    let url = url(&path("archive"));
    let peer = format!("http://127.0.0.1:{}", lasting_port());
    let flags = [
        format!("--backup-url={url}"),
        format!("--backup-recipient={recipient}"),
        "--restore-if-empty".to_owned(),
        QUICK[0].to_owned(),
        key_flag.clone(),
        other_flag.clone(),
    ];
    let launch = |name: &str, data: &str| {
        let wal_flag = format!("--wal-dir={}-wal", path(data).display());
        launch_at(
            &peer,
            name,
            &path(data),
            &[format!("{name}={peer}")],
            &[&flags[..], &[wal_flag]].concat(),
        )
    };
    let refused = |name: &str, reason: &str| {
        let mut server = launch(name, "refused");
        assert!(
            !server.becomes_ready() && server.log.join("\n").contains(reason),
            "{:?}",
            server.log
        );
        assert!(!path("refused/member").exists());
    };
    refused("m1", "cannot use the directory");
    fs::create_dir(path("archive")).unwrap();
    let mut server = launch("m1", "first");
    server.wait_for_log(READY);
    let revision = put(&server, "k", "v").await;
    archived(&url, 1, revision);
    server.kill();
    refused("m2", "the archive's last members are");

    leave_interrupted_restore(&path("second"), &path("second-wal"));
    let mut server = launch("m1", "second");
    server.wait_for_log(READY);
    let response = server.client().await.get("k", None).await.unwrap();
    assert_eq!(response.kvs()[0].value(), b"v");
    let bumped = response.header().unwrap().revision();
    assert!(bumped > revision + 1_000_000_000);
    assert_eq!(archived(&url, 2, put(&server, "k", "w").await), 2);
    server.kill();
    assert_eq!(tool(&["get", &url, "k", &key_flag]).unwrap(), "k\nw\n");
    let history = tool(&["history", &url, "k", &key_flag]).unwrap();
    assert_eq!(history.lines().count(), 3);
    tool(&["verify", &url, &key_flag, &other_flag]).unwrap();

    let data_flag = format!("--data-dir={}", path("without a key").display());
    let error = tool(&["restore", &url, &data_flag]).unwrap_err();
    assert!(error.contains("is encrypted"), "{error}");
    for base in fs::read_dir(path("archive/00000002/base")).unwrap() {
        fs::write(base.unwrap().path(), "damaged").unwrap();
    }
    refused("m1", "is damaged");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unattended_restore_takes_only_the_line_with_its_own_members() {
    for is_automatic in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir(path("archive")).unwrap();
        let url = url(&path("archive"));
        let flag = format!("--backup-url={url}");
        let mut flags = vec![&flag[..], "--backup-interval=20ms", "--restore-if-empty"];
        if is_automatic {
            flags.extend(["--auto-membership", "--auto-membership-timeout=2s"]);
        }
        let flags = Vec::from_iter(flags.into_iter().map(str::to_owned));
        let [own, other] = [(); 2].map(|()| format!("http://127.0.0.1:{}", lasting_port()));
        let launch =
            |peer: &str, data| launch_at(peer, "m1", &path(data), &[format!("m1={peer}")], &flags);
        let mut production = launch(&own, "first");
        production.wait_for_log(READY);
        archived(&url, 1, put(&production, "k", "shared").await);
        launch(&other, "stranger").wait_for_log("the archive's last members are");

        tool(&[
            "restore",
            &url,
            &format!("--data-dir={}", path("test").display()),
        ])
        .unwrap();
        archived(&url, 1, put(&production, "k", "production").await);
        production.kill();
        let test = Server::start(&path("test"), &Options::args(&[QUICK[0], &flag]));
        archived(&url, 2, put(&test, "k", "test").await);

        let mut production = launch(&own, "second");
        production.wait_for_log(READY);
        let response = production.client().await.get("k", None).await.unwrap();
        assert_eq!(response.kvs()[0].value(), b"production");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_cluster_starts_a_new_timeline_and_so_does_a_restored_one() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(&directory.path().join("archive"));
    let flag = format!("--backup-url={url}");
    let mut cluster = Cluster::with_flags(2, &[QUICK[0], &flag]);
    archived(&url, 1, put(cluster.server(0), "k", "of two").await);
    (0..2).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.server(0).wait_for_log(READY);
    assert_eq!(
        archived(&url, 2, put(cluster.server(0), "k", "forced").await),
        2
    );
    drop(cluster);

    // An empty member would not start beside the archive.
    let other = directory.path().join("other");
    Server::start(&other, &Options::default()).stop();
    let other = Server::start(&other, &Options::args(&[QUICK[0], &flag]));
    wait_until("the refusal", || {
        other.metric(r#"rusd_backup_failing{reason="foreign"}"#) == 1.0
    });
    let data = directory.path().join("restored");
    let data_flag = format!("--data-dir={}", data.display());
    tool(&[
        "restore",
        &url,
        &data_flag,
        "--timeline=1",
        "--initial-cluster-token=new",
    ])
    .unwrap();
    let restored = Server::start(&data, &Options::args(&[QUICK[0], &flag]));
    assert_eq!(archived(&url, 3, put(&restored, "other key", "v").await), 3);
    assert_eq!(tool(&["get", &url, "k"]).unwrap(), "k\nof two\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_restore_from_an_archive_passes_the_revisions_of_the_first() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let url = url(&path("archive"));
    let options = Options::args(&[QUICK[0], &format!("--backup-url={url}")]);
    let server = Server::start(&path("original"), &options);
    let point = put(&server, "k", "original").await;
    archived(&url, 1, point);
    drop(server);
    let restore = |name: &str, flags: &[&str]| {
        let data = format!("--data-dir={}", path(name).display());
        let command = ["restore", &url, "--timeline=1", "-wjson", &data];
        let said = tool(&[&command, flags].concat()).unwrap();
        let said: serde_json::Value = serde_json::from_str(&said).unwrap();
        said["revision"].as_i64().unwrap()
    };
    // The first restored cluster is far ahead of the clock, so only the archive shows its revisions.
    restore(
        "first",
        &["--bump-revision=200000000000000", "--mark-compacted"],
    );
    let server = Server::start(&path("first"), &options);
    let first = put(&server, "k", "restored").await;
    assert_eq!(archived(&url, 2, first), 2);
    drop(server);
    // The hosts of one cluster may see different archives, and must still start from one revision.
    assert_eq!(restore("second", &[]), point + 1_000_000_000);
    let server = Server::start(&path("second"), &Options::default());
    assert!(put(&server, "k", "again").await > first + 1_000_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_raise_of_a_moved_member_continues_its_timeline() {
    let directory = tempfile::tempdir().unwrap();
    let (data, url) = (
        directory.path().join("data"),
        url(&directory.path().join("archive")),
    );
    let options = Options::args(&[QUICK[0], &format!("--backup-url={url}")]);
    let mut states = Vec::new();
    for value in ["original", "moved"] {
        let mut server = Server::start(&data, &options);
        let revision = put(&server, "k", value).await;
        assert_eq!(archived(&url, 1, revision), 1);
        states.push((revision, state(server.client().await, 0).await.unwrap()));
        server.stop();
        crate::lost_data::put_back(&crate::lost_data::copy(&data), &data);
    }
    assert!(states[1].0 > states[0].0 + 1_000_000_000);
    assert_restores(&url, states).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_member_that_has_never_seen_the_archive_proves_its_origin_by_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(directory.path());
    let flag = format!("--backup-url={url}");
    let flags = [QUICK[0], &flag, "--force-new-cluster"];
    let mut cluster = Cluster::with_flags(2, &[]);
    let revision = put(cluster.server(0), "k", "of two").await;
    cluster.kill(1);
    cluster.launch_with(1, &flags[..2]);
    archived(&url, 1, revision);
    (0..2).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &flags);
    cluster.server(0).wait_for_log(READY);
    let revision = put(cluster.server(0), "k", "forced").await;
    assert_eq!(archived(&url, 2, revision), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn get_prints_kubernetes_objects_as_yaml_and_fails_for_other_values() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(&directory.path().join("archive"));
    let options = Options::args(&[QUICK[0], &format!("--backup-url={url}")]);
    let mut server = Server::start(&directory.path().join("data"), &options);
    put(&server, "/a", r#"{"apiVersion":"v1","kind":"A"}"#).await;
    archived(&url, 1, put(&server, "/b", "text").await);
    server.kill();
    let get = |key| tool(&["get", &url, key, "--prefix", "-wyaml"]);
    assert_eq!(get("/a").unwrap(), "---\n# /a\napiVersion: v1\nkind: A\n");
    assert!(get("/").unwrap_err().contains("1 of 2 keys"));
    assert!(
        get("/c")
            .unwrap_err()
            .contains("the key did not exist then")
    );
}
