//! `--read-mode=lease`.

use crate::behaviour::insist;
use crate::support::PATIENCE;
use crate::support::cluster::Cluster;
use crate::support::relay::Flow;
use std::path::PathBuf;
use std::time::Instant;

const LEASE: &str = "--read-mode=lease";
const LEASE_READS: &str = "rusd_server_lease_reads_total";

/// Reads at the leader until a read is served by lease. Returns that leader.
async fn lease_holder(cluster: &mut Cluster) -> usize {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let leader = cluster.leader().await;
        let before = cluster.server(leader).metric(LEASE_READS);
        let is_read = cluster.client(leader).await.get("key", None).await.is_ok();
        if is_read && cluster.server(leader).metric(LEASE_READS) > before {
            return leader;
        }
        assert!(Instant::now() < deadline, "no read is served by lease");
    }
}

fn has_marker(cluster: &Cluster, member: usize) -> bool {
    cluster
        .data_dir_of(member)
        .join("member/READ_LEASE")
        .exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_and_deposed_leader_serves_no_stale_read() {
    let mut cluster = Cluster::with_flags(3, &[LEASE]);
    insist(&cluster, &[0, 1, 2], "key", "old").await;
    let leader = lease_holder(&mut cluster).await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let mut client = cluster.client(leader).await;
    client.status().await.unwrap();

    // The partition stays, so that only the clock tells the old leader that its lease is over.
    cluster.pause(leader);
    cluster.relay.isolate(leader, Flow::Held);
    insist(&cluster, &others, "key", "new").await;
    let resume = async {
        // By then the read is on its way, and is among the first things that the process sees.
        tokio::task::yield_now().await;
        cluster.resume(leader);
    };
    let (answer, ()) = tokio::join!(client.get("key", None), resume);
    assert!(answer.is_err(), "a partitioned member answers: {answer:?}");

    cluster.relay.heal();
    let leader = lease_holder(&mut cluster).await;
    insist(&cluster, &[(leader + 1) % 3], "key", "newer").await;
    let answer = cluster.patient_client(leader).await.get("key", None).await;
    match answer {
        Ok(found) => assert_eq!(found.kvs()[0].value(), b"newer"),
        Err(error) => assert!(error.to_string().contains("leader changed"), "{error}"),
    }
}

/// The others run without the flag. With `RUSD_TEST_LAST_RELEASE` they are the last release.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_needs_a_quorum_of_members_with_the_flag() {
    let new = PathBuf::from(crate::support::binary());
    let old = std::env::var_os("RUSD_TEST_LAST_RELEASE").map_or(new.clone(), PathBuf::from);
    let mut cluster = Cluster::start_binary(&old, false, 3, &[]);
    cluster.binary = new;
    cluster.stop(0);
    cluster.launch_with(0, &[LEASE]);
    insist(&cluster, &[0], "key", "value").await;
    lead(&cluster, 0).await;
    let mut client = cluster.patient_client(0).await;
    for _ in 0..20 {
        // Each of these rounds carries heartbeats, which would start a lease.
        let _may_meet_an_election = client.get("key", None).await;
    }
    insist(&cluster, &[0], "key", "value").await;
    assert_eq!(cluster.server(0).metric(LEASE_READS), 0.0);

    cluster.stop(1);
    cluster.launch_with(1, &[LEASE]);
    insist(&cluster, &[1], "key", "value").await;
    lead(&cluster, 0).await;
    assert!(lease_holder(&mut cluster).await < 2);

    // The marker outlives a crash and a start without the flag. A clean stop removes it.
    cluster.kill(1);
    cluster.restart(1);
    assert!(has_marker(&cluster, 1) && !has_marker(&cluster, 2));
    cluster.stop(1);
    assert!(!has_marker(&cluster, 1));
}

/// Transfers the leadership to a member.
async fn lead(cluster: &Cluster, member: usize) {
    let status = cluster.patient_client(member).await.status().await.unwrap();
    let (id, deadline) = (
        status.header().unwrap().member_id(),
        Instant::now() + PATIENCE,
    );
    loop {
        let leader = cluster.leader().await;
        if leader == member {
            return;
        }
        let moved = cluster.patient_client(leader).await.move_leader(id).await;
        assert!(Instant::now() < deadline, "{moved:?}");
    }
}
