//! No revision is used twice after a force, a restore, or a single member's start on a copy.

use crate::behaviour::hash;
use crate::lost_data::{copy, put_back};
use crate::start_gate::{restore, save};
use crate::support::cluster::{Cluster, lasting_port};
use crate::support::{Options, READY, Server};
use etcd_client::{Client, GetOptions, MemberAddOptions, Txn, TxnOp, WatchOptions};

async fn put(client: &mut Client, value: &str) -> i64 {
    let response = client.put("k", value, None).await.unwrap();
    response.header().unwrap().revision()
}

async fn revision(client: &mut Client) -> i64 {
    let response = client.get("k", None).await.unwrap();
    response.header().unwrap().revision()
}

/// The revisions of the events of all keys from `from` through `last`, or the compacted revision that ends the watch.
async fn watch(client: &mut Client, from: i64, last: i64) -> Result<Vec<i64>, i64> {
    let all = WatchOptions::new().with_all_keys().with_prev_key();
    let all = all.with_start_revision(from);
    let (mut stream, mut found) = (client.watch("", Some(all)).await.unwrap(), Vec::new());
    while found.last() != Some(&last) {
        let response = stream.message().await.unwrap().unwrap();
        if response.canceled() {
            return Err(response.compact_revision());
        }
        let events = response.events().iter();
        found.extend(events.map(|it| it.kv().unwrap().mod_revision()));
    }
    Ok(found)
}

/// The member has the history through `kept`, has lost the revisions after it through `seen`, and has had no write
/// since it was recovered.
async fn assert_gap(client: &mut Client, kept: i64, seen: i64) {
    let raised = revision(client).await;
    assert!(raised > seen + 1, "{raised} after {seen}");
    let next = put(client, "next").await;
    for from in [kept + 1, seen + 1, raised - 1] {
        assert_eq!(watch(client, from, next).await, Err(raised));
        let at = Some(GetOptions::new().with_revision(from));
        let read = TxnOp::get("k", at.clone());
        let write = Txn::new().and_then([read.clone(), TxnOp::put("other", "", None)]);
        for refusal in [
            client.get("k", at).await.unwrap_err(),
            client.txn(Txn::new().and_then([read])).await.unwrap_err(),
            client.txn(write).await.unwrap_err(),
        ] {
            assert!(refusal.to_string().contains("compacted"), "{refusal}");
        }
    }
    assert_eq!(watch(client, kept, next).await, Ok(vec![kept, next]));
    assert_eq!(watch(client, raised, next).await, Ok(vec![next]));
    for at in [kept, raised] {
        let found = client.get("k", Some(GetOptions::new().with_revision(at)));
        assert_eq!(found.await.unwrap().kvs()[0].mod_revision(), kept);
    }
    assert_eq!(hash(client, kept + 1).await, hash(client, kept).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_on_a_copy_skips_the_revisions_of_its_original() {
    for engine in ["store", "redb", "sled"] {
        let directory = tempfile::tempdir().unwrap();
        let (data, engine) = (
            directory.path().join("data"),
            format!("--storage-engine={engine}"),
        );
        let start = |flag| Server::start(&data, &Options::args(&[&engine, flag]));
        let mut server = start("--assume-no-copy=false");
        let kept = put(&mut server.client().await, "kept").await;
        server.stop();
        put_back(&copy(&data), &data);
        let older = copy(&data);

        let mut server = start("--assume-no-copy");
        let seen = put(&mut server.client().await, "lost").await;
        assert_eq!(seen, kept + 1);
        server.kill();
        put_back(&older, &data);

        // The first start rewrites the witness, and may be killed before the raise.
        let mut server = Server::spawn(&data, &Options::args(&[&engine]));
        server.wait_for_log("the data directory is a copy");
        server.kill();
        let mut server = start("--assume-no-copy=false");
        let mut client = server.client().await;
        assert_gap(&mut client, kept, seen).await;
        let last = revision(&mut client).await;
        server.kill();
        let server = start("--assume-no-copy=false");
        assert_eq!(revision(&mut server.client().await).await, last);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_voter_on_a_copy_skips_revisions_that_its_learner_never_got() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let start = || Server::start(&data, &Options::args(&[]));
    let mut server = start();
    let mut client = server.client().await;
    let url = format!("http://127.0.0.1:{}", lasting_port());
    let learner = MemberAddOptions::new().with_is_learner();
    client.member_add([url], Some(learner)).await.unwrap();
    let kept = put(&mut client, "kept").await;
    server.stop();
    let older = copy(&data);

    let mut server = start();
    let seen = put(&mut server.client().await, "lost").await;
    server.kill();
    put_back(&older, &data);
    let server = start();
    assert_gap(&mut server.client().await, kept, seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_force_and_two_restores_of_its_snapshot_each_use_new_revisions() {
    let mut cluster = Cluster::start(3);
    let kept = put(&mut cluster.patient_client(0).await, "kept").await;
    cluster.stop(0);
    let seen = put(&mut cluster.patient_client(1).await, "lost").await;
    (1..3).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.server(0).wait_for_log(READY);
    assert_gap(&mut cluster.patient_client(0).await, kept, seen).await;

    let file = save(&cluster, "saved").await;
    let mut seen = put(&mut cluster.patient_client(0).await, "lost").await;
    cluster.kill(0);
    for _ in 0..2 {
        for member in 0..3 {
            std::fs::remove_dir_all(cluster.data_dir_of(member)).unwrap();
            restore(&cluster, member, &file, "restored");
        }
        // The absent member does not delay the raise, and does not repeat it.
        (0..2).for_each(|member| cluster.launch(member));
        cluster.server(0).wait_for_log(READY);
        let mut client = cluster.patient_client(0).await;
        let raised = revision(&mut client).await;
        assert!(raised > seen + 1, "{raised} after {seen}");
        assert_eq!(watch(&mut client, seen + 1, raised).await, Err(raised));
        cluster.restart(2);
        let mut late = cluster.patient_client(2).await;
        assert_eq!(revision(&mut late).await, raised);
        assert_eq!(
            hash(&mut late, raised).await,
            hash(&mut client, raised).await
        );
        seen = put(&mut client, "lost").await;
        (0..3).for_each(|member| cluster.kill(member));
    }
}
