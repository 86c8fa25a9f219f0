//! One situation at a time.

use crate::support::cluster::{Cluster, REQUEST_INTERVAL, STABLE_LEADER};
use crate::support::relay::Flow;
use crate::support::{PATIENCE, Server};
use crate::watcher::Watcher;
use etcd_client::{Client, ConnectOptions, EventType, GetOptions, PutOptions, Txn, TxnOp};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

/// What the key is, as this member knows it and nobody else is asked.
async fn local(client: &mut Client, key: &str) -> Option<String> {
    let options = GetOptions::new().with_serializable();
    let found = client.get(key, Some(options)).await.unwrap();
    let value = found.kvs().first()?.value_str().unwrap();
    Some(value.to_owned())
}

/// A linearizable read. Like etcd's Go client, it repeats a read that an election has interrupted.
pub async fn read(client: &mut Client, key: &str) -> Option<String> {
    let deadline = Instant::now() + PATIENCE;
    let found = loop {
        match client.get(key, None).await {
            Err(etcd_client::Error::GRpcStatus(status))
                if status.message() == "etcdserver: leader changed"
                    && Instant::now() < deadline => {}
            found => break found.unwrap(),
        }
    };
    let value = found.kvs().first()?.value_str().unwrap();
    Some(value.to_owned())
}

