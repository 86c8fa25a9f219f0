//! `--force-new-cluster`: the old members return at any time and in any order, and never form a second cluster.

use crate::behaviour::{hash, insist, read};
use crate::membership::{has_a_vote, learner, members, once_possible};
use crate::support::cluster::{Cluster, connect_patiently};
use crate::support::relay::Flow;
use crate::support::{PATIENCE, READY, free_port, reaches};

const FORCE: &str = "--force-new-cluster";
const REMOVED: &str = "the member has been permanently removed from the cluster";

/// Three members that all have the key `k`.
async fn three(flags: &[&str]) -> Cluster {
    let cluster = Cluster::with_flags(3, flags);
    insist(&cluster, &[0, 1, 2], "k", "old").await;
    for member in 0..3 {
        let mut client = cluster.patient_client(member).await;
        assert_eq!(read(&mut client, "k").await.as_deref(), Some("old"));
        // A member can serve an entry before it has logged it, and a kill would then lose its copy.
        assert!(reaches(true, PATIENCE, || has_logged_the_key(&cluster, member)).await);
    }
    cluster
}

fn has_logged_the_key(cluster: &Cluster, member: usize) -> bool {
    const PUT: &[u8] = b"\x0a\x01k\x12\x03old";
    let segment = cluster
        .data_dir_of(member)
        .join("member/wal/0000000000000001.raftlog");
    std::fs::read(segment)
        .unwrap()
        .windows(PUT.len())
        .any(|it| it == PUT)
}

/// Deletes the marker of an earlier start with the flag, as an operator must.
fn force(cluster: &mut Cluster, member: usize) {
    let _absent = std::fs::remove_file(cluster.data_dir_of(member).join("member/FORCED"));
    cluster.launch_with(member, &[FORCE]);
    cluster.server(member).wait_for_log(READY);
}

/// Waits for the exit of a removed member, and returns its log.
fn exits(cluster: &mut Cluster, member: usize) -> String {
    assert!(cluster.server(member).wait().success(), "member {member}");
    let log = cluster.server(member).rest_of_log().join("\n");
    assert!(log.contains(REMOVED), "{log}");
    log
}

fn exits_without_serving(cluster: &mut Cluster, member: usize) {
    let log = exits(cluster, member);
    assert!(!log.contains(READY), "{log}");
}

