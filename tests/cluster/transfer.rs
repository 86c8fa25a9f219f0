//! Members that get the state of another one, as no log has any more what they lack, or their own is lost.

use crate::behaviour::{hash, insist, others, read};
use crate::support::cluster::{Cluster, STABLE_LEADER};
use crate::support::relay::Flow;
use crate::support::{PATIENCE, READY, data_file, live};
use etcd_client::{Client, PutOptions, WatchOptions};
use rand::Rng;
use std::fs;
use std::time::{Duration, Instant};

const LOOK: Duration = Duration::from_millis(5);
const INSTALLED: &str = "applied snapshot";

/// Nobody but the leader keeps the beginning of the log, and it goes soon.
pub const SHORT_LOG: [&str; 2] = [
    "--snapshot-catchup-entries=1",
    "--engine-persist-interval=100ms",
];

/// Puts something into the log, though no revision, until that of a member has lost all that it has now.
pub async fn cut_log(cluster: &mut Cluster, member: usize) {
    let mut client = cluster.patient_client(member).await;
    let deadline = Instant::now() + PATIENCE;
    while client.lease_grant(1, None).await.is_err() {
        assert!(Instant::now() < deadline, "nothing is written any more");
    }
    let last = client.status().await.unwrap().raft_index();
    while cluster
        .server(member)
        .metric("rusd_raft_log_begins_after_index")
        <= last as f64
    {
        assert!(Instant::now() < deadline, "the log is never cut");
        let _may_fail = client.lease_grant(1, None).await;
        tokio::time::sleep(10 * LOOK).await;
    }
}

/// Lets one lead whose log does not have what a member that is away lacks. Returns it.
pub async fn leave_behind(cluster: &mut Cluster, away: usize) -> usize {
    let stay = others(cluster, away);
    let leader = cluster.leader_among(&stay).await;
    let next = stay[usize::from(stay[0] == leader)];
    cut_log(cluster, next).await;
    let status = cluster.patient_client(next).await.status().await.unwrap();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let leader = cluster.leader_among(&stay).await;
        if leader == next {
            return next;
        }
        assert!(Instant::now() < deadline, "leadership does not move");
        let mut leader = cluster.client(leader).await;
        let _may_fail = leader
            .move_leader(status.header().unwrap().member_id())
            .await;
    }
}

/// Ends a member, and spoils its storage engine.
pub fn lose_storage(cluster: &mut Cluster, member: usize) {
    cluster.kill(member);
    let file = data_file(&live(&cluster.data_dir_of(member)));
    fs::write(file, "garbage".repeat(1000)).unwrap();
}

/// Three members, one of which follows, and a client of another.
async fn start() -> (Cluster, usize, Client) {
    let cluster = Cluster::with_flags(3, &SHORT_LOG);
    let leader = cluster.leader().await;
    let client = cluster.patient_client(leader).await;
    (cluster, (leader + 1) % 3, client)
}

/// A member writes, and has all that another has.
async fn has_the_same(cluster: &Cluster, member: usize) {
    insist(cluster, &[member], "last", "v").await;
    let mut own = cluster.patient_client(member).await;
    let mut other = cluster.patient_client((member + 1) % 3).await;
    let revision = own
        .get("last", None)
        .await
        .unwrap()
        .header()
        .unwrap()
        .revision();
    assert_eq!(
        hash(&mut own, revision).await,
        hash(&mut other, revision).await
    );
}

