//! A member whose data is not that of the others.

use crate::behaviour::{insist, read};
use crate::support::PATIENCE;
use crate::support::cluster::Cluster;
use etcd_client::{AlarmAction, AlarmType};
use rusd_storage::engine::{Direction, EngineDir, EngineOptions, Tree, WriteBatch};
use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

/// Changes the last byte of the last record of a tree, as no fault of a disk would: every checksum is right afterwards.
fn change_a_record(data_dir: &Path, tree: Tree) {
    let store = data_dir.join("member/snap/db");
    let kind = EngineDir::kind_of(&store).unwrap().unwrap();
    let engines = EngineDir::open(&store, &EngineOptions::new(kind)).unwrap();
    let engine = engines.engine();
    let (start, end) = tree.range();
    let mut last = None;
    let visit = &mut |key: &[u8], record: &[u8]| {
        last = Some((key.to_vec(), record.to_vec()));
        ControlFlow::Break(())
    };
    engine
        .scan(&start, &end, Direction::Backward, visit)
        .unwrap();
    let (key, mut record) = last.expect("there is a record");
    *record.last_mut().expect("it is not empty") += 1;
    let mut batch = WriteBatch::new();
    batch.put(key, record);
    engine.write(&batch).unwrap();
    engine.persist().unwrap();
    engine.close().unwrap();
}

/// A cluster with some keys and a lease, and the number of a follower of which a record was changed.
async fn with_a_spoilt_follower(flag: &str, tree: Tree) -> (Cluster, usize) {
    let mut cluster = Cluster::with_flags(3, &[flag]);
    for key in ["a", "b", "c"] {
        insist(&cluster, &[0], key, "v").await;
    }
    let leader = cluster.leader().await;
    let mut client = cluster.patient_client(leader).await;
    client.lease_grant(100, None).await.unwrap();
    let spoilt = (leader + 1) % 3;
    // After a linearizable read, it has the records that are to be changed.
    read(&mut cluster.patient_client(spoilt).await, "c").await;
    cluster.stop(spoilt);
    change_a_record(&cluster.data_dir_of(spoilt), tree);
    cluster.restart(spoilt);
    (cluster, spoilt)
}

/// Waits until a member is blamed, and looks whether it is the right one.
async fn assert_blamed(cluster: &Cluster, spoilt: usize) {
    let status = cluster.patient_client(spoilt).await.status().await.unwrap();
    let mut client = cluster.patient_client((spoilt + 1) % 3).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let alarms = client.alarm(AlarmAction::Get, AlarmType::None, None).await;
        if let [alarm] = alarms.unwrap().alarms() {
            assert_eq!(alarm.alarm(), AlarmType::Corrupt);
            assert_eq!(alarm.member_id(), status.header().unwrap().member_id());
            return;
        }
        assert!(Instant::now() < deadline, "nobody noticed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn o_07_a_member_with_other_keys_is_found_out() {
    let (mut cluster, spoilt) =
        with_a_spoilt_follower("--corrupt-check-time=1s", Tree::KvRev).await;
    assert_blamed(&cluster, spoilt).await;
    // It would not even serve if it looked first.
    cluster.stop(spoilt);
    cluster.flag("--feature-gates=InitialCorruptCheck=true");
    cluster.launch(spoilt);
    cluster.server(spoilt).wait_for_log("differ from those of");
}

#[tokio::test(flavor = "multi_thread")]
async fn o_07_a_member_with_other_keys_is_found_out_by_a_compaction() {
    let (cluster, spoilt) =
        with_a_spoilt_follower("--compact-hash-check-time=1s", Tree::KvRev).await;
    let mut client = cluster.patient_client(spoilt).await;
    // A put that timed out may have been applied twice.
    let newest = client.get("c", None).await.unwrap();
    let revision = newest.header().unwrap().revision();
    client.compact(revision, None).await.unwrap();
    assert_blamed(&cluster, spoilt).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_07_a_member_with_another_lease_is_found_out() {
    let (mut cluster, spoilt) =
        with_a_spoilt_follower("--compact-hash-check-time=1s", Tree::Lease).await;
    assert_blamed(&cluster, spoilt).await;
    let leader = cluster.leader().await;
    let line = cluster
        .server(leader)
        .wait_for_log("members have different data");
    assert!(line.contains("leases"), "{line}");
}