/// The member is the only voter, has this value, and accepts writes.
async fn serves_alone(cluster: &Cluster, member: usize, value: &str) {
    let mut client = cluster.patient_client(member).await;
    let listed = members(&mut client).await;
    assert!(matches!(&listed[..], [only] if !only.is_learner()));
    assert_eq!(read(&mut client, "k").await.as_deref(), Some(value));
    client.put("other", "new", None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_old_members_that_start_together_exit_and_stay_stopped() {
    let mut cluster = three(&[]).await;
    (0..3).for_each(|member| cluster.kill(member));
    force(&mut cluster, 0);
    [1, 2].into_iter().for_each(|old| cluster.launch(old));
    for old in [1, 2] {
        exits_without_serving(&mut cluster, old);
    }
    serves_alone(&cluster, 0, "old").await;

    // They do not need the forced member to remember it.
    cluster.kill(0);
    [2, 1].into_iter().for_each(|old| cluster.launch(old));
    for old in [1, 2] {
        exits_without_serving(&mut cluster, old);
    }
    // A stopped member can be forced in turn, without the flag from then on.
    force(&mut cluster, 2);
    cluster.kill(2);
    cluster.restart(2);
    serves_alone(&cluster, 2, "old").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_old_members_that_kept_running_exit_at_the_first_contact() {
    let mut cluster = three(&[]).await;
    cluster.kill(0);
    cluster.relay.isolate(0, Flow::Cut);
    force(&mut cluster, 0);
    // They cannot know yet.
    insist(&cluster, &[1, 2], "k", "lost").await;
    cluster.relay.heal();
    for old in [1, 2] {
        exits(&mut cluster, old);
    }
    serves_alone(&cluster, 0, "old").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_a_member_forced_at_another_address_may_be_a_copy_and_stops_no_member() {
    let mut cluster = three(&[]).await;
    cluster.kill(1);
    let elsewhere = format!("--listen-peer-urls=http://127.0.0.1:{}", free_port());
    cluster.launch_with(1, &[FORCE, &elsewhere]);
    cluster.server(1).wait_for_log("is still running");
    for old in [0, 2] {
        cluster.server(old).wait_for_log("has forced a new cluster");
    }
    insist(&cluster, &[0, 2], "k", "new").await;
    assert!(!cluster.server(0).has_ended() && !cluster.server(2).has_ended());
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_a_member_that_the_forced_one_never_knew_exits_too() {
    let mut cluster = three(&["--strict-reconfig-check=false"]).await;
    cluster.kill(0);
    insist(&cluster, &[1, 2], "k", "lost").await;
    let mut client = cluster.patient_client(1).await;
    let (_, mut unknown) = learner(&cluster, &mut client, "m4").await;
    [1, 2].into_iter().for_each(|old| cluster.kill(old));
    force(&mut cluster, 0);
    assert!(unknown.wait().success());
    assert!(unknown.rest_of_log().join("\n").contains(REMOVED));
    serves_alone(&cluster, 0, "old").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_two_forced_members_that_meet_both_exit() {
    let mut cluster = three(&[]).await;
    (0..3).for_each(|member| cluster.kill(member));
    cluster.relay.isolate(0, Flow::Cut);
    force(&mut cluster, 0);
    force(&mut cluster, 1);
    // What it has forced out outlives the flag.
    cluster.kill(0);
    cluster.restart(0);
    cluster.relay.heal();
    for forced in [0, 1] {
        exits(&mut cluster, forced);
    }

    // The second one does not even serve if it can reach the first.
    force(&mut cluster, 0);
    // A start that is refused does not make the flag act again, although it omits the flag.
    cluster.launch(1);
    exits_without_serving(&mut cluster, 1);
    std::fs::remove_file(cluster.data_dir_of(1).join("member/FORCED")).unwrap();
    cluster.launch_with(1, &[FORCE]);
    exits_without_serving(&mut cluster, 1);
    exits(&mut cluster, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_a_flag_that_stays_acts_only_after_a_start_without_it() {
    let mut cluster = three(&[]).await;
    (0..3).for_each(|member| cluster.kill(member));
    force(&mut cluster, 0);
    [1, 2].into_iter().for_each(|old| cluster.was_removed(old));
    // A new member has no data, so the flag does nothing there.
    cluster.flag(FORCE);
    let mut client = cluster.patient_client(0).await;
    let (id, mut joined) = learner(&cluster, &mut client, "m4").await;
    assert!(joined.data_dir.join("member/FORCED").exists());
    once_possible(async || client.member_promote(id).await).await;
    let put = client.put("k", "new", None).await.unwrap();
    let revision = put.header().unwrap().revision();
    let mut own = connect_patiently(&joined.client_url).await;
    has_a_vote(&mut own).await;
    assert_eq!(
        hash(&mut own, revision).await,
        hash(&mut client, revision).await
    );

    for _ in 0..2 {
        cluster.kill(0);
        cluster.restart(0);
        cluster
            .server(0)
            .logged("--force-new-cluster has no effect");
        assert_eq!(members(&mut cluster.patient_client(0).await).await.len(), 2);
    }
    cluster.kill(0);
    cluster.launch_with(0, &["--force-new-cluster=false"]);
    cluster.server(0).wait_for_log(READY);
    cluster.kill(0);
    cluster.restart(0);
    assert!(joined.wait().success());
    serves_alone(&cluster, 0, "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_a_forced_member_serves_with_its_own_removal_in_the_log() {
    let mut cluster = three(&["--strict-reconfig-check=false"]).await;
    let leader = cluster.leader().await;
    let (next, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut client = cluster.client(leader).await;
    let id = client.status().await.unwrap().leader();
    [next, last].into_iter().for_each(|old| cluster.kill(old));
    assert!(client.member_remove(id).await.is_err());
    cluster.kill(leader);
    force(&mut cluster, leader);
    serves_alone(&cluster, leader, "old").await;
    cluster.kill(leader);
    force(&mut cluster, leader);
    serves_alone(&cluster, leader, "old").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_a_removed_member_can_be_forced_but_not_beside_its_running_cluster() {
    let mut cluster = three(&["--strict-reconfig-check=false"]).await;
    let leader = cluster.leader().await;
    let (next, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut client = cluster.patient_client(next).await;
    let id = client.status().await.unwrap().leader();
    client.member_remove(id).await.unwrap();
    exits(&mut cluster, leader);
    insist(&cluster, &[last], "k", "new").await;

    cluster.launch_with(leader, &[FORCE]);
    exits_without_serving(&mut cluster, leader);
    insist(&cluster, &[next], "k", "newer").await;

    [next, last].into_iter().for_each(|old| cluster.kill(old));
    force(&mut cluster, leader);
    serves_alone(&cluster, leader, "old").await;
}