fn said(cluster: &mut Cluster, member: usize, words: &str) -> usize {
    let log = cluster.server(member).log_so_far().iter();
    log.filter(|line| line.contains(words)).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_member_gets_a_snapshot_that_is_much_smaller_than_the_retained_log() {
    let mut cluster = Cluster::with_flags(3, &STABLE_LEADER);
    let leader = cluster.leader().await;
    let (member, mut client) = ((leader + 1) % 3, cluster.patient_client(leader).await);
    cluster.stop(member);
    // These fill the log, and add no data.
    for _ in 0..80 {
        client.delete(vec![b'x'; 1 << 20], None).await.unwrap();
    }
    cluster.restart(member);
    has_the_same(&cluster, member).await;
    cluster.server(member).logged(INSTALLED);
    let leader = cluster.server(leader);
    assert_eq!(leader.metric("rusd_raft_log_begins_after_index"), 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn o_09_w_20_v_17_clients_of_a_member_stay_while_its_state_is_replaced() {
    let (mut cluster, member, mut client) = start().await;
    let mut own = cluster.patient_client(member).await;
    let ended = own.lease_grant(600, None).await.unwrap().id();
    let mut watch = own
        .watch("k", Some(WatchOptions::new().with_prefix()))
        .await
        .unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());
    cluster.relay.isolate(member, Flow::Cut);
    client.lease_revoke(ended).await.unwrap();
    let begun = client.lease_grant(600, None).await.unwrap().id();
    for key in ["k1", "k2"] {
        client
            .put(key, "v", Some(PutOptions::new().with_lease(begun)))
            .await
            .unwrap();
    }
    leave_behind(&mut cluster, member).await;
    cluster.relay.heal();
    cluster.server(member).wait_for_log(INSTALLED);
    let leases = own.leases().await.unwrap();
    let has = |id| leases.leases().iter().any(|lease| lease.id() == id);
    assert_eq!((has(ended), has(begun)), (false, true));
    own.lease_revoke(begun).await.unwrap();
    let mut seen = Vec::new();
    while seen.len() < 4 {
        let response = watch.message().await.unwrap().unwrap();
        seen.extend(
            response
                .events()
                .iter()
                .map(|event| event.kv().unwrap().mod_revision()),
        );
    }
    assert_eq!(seen, [2, 3, 4, 4]);

    // What a watcher has missed may be compacted by then.
    cluster.relay.isolate(member, Flow::Cut);
    for key in ["k3", "k4"] {
        client.put(key, "v", None).await.unwrap();
    }
    client.compact(6, None).await.unwrap();
    leave_behind(&mut cluster, member).await;
    cluster.relay.heal();
    assert_eq!(
        watch.message().await.unwrap().unwrap().compact_revision(),
        6
    );
    has_the_same(&cluster, member).await;
    let deadline = Instant::now() + PATIENCE;
    let store = cluster.data_dir_of(member).join("member/snap/db");
    while fs::read_dir(&store)
        .unwrap()
        .flatten()
        .filter(|found| found.path().is_dir())
        .count()
        > 1
    {
        assert!(Instant::now() < deadline, "an old engine stays");
        tokio::time::sleep(LOOK).await;
    }
    assert!(!store.join("CHECKPOINT").exists());
}

/// A follower misses so many MiB, and its transfer is interrupted once. Returns the follower.
async fn transfer_with_a_cut(cluster: &mut Cluster, mebibytes: usize, form: &str) -> usize {
    let leader = cluster.leader().await;
    let (member, mut client) = ((leader + 1) % 3, cluster.patient_client(leader).await);
    cluster.relay.isolate(member, Flow::Cut);
    let mut value = vec![0; 1 << 20];
    rand::rng().fill_bytes(&mut value);
    for n in 0..mebibytes {
        client
            .put(format!("large{n}"), value.clone(), None)
            .await
            .unwrap();
    }
    leave_behind(cluster, member).await;
    cluster.relay.heal();
    let line = cluster.server(member).wait_for_log("receiving a snapshot");
    cluster.relay.isolate(member, Flow::Cut);
    assert!(line.contains(&format!(r#""form":"{form}""#)), "{line}");
    cluster
        .server(member)
        .wait_for_log("retrying a snapshot page request");
    cluster.relay.heal();
    cluster.server(member).wait_for_log(INSTALLED);
    assert_eq!(
        said(cluster, member, "receiving a snapshot"),
        1,
        "it began anew"
    );
    has_the_same(cluster, member).await;
    member
}

#[tokio::test(flavor = "multi_thread")]
async fn pp_84_a_transfer_goes_on_where_the_network_broke() {
    transfer_with_a_cut(&mut Cluster::with_flags(3, &SHORT_LOG), 24, "records").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pp_84_equal_engines_transfer_the_file_and_a_peer_repairs_what_the_scrub_finds() {
    let flags = [SHORT_LOG[0], SHORT_LOG[1], "--storage-engine=store"];
    let mut cluster = Cluster::with_flags(3, &flags);
    let member = transfer_with_a_cut(&mut cluster, 36, "file").await;

    cluster.stop(member);
    let file = data_file(&live(&cluster.data_dir_of(member)));
    let mut bytes = fs::read(&file).unwrap();
    bytes[8 << 20..10 << 20]
        .chunks_mut(4096)
        .skip(1)
        .step_by(100)
        .for_each(|page| page[100] ^= 1);
    fs::write(&file, bytes).unwrap();
    cluster.launch(member);
    cluster.server(member).wait_for_log("loaded the key index");
    assert_eq!(cluster.server(member).wait().code(), Some(1));
    cluster.restart(member);
    assert_eq!(
        said(&mut cluster, member, "moved the damaged storage aside"),
        1
    );
    has_the_same(&cluster, member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_09_lost_storage_is_fetched_from_any_member_even_without_a_leader() {
    let (mut cluster, _, mut client) = start().await;
    client.put("k", "kept", None).await.unwrap();
    // One of each engine.
    for (member, helps) in [(0, 1), (1, 0)] {
        cut_log(&mut cluster, member).await;
        insist(&cluster, &[helps], "k2", "v").await;
        lose_storage(&mut cluster, member);
        cluster.kill(2);
        cluster.relay.isolate(helps, Flow::Cut);
        cluster.launch(member);
        cluster
            .server(member)
            .wait_for_log("no other member could provide a snapshot");
        cluster.relay.heal();
        cluster.server(member).wait_for_log(READY);
        assert_eq!(
            said(&mut cluster, member, "moved the damaged storage aside"),
            1
        );
        let found = read(&mut cluster.patient_client(member).await, "k").await;
        assert_eq!(found.as_deref(), Some("kept"));
        cluster.restart(2);
        has_the_same(&cluster, member).await;
    }
}

/// `RUSD_TEST_SIZE=100` kills at so many of the calls to the disk, instead of a few.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn o_09_a_kill_at_any_step_of_an_install_leaves_the_old_state_or_the_new() {
    let directory = tempfile::tempdir().unwrap();
    let library = crate::support::preloaded("faulty_disk.c", directory.path());
    let counter = directory.path().join("calls");
    let tried: u64 = rusd_kit::given_size().unwrap_or(rusd_kit::test_size(2, 4));
    let mut cluster = Cluster::with_flags(3, &SHORT_LOG);
    for member in [0, 1] {
        let mut calls = 0;
        // The first round is not disturbed, and counts them. The last calls are those that switch.
        for round in 0..=tried {
            cluster.kill(member);
            insist(&cluster, &others(&cluster, member), "k", &round.to_string()).await;
            leave_behind(&mut cluster, member).await;
            fs::write(&counter, [0; 8]).unwrap();
            let at = calls - calls * round * round / (tried * tried + tried);
            println!("member {member}: killed at call {at} of {calls}");
            let data = cluster.data_dir_of(member);
            let env = crate::support::faulty_disk(&library, &data, &counter, Some(("kill", at)));
            cluster.launch_in(member, &[], &env);
            if round == 0 {
                cluster.server(member).wait_for_log(INSTALLED);
                calls = u64::from_ne_bytes(fs::read(&counter).unwrap().try_into().unwrap());
            } else {
                // How many calls there are varies by a few.
                let _survives = cluster.server(member).becomes_ready();
            }
            cluster.kill(member);
            cluster.restart(member);
            assert_eq!(said(&mut cluster, member, "damaged"), 0);
            has_the_same(&cluster, member).await;
        }
    }
}
