//! A removed voter serves no clients, and votes until a quorum of the remaining voters has stored its removal.

use crate::behaviour::insist;
use crate::membership::members;
use crate::support::cluster::{Cluster, STABLE_LEADER};
use crate::support::relay::Flow;
use crate::support::{PATIENCE, READY, binary, reaches};
use etcd_client::Error;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use tokio::task::JoinHandle;

const FLAGS: [&str; 3] = [
    STABLE_LEADER[0],
    STABLE_LEADER[1],
    "--strict-reconfig-check=false",
];
const DELAYED: &str = "this removed member keeps voting";

async fn id_of(cluster: &Cluster, member: usize) -> u64 {
    let status = cluster.patient_client(member).await.status().await;
    status.unwrap().header().unwrap().member_id()
}

/// Asks the leader for a removal, and returns once `holder` has the entry in its log. No acknowledgement arrives.
async fn propose_removal(
    cluster: &Cluster,
    (leader, holder): (usize, usize),
    removed: usize,
) -> JoinHandle<Result<(), Error>> {
    let id = id_of(cluster, removed).await;
    let mut client = cluster.patient_client(leader).await;
    let others = Vec::from_iter((0..cluster.size()).filter(|it| *it != leader));
    cluster.relay.set(&others, &[leader], Flow::Held);
    let response = tokio::spawn(async move { client.member_remove(id).await.map(drop) });
    let mut change = b"\x10\x01\x18".to_vec();
    prost::encoding::encode_varint(id, &mut change);
    let segment = (cluster.data_dir_of(holder)).join("member/wal/0000000000000001.raftlog");
    let is_logged = || {
        let log = std::fs::read(&segment).unwrap();
        log.windows(change.len()).any(|it| it == change)
    };
    assert!(reaches(true, PATIENCE, is_logged).await);
    response
}

/// Member 0 leads, and runs this build. Member 1 runs `other`, and misses the commit.
async fn one_of_two_is_removed(other: &Path) {
    let mut cluster = Cluster::start_binary(other, false, 2, &FLAGS);
    if other != Path::new(binary()) {
        cluster.stop(0);
        cluster.binary = binary().into();
        cluster.restart(0);
        cluster.binary = other.to_owned();
    }
    let (leader, id) = (cluster.leader().await, id_of(&cluster, 0).await);
    let mut client = cluster.patient_client(leader).await;
    client.move_leader(id).await.unwrap();
    insist(&cluster, &[0], "k", "two").await;
    let mut client = cluster.patient_client(0).await;
    let mut watch = client.watch("k", None).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());

    let response = propose_removal(&cluster, (0, 1), 0).await;
    cluster.relay.set(&[0], &[1], Flow::Cut);
    cluster.relay.set(&[1], &[0], Flow::Open);
    response.await.unwrap().unwrap();
    cluster.kill(1);
    cluster.server(0).wait_for_log(DELAYED);
    assert!(watch.message().await.is_err());
    assert!(client.status().await.is_err());

    cluster.relay.heal();
    cluster.restart(1);
    assert!(cluster.server(0).wait().success());
    insist(&cluster, &[1], "k", "one").await;
    assert_eq!(members(&mut cluster.patient_client(1).await).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn pr_07_one_of_two_voters_stays_until_the_other_has_stored_its_removal() {
    one_of_two_is_removed(binary().as_ref()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release: run `.ci/run upgrade`"]
async fn a_removed_voter_stays_for_a_member_of_the_last_release() {
    let old = PathBuf::from(std::env::var_os("RUSD_TEST_LAST_RELEASE").unwrap());
    one_of_two_is_removed(&old).await;
}

/// Returns the leader, a killed follower that has its removal as an uncommitted entry, and the other follower.
async fn three_with_a_pending_removal() -> (Cluster, [usize; 3], JoinHandle<Result<(), Error>>) {
    let mut cluster = Cluster::with_flags(3, &FLAGS);
    let leader = cluster.leader().await;
    let (removed, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.relay.set(&[leader], &[other], Flow::Held);
    let response = propose_removal(&cluster, (leader, removed), removed).await;
    cluster.kill(removed);
    (cluster, [leader, removed, other], response)
}

#[tokio::test(flavor = "multi_thread")]
async fn pr_07_one_peers_report_does_not_end_the_vote_but_a_signal_does() {
    let (mut cluster, [_, removed, other], response) = three_with_a_pending_removal().await;
    cluster.relay.heal();
    response.await.unwrap().unwrap();
    let silent = format!("{:x}", id_of(&cluster, other).await);
    cluster.kill(other);

    cluster.launch(removed);
    assert!(
        cluster
            .server(removed)
            .wait_for_log(DELAYED)
            .contains(&silent)
    );
    assert_eq!(cluster.stop(removed).signal(), Some(15));

    // The timeout would have recorded the removal, and this start would then be refused.
    cluster.launch(removed);
    cluster.server(removed).wait_for_log(DELAYED);
    cluster.launch(other);
    assert!(cluster.server(removed).wait().success());
    assert!(
        !cluster
            .server(removed)
            .rest_of_log()
            .join("\n")
            .contains(READY)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn o_16_a_forced_member_stops_an_old_one_that_has_its_own_removal_in_the_log() {
    let (mut cluster, [leader, removed, other], _) = three_with_a_pending_removal().await;
    [other, leader].into_iter().for_each(|it| cluster.kill(it));
    cluster.relay.heal();
    cluster.launch_with(other, &["--force-new-cluster"]);
    cluster.server(other).wait_for_log(READY);

    cluster.launch(removed);
    assert!(cluster.server(removed).wait().success());
    let log = cluster.server(removed).rest_of_log().join("\n");
    assert!(
        log.contains("permanently removed") && !log.contains(DELAYED),
        "{log}"
    );
}
