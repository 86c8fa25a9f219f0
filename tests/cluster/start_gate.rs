//! Members that must not begin a cluster, and those that may.

use crate::behaviour::{insist, read};
use crate::membership::once_possible;
use crate::support::cluster::{Cluster, connect_patiently, launch_at};
use crate::support::{Options, READY, Server, free_port};
use etcd_client::MemberAddOptions;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const WAITS: &str = "the member waits, and does not begin a cluster";

/// The log and `/readyz` name the evidence, and the member is alive.
fn assert_waits(server: &mut Server, evidence: &str) {
    assert!(server.logged(evidence).contains(WAITS));
    let readiness = server.http("/readyz");
    assert!(
        readiness.contains(" 503 ") && readiness.contains(evidence),
        "{readiness}"
    );
    assert_eq!(server.http_status("/livez"), 200);
}

fn assert_exits(mut server: Server, evidence: &str) {
    let log = server.rest_of_log().join("\n");
    assert_eq!(server.wait().code(), Some(1), "{log}");
    assert!(log.contains(evidence) && !log.contains(READY), "{log}");
}

/// Puts the key `k`, and saves a snapshot that has it.
pub async fn save(cluster: &Cluster, value: &str) -> PathBuf {
    insist(cluster, &[0], "k", value).await;
    let mut stream = cluster.patient_client(0).await.snapshot().await.unwrap();
    let mut bytes = Vec::new();
    while let Some(part) = stream.message().await.unwrap() {
        bytes.extend_from_slice(part.blob());
    }
    let path = cluster.data_dir_of(0).with_file_name(value);
    fs::write(&path, bytes).unwrap();
    path
}

pub fn wipe(cluster: &mut Cluster, member: usize) {
    cluster.kill(member);
    fs::remove_dir_all(cluster.data_dir_of(member)).unwrap();
}

