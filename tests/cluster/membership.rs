//! Members that join, get a vote, fall behind, and leave.

use crate::behaviour::{hash, insist, read};
use crate::support::cluster::{Cluster, connect_patiently};
use crate::support::{PATIENCE, READY, Server, free_port};
use etcd_client::{Client, Error, GetOptions, Member, MemberAddOptions};
use std::time::{Duration, Instant};

/// Between two looks at something that takes its time.
const LOOK: Duration = Duration::from_millis(100);

/// Repeats a change that is refused while members are not connected for long enough, or not in sync.
pub async fn once_possible<T>(mut change: impl AsyncFnMut() -> Result<T, Error>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match change().await {
            Ok(done) => return done,
            Err(error) => {
                let text = error.to_string();
                let may_pass = text.contains("unhealthy cluster") || text.contains("in sync");
                assert!(may_pass && Instant::now() < deadline, "{text}");
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// A member that was promoted may learn of it last.
pub async fn has_a_vote(own: &mut Client) {
    let deadline = Instant::now() + PATIENCE;
    while own.status().await.unwrap().is_learner() {
        assert!(Instant::now() < deadline, "it stays a learner");
        tokio::time::sleep(LOOK).await;
    }
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

pub async fn members(client: &mut Client) -> Vec<Member> {
    client.member_list().await.unwrap().members().to_vec()
}

/// Adds a learner and starts it.
pub async fn learner(cluster: &Cluster, client: &mut Client, name: &str) -> (u64, Server) {
    let port = free_port();
    let added = once_possible(async || {
        let options = MemberAddOptions::new().with_is_learner();
        client.member_add([url(port)], Some(options)).await
    });
    let id = added.await.member().unwrap().id();
    let mut server = cluster.join(name, port);
    server.wait_for_log(READY);
    (id, server)
}

async fn refusal<T>(answer: impl Future<Output = Result<T, Error>>) -> String {
    match answer.await {
        Err(Error::GRpcStatus(status)) => status.message().to_owned(),
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("it is not refused"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c_01_c_06_g_07_k_18_o_01_o_02_v_14_a_learner_joins_and_is_promoted() {
    let cluster = Cluster::start(3);
    let mut client = cluster.patient_client(0).await;
    client.put("k", "old", None).await.unwrap();
    let bad = refusal(client.member_add(["http://h:1/path"], None)).await;
    assert_eq!(bad, "etcdserver: given member URLs are invalid");

    let (id, joined) = learner(&cluster, &mut client, "m4").await;
    let options = MemberAddOptions::new().with_is_learner();
    let second = refusal(client.member_add([url(1)], Some(options))).await;
    assert_eq!(second, "etcdserver: too many learner members in cluster");
    let taken = cluster.relay.urls[0].clone();
    let taken = refusal(client.member_add([taken], None)).await;
    assert_eq!(taken, "etcdserver: Peer URLs already exists");

    let mut own = connect_patiently(&joined.client_url).await;
    let unsupported = "etcdserver: rpc not supported for learner";
    assert_eq!(refusal(own.put("k", "new", None)).await, unsupported);
    assert_eq!(refusal(own.get("k", None)).await, unsupported);
    assert_eq!(refusal(own.member_list()).await, unsupported);
    let local = GetOptions::new().with_serializable();
    assert_eq!(
        own.get("k", Some(local)).await.unwrap().kvs()[0].value(),
        b"old"
    );
    assert!(own.status().await.unwrap().is_learner());

    // Whoever is asked has the leader do it.
    let mut follower = cluster
        .patient_client((cluster.leader().await + 1) % 3)
        .await;
    once_possible(async || follower.member_promote(id).await).await;
    assert_eq!(
        refusal(follower.member_promote(id)).await,
        "etcdserver: can only promote a learner member"
    );
    has_a_vote(&mut own).await;
    own.put("k", "new", None).await.unwrap();
    assert_eq!(read(&mut client, "k").await.as_deref(), Some("new"));
}

#[tokio::test(flavor = "multi_thread")]
async fn c_02_c_03_e_04_pr_07_a_removed_member_exits_and_never_returns() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    let mut client = cluster.patient_client(other).await;
    let id = cluster
        .patient_client(leader)
        .await
        .status()
        .await
        .unwrap()
        .leader();
    once_possible(async || client.member_remove(id).await).await;
    assert!(cluster.server(leader).wait().success());
    insist(&cluster, &[other], "k", "on").await;
    assert_eq!(
        refusal(client.member_remove(id)).await,
        "etcdserver: member not found"
    );
    // The others tell it that it has no place any more.
    cluster.launch(leader);
    assert!(cluster.server(leader).wait().success());
    // With one of two away, a third one would cost the quorum. That it is away may not be known at once.
    cluster.kill(3 - leader - other);
    let deadline = Instant::now() + PATIENCE;
    let mut alone = cluster.client(other).await;
    while let Err(error) = alone.member_add([url(1)], None).await {
        if error.to_string().contains("unhealthy cluster") {
            return;
        }
        assert!(Instant::now() < deadline, "{error}");
    }
    panic!("it is added");
}

#[tokio::test(flavor = "multi_thread")]
async fn c_04_an_update_changes_the_peer_urls_alone() {
    let cluster = Cluster::start(1);
    let mut client = cluster.patient_client(0).await;
    let (id, joined) = learner(&cluster, &mut client, "m2").await;
    client.member_update(id, [url(7)]).await.unwrap();
    let updated = members(&mut client).await;
    let updated = updated.iter().find(|member| member.id() == id).unwrap();
    assert_eq!(updated.peer_urls(), [url(7)]);
    assert_eq!((updated.name(), updated.is_learner()), ("m2", true));
    drop(joined);
}

#[tokio::test(flavor = "multi_thread")]
async fn o_09_a_member_that_is_far_behind_gets_a_snapshot() {
    gets_a_snapshot("--storage-engine=redb").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_09_a_snapshot_is_installed_in_sled() {
    gets_a_snapshot("--storage-engine=sled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_09_a_snapshot_is_installed_in_store() {
    gets_a_snapshot("--storage-engine=store").await;
}

async fn gets_a_snapshot(engine_flag: &str) {
    let flags = [
        "--snapshot-catchup-entries=1",
        "--engine-persist-interval=100ms",
    ];
    let mut cluster = Cluster::with_flags(3, &flags);
    let mut client = cluster.patient_client(0).await;
    let deadline = Instant::now() + PATIENCE;
    let (leader, mut written) = (cluster.leader().await, 0);
    // Until the log begins after its first entry, a new member gets everything from there.
    while cluster
        .server(leader)
        .metric("rusd_raft_log_begins_after_index")
        == 0.0
    {
        assert!(Instant::now() < deadline, "the log is never cut");
        client.put(format!("k{written}"), "v", None).await.unwrap();
        written += 1;
        tokio::time::sleep(LOOK).await;
    }
    cluster.flag(engine_flag);
    let (id, joined) = learner(&cluster, &mut client, "m4").await;
    let log = joined.log.join("\n");
    assert!(log.contains("applied snapshot"), "it came by the log");
    once_possible(async || client.member_promote(id).await).await;
    let mut own = connect_patiently(&joined.client_url).await;
    has_a_vote(&mut own).await;
    let all = GetOptions::new().with_prefix().with_count_only();
    assert_eq!(own.get("k", Some(all)).await.unwrap().count(), written);
    assert_eq!(
        hash(&mut own, written + 1).await,
        hash(&mut client, written + 1).await
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn v_14_members_that_allow_different_numbers_of_learners_do_not_part() {
    let flags = ["--max-learners=2", "--strict-reconfig-check=false"];
    let mut cluster = Cluster::with_flags(1, &flags);
    let mut client = cluster.patient_client(0).await;
    cluster.flag("--max-learners=1");
    let port = free_port();
    client.member_add([url(port)], None).await.unwrap();
    let mut other = cluster.join("m2", port);
    other.wait_for_log("--max-learners is 1 here and 2 at this peer");
    other.logged(READY);
    // Who is asked goes by his own, and the other one follows.
    for port in [1, 2] {
        let options = MemberAddOptions::new().with_is_learner();
        client.member_add([url(port)], Some(options)).await.unwrap();
    }
    let mut own = connect_patiently(&other.client_url).await;
    // After a linearizable read, it has applied both additions.
    read(&mut own, "k").await;
    let options = MemberAddOptions::new().with_is_learner();
    let refused = refusal(own.member_add([url(3)], Some(options))).await;
    assert_eq!(refused, "etcdserver: too many learner members in cluster");
    assert_eq!(members(&mut own).await, members(&mut client).await);
    // At the next start it can be known.
    cluster.stop(0);
    cluster.launch(0);
    let reason = "there are 2, and --max-learners allows 1";
    cluster.server(0).wait_for_log(reason);
}
