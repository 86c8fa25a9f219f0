//! Copies of a volume: one that runs beside its original, and older ones that are put back.

use crate::behaviour::{insist, read};
use crate::hostile::ask;
use crate::lost_data::{copy, put_back};
use crate::membership::{learner, once_possible};
use crate::support::cluster::{Cluster, connect_patiently, launch_at};
use crate::support::{READY, Server, free_port};
use rusd_kit::process::Signal;

const FORKED: &str = "the history has forked";
const FORCE: &str = "--force-new-cluster";
const LAX: &str = "--strict-reconfig-check=false";

fn exits_with(server: &mut Server, reason: &str) {
    assert_eq!(server.wait().code(), Some(1));
    let log = server.rest_of_log().join("\n");
    assert!(log.contains(reason), "{log}");
}

async fn value(cluster: &Cluster, member: usize) -> String {
    read(&mut cluster.patient_client(member).await, "k")
        .await
        .unwrap()
}

fn new_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_another_token_does_not_speak_for_its_member_even_while_that_is_down() {
    let mut cluster = Cluster::start(3);
    insist(&cluster, &[0], "k", "copied").await;
    cluster.pause(2);
    let copied = copy(&cluster.data_dir_of(2));
    cluster.resume(2);
    let url = new_url();
    let token = ["--initial-cluster-token=staging".to_owned()];
    let mut twin = launch_at(&url, "m3", &copied, &[format!("m3={url}")], &token);
    twin.wait_for_log("the sender runs on a copy");
    insist(&cluster, &[2], "k", "beside").await;

    cluster.kill(2);
    twin.wait_for_log("has another --initial-cluster-token");
    insist(&cluster, &[0], "k", "meanwhile").await;
    cluster.restart(2);
    assert_eq!(value(&cluster, 2).await, "meanwhile");
    assert!(!twin.log_so_far().join("\n").contains(READY));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_original_takes_its_place_back_from_an_admitted_copy() {
    let mut cluster = Cluster::start(3);
    cluster.stop(2);
    let (url, copied) = (new_url(), copy(&cluster.data_dir_of(2)));
    let launch = || launch_at(&url, "m3", &copied, &[format!("m3={url}")], &[]);
    // The second start gives the copy a higher number than the original gets.
    launch().wait_for_log(READY);
    let mut twin = launch();
    twin.wait_for_log(READY);
    insist(&cluster, &[0], "k", "meanwhile").await;

    cluster.restart(2);
    assert_eq!(value(&cluster, 2).await, "meanwhile");
    twin.wait_for_log("the sender runs on a copy");
    // After a linearizable read, member 0 knows of that start too.
    assert_eq!(value(&cluster, 0).await, "meanwhile");
    // Its next start needs no quorum without it.
    [1, 2].into_iter().for_each(|it| cluster.kill(it));
    cluster.restart(2);
    insist(&cluster, &[2], "k", "back").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_cannot_be_dialled_needs_a_quorum_of_the_others_or_the_flag() {
    let mut cluster = Cluster::start(3);
    let hidden = format!("--listen-peer-urls={}", new_url());
    cluster.stop(2);
    cluster.launch_with(2, &[&hidden]);
    cluster.server(2).wait_for_log(READY);
    cluster.kill(1);
    insist(&cluster, &[2], "k", "counted").await;

    cluster.kill(2);
    cluster.launch_with(2, &[&hidden]);
    cluster.server(2).wait_for_log("--assume-no-copy");
    cluster.kill(2);
    cluster.launch_with(2, &[&hidden, "--assume-no-copy"]);
    cluster.server(2).wait_for_log(READY);
    assert_eq!(value(&cluster, 2).await, "counted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_missed_a_change_of_url_follows_the_moved_leader() {
    let mut cluster = Cluster::start(3);
    cluster.stop(2);
    insist(&cluster, &[0], "k", "missed").await;
    let (url, mut client) = (new_url(), cluster.patient_client(0).await);
    let id = client.status().await.unwrap().header().unwrap().member_id();
    client.member_update(id, [url.clone()]).await.unwrap();
    cluster.stop(0);
    cluster.stop(1);
    cluster.launch_with(0, &[&format!("--listen-peer-urls={url}")]);
    cluster.restart(2);
    assert_eq!(value(&cluster, 2).await, "missed");
}

/// With `has_restarted`, the older copies also lack a start of their members. With `overtakes`, their present starts
/// lie beyond the newest member's log.
async fn outvote(has_restarted: bool, overtakes: bool) {
    let mut cluster = Cluster::start(3);
    insist(&cluster, &[0], "k", "copied").await;
    let older = [1, 2].map(|member| {
        cluster.pause(member);
        let older = copy(&cluster.data_dir_of(member));
        cluster.resume(member);
        // A snapshot of a whole volume leaves no evidence either.
        for witness in ["member/wal/SYNCED", "member/snap/db/SYNCED"] {
            let path = older.join(witness);
            if path.exists() {
                std::fs::remove_file(path).unwrap();
            }
        }
        (member, older)
    });
    for member in [1, 2].into_iter().filter(|_| has_restarted) {
        cluster.stop(member);
        cluster.restart(member);
    }
    for _ in 0..30 {
        insist(&cluster, &[0], "k", "newest").await;
    }
    cluster.stop(0);
    for (member, older) in &older {
        cluster.kill(*member);
        put_back(older, &cluster.data_dir_of(*member));
    }
    cluster.launch(1);
    cluster.restart(2);
    insist(&cluster, &[1], "k", "forked").await;
    for member in [1, 2].into_iter().filter(|_| overtakes) {
        for _ in 0..40 {
            insist(&cluster, &[1], "k", "forked").await;
        }
        cluster.stop(member);
        cluster.restart(member);
    }

    // The second start finds the note in its log.
    for _ in 0..2 {
        cluster.launch(0);
        exits_with(cluster.server(0), "rusdutl snapshot export");
    }
    for member in [1, 2] {
        cluster.server(member).wait_for_log(FORKED);
        assert_eq!(value(&cluster, member).await, "forked");
    }
    [1, 2].into_iter().for_each(|it| cluster.kill(it));
    cluster.launch_with(0, &[FORCE]);
    cluster.server(0).wait_for_log(READY);
    assert_eq!(value(&cluster, 0).await, "newest");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_two_older_copies_outvote_keeps_its_data_and_says_so() {
    outvote(false, false).await;
    outvote(true, false).await;
    outvote(false, true).await;
}

/// Member 0 is alone. It gets a second voter, and then its earlier data back.
async fn grow_and_put_back(mut cluster: Cluster) {
    cluster.pause(0);
    let alone = copy(&cluster.data_dir_of(0));
    cluster.resume(0);
    let mut client = cluster.patient_client(0).await;
    let (id, second) = learner(&cluster, &mut client, "m4").await;
    once_possible(async || client.member_promote(id).await).await;
    for _ in 0..10 {
        insist(&cluster, &[0], "k", "grown").await;
    }
    cluster.kill(0);
    let current = alone.with_extension("current");
    std::fs::rename(cluster.data_dir_of(0), &current).unwrap();
    std::fs::rename(alone, cluster.data_dir_of(0)).unwrap();

    // It serves until it meets its cluster, and so has a write of its own.
    second.signal(Signal::STOP);
    cluster.restart(0);
    cluster
        .server(0)
        .logged("the data directory is a copy; listening");
    insist(&cluster, &[0], "k", "alone").await;
    second.signal(Signal::CONT);
    exits_with(cluster.server(0), "has run alone on an older copy");

    put_back(&current, &cluster.data_dir_of(0));
    cluster.restart(0);
    let found = read(&mut connect_patiently(&second.client_url).await, "k").await;
    assert_eq!(found.as_deref(), Some("grown"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_before_the_cluster_grew_stops_and_harms_no_other_member() {
    grow_and_put_back(Cluster::with_flags(1, &[LAX])).await;
}

/// Member 0 of two is forced. Returns the ID of the other.
async fn forced() -> (Cluster, u64) {
    let mut cluster = Cluster::with_flags(2, &[LAX]);
    let status = cluster.patient_client(1).await.status().await.unwrap();
    [0, 1].into_iter().for_each(|it| cluster.kill(it));
    cluster.was_removed(1);
    cluster.launch_with(0, &[FORCE]);
    cluster.server(0).wait_for_log(READY);
    (cluster, status.header().unwrap().member_id())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_forced_member_does_not_evict_the_members_added_since() {
    grow_and_put_back(forced().await.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_member_reports_no_removal_under_the_name_of_another() {
    let (cluster, old) = forced().await;
    let status = cluster.patient_client(0).await.status().await.unwrap();
    for (host, expected) in [("stale.test:2380", "412"), ("127.0.0.2:2380", "410")] {
        let headers = [
            ("host", host.to_owned()),
            ("x-raft-to", "7".to_owned()),
            (
                "x-etcd-cluster-id",
                format!("{:x}", status.header().unwrap().cluster_id()),
            ),
            ("x-server-version", "3.7.1".to_owned()),
            ("x-rusd-position", "{}".to_owned()),
        ];
        let answer = ask(
            cluster.peer_port(0),
            &format!("GET /raft/stream/message/{old:x}"),
            &headers,
            b"",
        );
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {expected}")),
            "{answer}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_copy_with_its_own_url_and_token_stops_nobody_under_the_originals_name() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), [free_port(), free_port()]);
    let urls = ports.map(|it| format!("http://localhost:{it}"));
    let all = [format!("m0={}", urls[0]), format!("m1={}", urls[1])];
    let launch = |at: usize, flags: &[String]| {
        let name = format!("m{at}");
        launch_at(&urls[at], &name, &directory.path().join(&name), &all, flags)
    };
    let (mut first, mut second) = (launch(0, &[]), launch(1, &[]));
    first.wait_for_log(READY);
    second.wait_for_log(READY);
    first.kill();
    let mut forced = launch(
        0,
        &[
            FORCE.to_owned(),
            "--initial-cluster-token=staging".to_owned(),
            format!(
                "--initial-advertise-peer-urls=http://127.0.0.1:{}",
                ports[0]
            ),
        ],
    );
    second.wait_for_log("to field mismatch");
    assert!(!second.has_ended());

    // Under its own URL, it is a real forced recovery.
    forced.kill();
    let _forced = launch(0, &["--initial-cluster-token=staging".to_owned()]);
    assert!(second.wait().success());
}