pub fn restore_with(cluster: &Cluster, member: usize, file: &Path, flags: &[String]) {
    let mut rusdutl = Command::new(env!("CARGO_BIN_EXE_rusdutl"));
    rusdutl.args(["snapshot", "restore"]).arg(file).args(flags);
    let output = rusdutl.arg("--data-dir").arg(cluster.data_dir_of(member));
    let output = output.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

pub fn restore(cluster: &Cluster, member: usize, file: &Path, token: &str) {
    let urls = &cluster.relay.urls;
    let all: Vec<_> = (1..)
        .zip(urls)
        .map(|(n, url)| format!("m{n}={url}"))
        .collect();
    let flags = [
        format!("--name=m{}", member + 1),
        format!("--initial-advertise-peer-urls={}", urls[member]),
        format!("--initial-cluster={}", all.join(",")),
        format!("--initial-cluster-token={token}"),
    ];
    restore_with(cluster, member, file, &flags);
}

fn launch(cluster: &mut Cluster, member: usize) {
    cluster.launch(member);
    cluster.server(member).wait_for_log("serving peer traffic");
}

pub async fn assert_serves(cluster: &mut Cluster, members: &[usize], value: &str) {
    for &member in members {
        cluster.server(member).logged(READY);
        let found = read(&mut cluster.patient_client(member).await, "k").await;
        assert_eq!(found.as_deref(), Some(value), "member {member}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_were_restored_from_different_files_form_no_cluster() {
    let mut cluster = Cluster::start(3);
    let (old, new) = (save(&cluster, "old").await, save(&cluster, "new").await);
    for (member, file) in [&new, &old, &new].into_iter().enumerate() {
        wipe(&mut cluster, member);
        restore(&cluster, member, file, "restored");
    }
    launch(&mut cluster, 0);
    cluster.launch(1);
    assert_waits(cluster.server(1), "were restored from different data");

    // Once it has passed the gate unseen, its peers refuse it. Each engine gives the same fingerprint.
    cluster.kill(0);
    cluster.server(1).wait_for_log("serving peer traffic");
    cluster.kill(1);
    launch(&mut cluster, 0);
    cluster.launch(2);
    assert_serves(&mut cluster, &[0, 2], "new").await;
    cluster.launch(1);
    let log = cluster.server(1).rest_of_log().join("\n");
    assert!(
        log.contains("was restored from other data") && !log.contains(READY),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_members_never_outvote_a_restored_one() {
    let mut cluster = Cluster::start(3);
    let file = save(&cluster, "saved").await;
    (0..3).for_each(|member| wipe(&mut cluster, member));
    restore_with(&cluster, 0, &file, &[]);
    cluster.launch(0);
    let log = cluster.server(0).rest_of_log().join("\n");
    assert!(
        log.contains("has neither this member's --name nor"),
        "{log}"
    );

    wipe(&mut cluster, 0);
    restore(&cluster, 0, &file, "another");
    launch(&mut cluster, 0);
    for member in [1, 2] {
        cluster.launch(member);
        assert_waits(cluster.server(member), "has data of cluster");
        assert!(!cluster.data_dir_of(member).exists());
    }

    // With the token of their flags, they get its data.
    wipe(&mut cluster, 0);
    restore(&cluster, 0, &file, "etcd-cluster");
    cluster.launch(0);
    assert_serves(&mut cluster, &[0, 1, 2], "saved").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_member_waits_until_the_old_cluster_has_no_leader() {
    let mut cluster = Cluster::start(3);
    let file = save(&cluster, "saved").await;
    wipe(&mut cluster, 0);
    insist(&cluster, &[1], "k", "later").await;
    restore(&cluster, 0, &file, "restored");
    cluster.launch(0);
    assert_waits(
        cluster.server(0),
        "still follows a leader of the old cluster",
    );
    // Member 2 is left over, without a quorum.
    wipe(&mut cluster, 1);
    restore(&cluster, 1, &file, "restored");
    cluster.launch(1);
    assert_serves(&mut cluster, &[0, 1], "saved").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_members_wait_for_a_leaderless_old_member_that_would_bar_them() {
    let mut cluster = Cluster::start(3);
    let file = save(&cluster, "saved").await;
    // After this read, member 2 has applied its own start.
    assert_serves(&mut cluster, &[2], "saved").await;
    [0, 1].into_iter().for_each(|it| wipe(&mut cluster, it));
    for member in [0, 1] {
        restore(&cluster, member, &file, "etcd-cluster");
        cluster.launch(member);
        assert_waits(cluster.server(member), "still runs on the old data");
    }
    cluster.kill(2);
    assert_serves(&mut cluster, &[0, 1], "saved").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_that_nobody_can_dial_says_so_in_its_log_and_its_probe() {
    let cluster = Cluster::start(1);
    let url = format!("http://127.0.0.1:{}", free_port());
    let (mut client, options) = (cluster.patient_client(0).await, MemberAddOptions::new());
    let added = client.member_add([&url], Some(options.with_is_learner()));
    added.await.unwrap();
    let all = [
        format!("m1={}", cluster.relay.urls[0]),
        format!("new={url}"),
    ];
    let flags = [
        "--initial-cluster-state=existing".to_owned(),
        format!("--listen-peer-urls=http://127.0.0.1:{}", free_port()),
    ];
    let directory = cluster.data_dir_of(0).with_file_name("new");
    let mut new = launch_at(&url, "new", &directory, &all, &flags);
    let reason =
        format!("no member has dialed it. Its peers must be able to dial its peer URL, {url}");
    assert!(
        new.logged(&reason)
            .contains("the member waits for a leader")
    );
    let readiness = new.http("/readyz");
    assert!(
        readiness.contains(" 503 ") && readiness.contains(&reason),
        "{readiness}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_member_of_a_grown_cluster_does_not_start_empty() {
    let mut cluster = Cluster::start(1);
    let (mut client, port) = (cluster.patient_client(0).await, free_port());
    let url = format!("http://127.0.0.1:{port}");
    once_possible(async || client.member_add([url.clone()], None).await).await;
    cluster.join("second", port).wait_for_log(READY);
    wipe(&mut cluster, 0);
    let directory = cluster.data_dir_of(0).with_file_name("second");
    let mut second = launch_at(&url, "second", &directory, &[format!("second={url}")], &[]);
    second.wait_for_log("serving peer traffic");
    // An unreadable archive holds the member at the gate until it has been called, however busy the machine is.
    let archive = directory.with_file_name("archive");
    fs::write(&archive, "").unwrap();
    let unreadable = format!("--backup-url=file://{}", archive.display());
    // With --auto-membership, it listens for two election timeouts.
    for flag in [&unreadable, "--auto-membership"] {
        cluster.launch_with(0, &[flag]);
        let first = cluster.server(0);
        first.wait_for_log(&format!("this member has no data, but the member at {url}"));
        assert_eq!(first.http_status("/readyz"), 503);
        cluster.kill(0);
    }
}

#[test]
fn a_sole_member_listens_before_it_bootstraps() {
    let (base, began) = (tempfile::tempdir().unwrap(), Instant::now());
    let _server = Server::start(base.path(), &Options::default());
    assert!(began.elapsed() >= Duration::from_millis(400));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_member_does_not_start_beside_its_backup_or_its_data() {
    let base = tempfile::tempdir().unwrap();
    let (data, archive) = (base.path().join("lib/data"), base.path().join("archive"));
    let url = format!("--backup-url=file://{}", archive.display());
    let with_backup = Options::args(&[&url]);
    fs::write(&archive, "").unwrap();
    let mut server = Server::spawn(&data, &with_backup);
    assert_waits(&mut server, "cannot tell whether the archive");
    fs::remove_file(&archive).unwrap();
    server.wait_for_log(READY);
    let mut client = connect_patiently(&server.client_url).await;
    let revision = client
        .put("k", "v", None)
        .await
        .unwrap()
        .header()
        .unwrap()
        .revision();
    crate::backup::archived(url.trim_start_matches("--backup-url="), 1, revision);
    server.stop();

    let mut elsewhere = Server::spawn(&base.path().join("lib/sibling"), &with_backup);
    assert_waits(&mut elsewhere, "the archive of --backup-url has a backup");
    let remedy = format!("start with --data-dir {}.", data.display());
    for wrong in [base.path().join("lib"), data.join("child")] {
        for flags in [
            &[][..],
            &["--auto-membership"],
            &[&url, "--restore-if-empty"],
        ] {
            assert_exits(Server::spawn(&wrong, &Options::args(flags)), &remedy);
            assert!(!wrong.join("member").exists());
        }
    }
    let adopting = Server::spawn(
        &base.path().join("other"),
        &Options::args(&["--adopt-etcd-data"]),
    );
    assert_exits(adopting, "has nothing to adopt");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flag_that_is_left_in_place_does_not_force_a_member_that_was_restored_with_others() {
    let mut cluster = Cluster::start(3);
    let file = save(&cluster, "saved").await;
    for member in 0..3 {
        wipe(&mut cluster, member);
        restore(&cluster, member, &file, "restored");
    }
    [1, 2].into_iter().for_each(|it| cluster.launch(it));
    cluster.server(1).wait_for_log(READY);
    insist(&cluster, &[1], "k", "later").await;
    for _ in 0..2 {
        cluster.launch_with(0, &["--force-new-cluster"]);
        cluster.server(0).wait_for_log("that was just restored");
        assert_eq!(cluster.server(0).wait().code(), Some(1));
    }
    cluster.restart(0);
    let found = read(&mut cluster.patient_client(0).await, "k").await;
    assert_eq!(found.as_deref(), Some("later"));
}
