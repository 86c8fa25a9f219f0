//! Members that know that their files are a copy.

use crate::behaviour::{insist, read};
use crate::lost_data::{copy, put_back};
use crate::support::cluster::Cluster;
use crate::support::{PATIENCE, READY, reaches};
use std::path::PathBuf;

const WAITS: &str = "this member's files are a copy, so it does not vote until it has heard from";

/// A member writes its first witness soon after its start.
async fn await_witness(cluster: &Cluster, member: usize) {
    let witness = cluster.data_dir_of(member).join("member/wal/SYNCED");
    let bytes = || witness.metadata().map_or(0, |it| it.len());
    assert!(reaches(1, PATIENCE, bytes).await);
}

/// Stops a member, and copies its directory.
async fn cold_copy(cluster: &mut Cluster, member: usize) -> PathBuf {
    await_witness(cluster, member).await;
    cluster.stop(member);
    copy(&cluster.data_dir_of(member))
}

async fn serve(cluster: &mut Cluster, members: &[usize], expected: &str) {
    for member in members {
        cluster.server(*member).logged(READY);
        let found = read(&mut cluster.patient_client(*member).await, "k").await;
        assert_eq!(found.as_deref(), Some(expected));
    }
}

/// Waits until member 1 says that it needs only `name`. Returns the flag that it advises.
async fn waits_for(cluster: &mut Cluster, name: &str) -> String {
    let (server, expected) = (cluster.server(1), format!("{WAITS} {name}."));
    let line = server.wait_for_log(WAITS);
    let names_it = || server.http("/readyz").contains(&expected);
    assert!(reaches(true, PATIENCE, names_it).await, "{line}");
    assert!(!server.log_so_far().join("\n").contains(READY));
    let advice = &line[line.find("--vote-from-copy=").unwrap()..];
    advice.split(',').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_waits_across_restarts_for_the_member_with_the_writes() {
    let mut cluster = Cluster::start(3);
    cluster.stop(2);
    insist(&cluster, &[0], "k", "copied").await;
    await_witness(&cluster, 1).await;
    // The member must not start again after its copy, or its peers would know that the copy is old.
    cluster.pause(1);
    let older = copy(&cluster.data_dir_of(1));
    cluster.resume(1);
    insist(&cluster, &[0], "k", "acknowledged").await;
    [0, 1].into_iter().for_each(|it| cluster.kill(it));
    put_back(&older, &cluster.data_dir_of(1));

    [2, 1].into_iter().for_each(|it| cluster.launch(it));
    let advice = waits_for(&mut cluster, "m1").await;
    cluster.stop(1);
    cluster.launch(1);
    assert_eq!(waits_for(&mut cluster, "m1").await, advice);
    cluster.launch(0);
    serve(&mut cluster, &[0, 1, 2], "acknowledged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_cluster_starts_by_itself_and_the_overrule_acts_on_one_copy() {
    let mut cluster = Cluster::start(3);
    insist(&cluster, &[0], "k", "moved").await;
    for member in 0..3 {
        let moved = cold_copy(&mut cluster, member).await;
        put_back(&moved, &cluster.data_dir_of(member));
    }
    (0..3).for_each(|it| cluster.launch(it));
    serve(&mut cluster, &[0, 1, 2], "moved").await;
    for member in 0..3 {
        cluster.server(member).logged("has caught up after");
    }

    cluster.stop(2);
    let moved = cold_copy(&mut cluster, 1).await;
    put_back(&moved, &cluster.data_dir_of(1));
    cluster.launch(1);
    let advice = waits_for(&mut cluster, "m3").await;
    cluster.stop(1);
    cluster.launch_with(1, &[&advice]);
    serve(&mut cluster, &[0, 1], "moved").await;

    let moved = cold_copy(&mut cluster, 1).await;
    put_back(&moved, &cluster.data_dir_of(1));
    cluster.launch_with(1, &[&advice]);
    assert_ne!(waits_for(&mut cluster, "m3").await, advice);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_different_times_advise_the_force_of_the_newest() {
    let mut cluster = Cluster::start(3);
    let mut copies = Vec::new();
    for member in 0..3 {
        insist(&cluster, &[member], "k", &member.to_string()).await;
        copies.push(cold_copy(&mut cluster, member).await);
        cluster.restart(member);
    }
    (0..3).for_each(|it| cluster.kill(it));
    for (member, older) in copies.iter().enumerate() {
        put_back(older, &cluster.data_dir_of(member));
    }
    (0..3).for_each(|it| cluster.launch(it));
    for member in [0, 1] {
        let advice = "start the one with the newest log with --force-new-cluster";
        cluster.server(member).wait_for_log(advice);
        assert_eq!(cluster.server(member).wait().code(), Some(1));
    }
    cluster.stop(2);
    cluster.launch_with(2, &["--force-new-cluster"]);
    serve(&mut cluster, &[2], "2").await;
}
