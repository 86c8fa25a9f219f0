//! Clients do not notice a stalled disk or a lost leader. No client here repeats a request.

use crate::behaviour::{hash, others, read};
use crate::support::PATIENCE;
use crate::support::cluster::Cluster;
use crate::watcher::Watcher;
use etcd_client::{Client, Error};
use std::time::Instant;
use tokio::task::JoinSet;

/// Returns the revision of the last write.
async fn write_and_read(client: &mut Client, count: usize) -> i64 {
    let mut revision = 0;
    for n in 0..count {
        let put = client.put("k", n.to_string(), None).await.unwrap();
        revision = put.header().unwrap().revision();
        assert_eq!(read(client, "k").await, Some(n.to_string()));
    }
    revision
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_serves_while_its_disk_stalls_and_restarts_without_the_unsynced_entries() {
    let mut cluster = Cluster::on_fragile_disks(3);
    let leader = cluster.leader().await;
    let sick = others(&cluster, leader)[0];
    let mut client = cluster.patient_client(sick).await;
    write_and_read(&mut client, 1).await;
    let watcher = Watcher::start(&cluster.urls()[sick]);
    cluster.hang_disk(sick);
    // More writes than the leader's window has messages.
    let revision = write_and_read(&mut client, 100).await;
    assert_eq!(watcher.through(revision).await.len(), 101);

    // The stalled write never reaches the file, as after a power loss.
    cluster.kill(sick);
    cluster.mend_disk(sick);
    cluster.restart(sick);
    let expected = hash(&mut cluster.patient_client(leader).await, revision).await;
    assert_eq!(
        hash(&mut cluster.patient_client(sick).await, revision).await,
        expected
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_at_its_bounds_ends_watches_and_relays_requests_until_it_has_caught_up() {
    let mut cluster = Cluster::start_on(true, 3, &["--memory-limit=256MiB"]);
    let leader = cluster.leader().await;
    let sick = others(&cluster, leader)[0];
    let mut client = cluster.patient_client(sick).await;
    let mut watch = client.watch("idle", None).await.unwrap();
    cluster.hang_disk(sick);
    let mut writer = cluster.patient_client(leader).await;
    for _ in 0..40 {
        writer
            .put("large", vec![b'v'; 512 << 10], None)
            .await
            .unwrap();
    }
    let ended = async {
        while watch.message().await?.is_some() {}
        Ok(())
    };
    let ended: Error = tokio::time::timeout(PATIENCE, ended)
        .await
        .unwrap()
        .unwrap_err();
    assert!(ended.to_string().contains("unhealthy cluster"), "{ended}");

    let revision = write_and_read(&mut client, 20).await;
    assert!(cluster.server(sick).http("/readyz").contains("slow_disk"));

    cluster.mend_disk(sick);
    assert_eq!(
        hash(&mut client, revision).await,
        hash(&mut writer, revision).await
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_went_to_a_frozen_leader_succeed_exactly_once() {
    const WRITES: i64 = 20;
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let mut clients = Vec::new();
    for member in others(&cluster, leader) {
        let mut client = cluster.patient_client(member).await;
        write_and_read(&mut client, 20).await;
        clients.push(client);
    }
    let lease = clients[0].lease_grant(600, None).await.unwrap().id();
    cluster.pause(leader);
    let (mut requests, began) = (JoinSet::new(), Instant::now());
    for client in clients.iter().cycle().take(WRITES as usize) {
        let [mut a, mut b, mut c] = [(); 3].map(|()| client.clone());
        requests.spawn(async move { a.put("counter", "", None).await.map(drop) });
        requests.spawn(async move { b.get("counter", None).await.map(drop) });
        requests.spawn(async move { c.lease_time_to_live(lease, None).await.map(drop) });
    }
    requests
        .join_all()
        .await
        .into_iter()
        .for_each(Result::unwrap);
    println!("all were answered after {:?}", began.elapsed());

    // It now finds the first copies in its sockets.
    cluster.resume(leader);
    let mut client = cluster.patient_client(leader).await;
    write_and_read(&mut client, 20).await;
    let counter = client.get("counter", None).await.unwrap();
    assert_eq!(counter.kvs()[0].version(), WRITES);
}