/// Puts again and again, on one of these members after the other, until it is acknowledged; says how long that took.
pub async fn insist(cluster: &Cluster, members: &[usize], key: &str, value: &str) -> Duration {
    let began = Instant::now();
    for &member in members.iter().cycle() {
        let mut client = cluster.client(member).await;
        if client.put(key, value, None).await.is_ok() {
            break;
        }
        assert!(
            began.elapsed() < PATIENCE,
            "no write is acknowledged any more"
        );
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
    began.elapsed()
}

/// Waits until this member says that such a one leads; 0 is nobody.
pub async fn wait_for_leader(client: &mut Client, is_it: impl Fn(u64) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !is_it(client.status().await.unwrap().leader()) {
        assert!(
            Instant::now() < deadline,
            "it goes on believing in its leader, or in none"
        );
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// How long it takes until one of these members acknowledges a write. What a member has sent to a leader that is no
/// more is not answered, so no attempt may take long.
pub async fn first_write(cluster: &Cluster, members: &[usize]) -> Duration {
    let began = Instant::now();
    let mut patience = Duration::from_millis(50);
    for &member in members.iter().cycle() {
        let mut client = cluster.client(member).await;
        let put = client.put("first", "", None);
        if let Ok(Ok(_)) = tokio::time::timeout(patience, put).await {
            break;
        }
        assert!(
            began.elapsed() < PATIENCE,
            "no write is acknowledged any more"
        );
        patience += Duration::from_millis(5);
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
    began.elapsed()
}

/// The hash of everything through a revision, once this member has it.
pub async fn hash(client: &mut Client, revision: i64) -> u32 {
    // A member refuses this read while it is relaying.
    let deadline = Instant::now() + PATIENCE;
    let newest = loop {
        match client.get("health", None).await {
            Err(error)
                if error.to_string().contains("no connection available")
                    && Instant::now() < deadline =>
            {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            newest => break newest.unwrap(),
        }
    };
    assert!(newest.header().unwrap().revision() >= revision);
    let hash = client.maintenance_client().hash_kv(revision).await;
    hash.unwrap().hash()
}

pub fn others(cluster: &Cluster, member: usize) -> Vec<usize> {
    (0..cluster.size())
        .filter(|other| *other != member)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn o_02_kv_r06_m_08_every_member_writes_and_sees_every_write() {
    let cluster = Cluster::with_flags(3, &STABLE_LEADER);
    let mut leaders = Vec::new();
    for writer in 0..3 {
        for n in 0..5 {
            let (key, value) = (format!("k{writer}"), format!("{n}"));
            let put = cluster
                .patient_client(writer)
                .await
                .put(key.clone(), value.clone(), None)
                .await;
            let revision = put.unwrap().header().unwrap().revision();
            assert_eq!(
                revision,
                2 + writer as i64 * 5 + n,
                "one sequence for all members"
            );
            for reader in 0..3 {
                let found = read(&mut cluster.patient_client(reader).await, &key).await;
                assert_eq!(
                    found.as_ref(),
                    Some(&value),
                    "member {reader} after member {writer}"
                );
            }
        }
        let status = cluster.patient_client(writer).await.status().await.unwrap();
        leaders.push((status.leader(), status.raft_term()));
    }
    assert!(
        leaders[0].0 != 0 && leaders.iter().all(|other| *other == leaders[0]),
        "{leaders:?}"
    );
    for member in 0..3 {
        let hashed = hash(&mut cluster.patient_client(member).await, 16).await;
        assert_eq!(hashed, hash(&mut cluster.patient_client(0).await, 16).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kv_r06_o_08_pr_08_a_leader_that_is_cut_off_answers_from_its_own_state_only() {
    let cluster = Cluster::start(3);
    insist(&cluster, &[0], "k", "old").await;
    let leader = cluster.leader().await;
    let mut cut_off = cluster.patient_client(leader).await;
    assert_eq!(read(&mut cut_off, "k").await.as_deref(), Some("old"));
    // The relay stands at the URLs that members advertise, and not at those where they listen.
    cluster.relay.isolate(leader, Flow::Cut);
    insist(&cluster, &others(&cluster, leader), "k", "new").await;
    assert_eq!(local(&mut cut_off, "k").await.as_deref(), Some("old"));
    let mut impatient = cluster.client(leader).await;
    let refused = impatient.get("k", None).await;
    assert!(
        refused.is_err(),
        "a linearizable read without a quorum: {refused:?}"
    );
    let refused = impatient.put("unknown", "", None).await;
    assert!(refused.is_err(), "a write without a quorum: {refused:?}");
    wait_for_leader(&mut cut_off, |leader| leader == 0).await;
    cluster.relay.heal();
    insist(&cluster, &[leader], "other", "").await;
    assert_eq!(read(&mut cut_off, "k").await.as_deref(), Some("new"));
}

#[tokio::test(flavor = "multi_thread")]
async fn m_04_a_member_that_was_away_catches_up() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let away = others(&cluster, leader)[0];
    for is_killed in [true, false] {
        if is_killed {
            cluster.kill(away);
        } else {
            assert_eq!(cluster.stop(away).signal(), Some(libc::SIGTERM));
        }
        let mut client = cluster.patient_client(leader).await;
        let mut revision = 0;
        for n in 0..300 {
            let put = client
                .put(format!("k{}", n % 7), format!("{n}"), None)
                .await;
            revision = put.unwrap().header().unwrap().revision();
        }
        cluster.restart(away);
        let hashed = hash(&mut cluster.patient_client(away).await, revision).await;
        assert_eq!(hashed, hash(&mut client, revision).await);
        assert_eq!(
            local(&mut cluster.patient_client(away).await, "k5")
                .await
                .as_deref(),
            Some("299")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn w_12_w_20_a_watch_on_a_follower_outlives_the_leader() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let others = others(&cluster, leader);
    let watchers = [0, 1].map(|other| Watcher::start(&cluster.urls()[others[other]]));
    for n in 0..200 {
        if n == 100 {
            cluster.kill(leader);
        }
        insist(&cluster, &others, "k", &format!("{n}")).await;
    }
    let last = cluster
        .patient_client(others[0])
        .await
        .get("k", None)
        .await
        .unwrap();
    let revision = last.header().unwrap().revision();
    for watcher in watchers {
        let seen = watcher.through(revision).await;
        let revisions: Vec<i64> = seen.iter().map(|event| event.revision).collect();
        assert_eq!(
            revisions,
            (2..=revision).collect::<Vec<_>>(),
            "a gap or a repeat"
        );
        // What was not acknowledged is asked for again, and may be there twice.
        let values = seen.into_iter().map(|event| event.kv.unwrap().value);
        let written = (0..200).map(|n| format!("{n}").into());
        assert_eq!(values.collect::<BTreeSet<_>>(), written.collect());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn m_02_a_member_alone_answers_status_and_what_it_knows() {
    let mut cluster = Cluster::start(3);
    insist(&cluster, &[0], "k", "v").await;
    assert_eq!(
        read(&mut cluster.patient_client(2).await, "k")
            .await
            .as_deref(),
        Some("v")
    );
    cluster.kill(0);
    cluster.kill(1);
    let mut alone = cluster.patient_client(2).await;
    assert_eq!(local(&mut alone, "k").await.as_deref(), Some("v"));
    assert!(
        cluster
            .client(2)
            .await
            .put("k", "lost", None)
            .await
            .is_err()
    );
    alone.status().await.unwrap();
    cluster.launch(0);
    cluster.launch(1);
    insist(&cluster, &[2], "k", "again").await;
    let ready = |server: &mut Server| assert!(server.becomes_ready());
    ready(cluster.server(0));
    ready(cluster.server(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn o_08_a_member_that_comes_back_disturbs_nobody() {
    let cluster = Cluster::with_flags(3, &STABLE_LEADER);
    let leader = cluster.leader().await;
    let away = others(&cluster, leader)[0];
    let mut client = cluster.patient_client(away).await;
    let before = client.status().await.unwrap();
    for flow in [Flow::Cut, Flow::Held] {
        cluster.relay.isolate(away, flow);
        wait_for_leader(&mut client, |leader| leader == 0).await;
        insist(&cluster, &[leader], "k", "v").await;
        cluster.relay.heal();
        wait_for_leader(&mut client, |leader| leader != 0).await;
        assert_eq!(read(&mut client, "k").await.as_deref(), Some("v"));
        let after = client.status().await.unwrap();
        assert_eq!(
            (after.leader(), after.raft_term()),
            (before.leader(), before.raft_term()),
            "it has made an election necessary"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn g_04_w_19_who_requires_a_leader_is_told_that_there_is_none() {
    let cluster = Cluster::start(3);
    let options = ConnectOptions::new().with_require_leader(true);
    let url = &cluster.urls()[0];
    let mut client = Client::connect([url], Some(options)).await.unwrap();
    let mut stream = client.watch("k", None).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().created());
    cluster.relay.isolate(0, Flow::Cut);
    let message = tokio::time::timeout(PATIENCE, stream.message()).await;
    let ended = message.expect("the stream ends").unwrap_err().to_string();
    assert!(ended.contains("etcdserver: no leader"), "{ended}");
    let options = GetOptions::new().with_serializable();
    let refused = client
        .get("k", Some(options))
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("etcdserver: no leader"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn m_06_leadership_moves_to_the_member_that_is_named() {
    let cluster = Cluster::with_flags(3, &STABLE_LEADER);
    let leader = cluster.leader().await;
    let others = others(&cluster, leader);
    let status = cluster
        .patient_client(others[0])
        .await
        .status()
        .await
        .unwrap();
    let target = status.header().unwrap().member_id();
    let refused = cluster
        .patient_client(others[1])
        .await
        .move_leader(target)
        .await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("etcdserver: not leader"), "{refused}");
    let mut client = cluster.patient_client(leader).await;
    let refused = client.move_leader(1).await.unwrap_err().to_string();
    assert!(
        refused.contains("etcdserver: bad leader transferee"),
        "{refused}"
    );
    client.move_leader(target).await.unwrap();
    let after = client.status().await.unwrap();
    assert_eq!(
        (after.leader(), after.raft_term()),
        (target, status.raft_term() + 1)
    );
    assert_eq!(cluster.leader().await, others[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn l_05_a_follower_has_whoever_leads_renew_a_lease() {
    const TTL: Duration = Duration::from_secs(3);
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let mut client = cluster.patient_client(others(&cluster, leader)[0]).await;
    let granted = client.lease_grant(TTL.as_secs() as i64, None).await;
    let lease = granted.unwrap().id();
    let started = Instant::now();
    cluster.kill(leader);
    while started.elapsed() < 3 * TTL {
        // A renewal that is asked for while nobody leads is answered by the next leader.
        let (mut keeper, mut renewed) = client.lease_keep_alive(lease).await.unwrap();
        keeper.keep_alive().await.unwrap();
        let renewed = renewed.message().await.unwrap().unwrap();
        assert_eq!(renewed.ttl(), TTL.as_secs() as i64);
        let left = client.lease_time_to_live(lease, None).await.unwrap();
        assert_eq!(left.granted_ttl(), TTL.as_secs() as i64);
        tokio::time::sleep(TTL / 10).await;
    }
    let unknown = client.lease_keep_alive(7).await.err().unwrap().to_string();
    assert!(unknown.contains("lease not found"), "{unknown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn l_09_l_10_a_lease_ends_under_the_next_leader() {
    const TTL: Duration = Duration::from_secs(3);
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let mut client = cluster.patient_client(others(&cluster, leader)[0]).await;
    let mut watch = client.watch("a", None).await.unwrap();
    // Only one request may come between the grant and the kill, because the lease is short.
    let lease = client
        .lease_grant(TTL.as_secs() as i64, None)
        .await
        .unwrap()
        .id();
    let puts = ["a", "b"].map(|key| TxnOp::put(key, "", Some(PutOptions::new().with_lease(lease))));
    client.txn(Txn::new().and_then(puts)).await.unwrap();
    cluster.kill(leader);
    let killed = Instant::now();
    let deleted = tokio::time::timeout(PATIENCE, async {
        loop {
            let response = watch.message().await.unwrap().expect("the stream goes on");
            // The first event is the put.
            if let Some(event) = response
                .events()
                .iter()
                .find(|it| it.kv().unwrap().version() != 1)
            {
                break event.clone();
            }
        }
    });
    let deleted = deleted.await.expect("the lease ends");
    assert_eq!(deleted.event_type(), EventType::Delete);
    assert!(
        killed.elapsed() >= TTL,
        "the next leader gives it its whole time again"
    );
    assert_eq!(read(&mut client, "b").await, None, "both keys go at once");
}

#[tokio::test(flavor = "multi_thread")]
async fn o_24_c_05_every_member_knows_all_of_them() {
    let cluster = Cluster::start(3);
    for member in 0..3 {
        let mut client = cluster.patient_client(member).await;
        assert_eq!(read(&mut client, "k").await, None, "it is up to date now");
        let listed = client.member_list().await.unwrap();
        let mut found: Vec<_> = listed
            .members()
            .iter()
            .map(|member| (member.name(), member.peer_urls(), member.client_urls()))
            .collect();
        found.sort_unstable();
        let urls = cluster.relay.urls.iter().zip(cluster.urls());
        for ((name, peer, client), (n, urls)) in found.iter().zip(urls.enumerate()) {
            assert_eq!(*name, format!("m{}", n + 1));
            assert_eq!(
                (&peer[..], &client[..]),
                (&[urls.0.clone()][..], &[urls.1.clone()][..])
            );
        }
        assert_eq!(found.len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn o_11_a_member_that_waits_for_the_others_can_be_stopped() {
    let mut cluster = Cluster::start(3);
    for member in 0..3 {
        cluster.stop(member);
    }
    cluster.launch(0);
    cluster.server(0).wait_for_log("serving peer traffic");
    assert_eq!(cluster.stop(0).signal(), Some(libc::SIGTERM));
}

#[tokio::test(flavor = "multi_thread")]
async fn pr_06_o_11_a_leader_that_is_stopped_hands_over_first() {
    let mut cluster = Cluster::with_flags(3, &STABLE_LEADER);
    let leader = cluster.leader().await;
    let mut other = cluster.patient_client(others(&cluster, leader)[0]).await;
    let before = other.status().await.unwrap();
    assert_eq!(cluster.stop(leader).signal(), Some(libc::SIGTERM));
    // Only the successor is certain to know of its election by now.
    let mut after = other.status().await.unwrap();
    if after.leader() != after.header().unwrap().member_id() {
        let mut third = cluster.patient_client(others(&cluster, leader)[1]).await;
        after = third.status().await.unwrap();
    }
    assert!(![0, before.leader()].contains(&after.leader()), "{after:?}");
    assert_eq!(after.raft_term(), before.raft_term() + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn l_05_a_follower_reports_a_lease_with_more_than_4_mib_of_keys() {
    const KEYS: u8 = 5;
    let mut cluster = Cluster::with_flags(2, &STABLE_LEADER);
    let leader = cluster.leader().await;
    let mut client = cluster.patient_client(leader).await;
    let lease = client.lease_grant(600, None).await.unwrap().id();
    for key in 1..=KEYS {
        let options = etcd_client::PutOptions::new().with_lease(lease);
        client
            .put(vec![key; 1 << 20], "", Some(options))
            .await
            .unwrap();
    }
    // The gateway has no limit on the size of a response, unlike this test's gRPC client.
    let address = cluster.server(1 - leader).client_url.replace("http://", "");
    let body = format!(r#"{{"ID":"{lease}","keys":true}}"#);
    let length = body.len();
    let head = format!("POST /v3/lease/timetolive HTTP/1.0\r\ncontent-length: {length}\r\n\r\n");
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all((head + &body).as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    let body: serde_json::Value = serde_json::from_str(body).unwrap();
    let keys = body["keys"].as_array().map(Vec::len);
    assert_eq!(keys, Some(KEYS.into()), "{}", body["message"]);
}
