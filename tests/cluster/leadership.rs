//! When the leader stays, and what a handover keeps.

use crate::behaviour::{insist, others};
use crate::support::PATIENCE;
use crate::support::cluster::Cluster;
use std::time::{Duration, Instant};

/// A busy machine causes no election, and no transfer times out.
const PATIENT: &str = "--election-timeout=4000";

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_port_is_refused_stays_while_its_own_connections_are_open() {
    let mut cluster = Cluster::with_flags(3, &[PATIENT, "--heartbeat-interval=400"]);
    let leader = cluster.leader().await;
    let mut client = cluster.patient_client(leader).await;
    let term = client.status().await.unwrap().raft_term();
    cluster.relay.close_port(leader);
    for follower in others(&cluster, leader) {
        cluster.server(follower).wait_for_log("Connection refused");
        insist(&cluster, &[follower], "k", "v").await;
    }
    assert_eq!(client.status().await.unwrap().raft_term(), term);
}

#[tokio::test(flavor = "multi_thread")]
async fn l_10_a_leader_that_stops_passes_on_the_times_of_leases_unless_the_gate_is_off() {
    for is_on in [true, false] {
        let gate = format!("--feature-gates=LeaseHandover={is_on}");
        let mut cluster = Cluster::with_flags(3, &[PATIENT, &gate]);
        let leader = cluster.leader().await;
        let mut client = cluster.patient_client(others(&cluster, leader)[0]).await;
        let lease = client.lease_grant(600, None).await.unwrap().id();
        let mut left_s = async || client.lease_time_to_live(lease, None).await.unwrap().ttl();
        let began = Instant::now();
        while left_s().await > 597 {
            assert!(began.elapsed() < PATIENCE, "the lease does not age");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let stopped = Instant::now();
        cluster.server(leader).terminate();
        let log = cluster.server(leader).rest_of_log().join("\n");
        assert!(log.contains("successor_commit_ms"), "{log}");
        assert_eq!(
            log.contains("passed on the remaining times"),
            is_on,
            "{log}"
        );
        let left_s = left_s().await;
        let (counted_from, most_s) = if is_on { (began, 598) } else { (stopped, 600) };
        let least_s = 598 - counted_from.elapsed().as_secs() as i64;
        assert!((least_s..=most_s).contains(&left_s), "{left_s} s");
    }
}

/// Without connections to drain, the shutdown follows the handover within microseconds.
#[tokio::test(flavor = "multi_thread")]
async fn l_10_each_leader_of_a_rolling_restart_passes_on_the_times_of_leases() {
    let mut cluster = Cluster::with_flags(3, &[PATIENT]);
    let mut client = cluster.patient_client(cluster.leader().await).await;
    client.lease_grant(600, None).await.unwrap();
    drop(client);
    for _ in 0..10 {
        for member in 0..3 {
            insist(&cluster, &[member], "k", "v").await;
        }
        let leader = cluster.leader().await;
        cluster.server(leader).terminate();
        let log = cluster.server(leader).rest_of_log().join("\n");
        let (_, shutdown) = log.split_once("received signal").unwrap();
        assert!(
            shutdown.contains("passed on the remaining times"),
            "{shutdown}"
        );
        cluster.kill(leader);
        cluster.restart(leader);
    }
}
