//! The round trips of lease renewals at a follower.

use crate::support::cluster::{
    Cluster, REQUEST_INTERVAL, STABLE_LEADER, connect_patiently, lasting_port,
};
use crate::support::relay::Flow;
use crate::support::{PATIENCE, binary};
use rusd_proto::etcdserverpb::{LeaseKeepAliveRequest, lease_client::LeaseClient};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const RENEWED: &str = "etcd_debugging_lease_renewed_total";
const BATCHES: i64 = 3;
const BATCH: i64 = 40;

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// The leader renews all batches before the follower has had any response. The stream outlasts that leader.
/// Each lease has a TTL of its own, so a result that reaches the wrong renewal shows.
async fn renew_without_a_round_trip(
    mut cluster: Cluster,
    [leader, follower]: [usize; 2],
    url: &str,
) {
    let client = connect_patiently(url).await;
    let grants = (1..=BATCHES * BATCH).map(|id| {
        let (mut client, options) = (
            client.clone(),
            etcd_client::LeaseGrantOptions::new().with_id(id),
        );
        async move { client.lease_grant(600 + id, Some(options)).await.unwrap() }
    });
    futures_util::future::join_all(grants).await;
    let (requests, stream) = mpsc::channel(1_000);
    let renew = |id| requests.try_send(LeaseKeepAliveRequest { id }).unwrap();
    renew(-1);
    let mut leases = LeaseClient::connect(url.to_owned()).await.unwrap();
    let mut responses = leases
        .lease_keep_alive(ReceiverStream::new(stream))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 0);

    cluster.relay.set(&[leader], &[follower], Flow::Held);
    for batch in 1..=BATCHES {
        ((batch - 1) * BATCH + 1..=batch * BATCH).for_each(renew);
        let has_all = || cluster.server(leader).metric(RENEWED) >= (batch * BATCH) as f64;
        until("the leader has renewed the batch", has_all).await;
    }
    cluster.relay.heal();
    for id in 1..=BATCHES * BATCH {
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!((response.id, response.ttl), (id, 600 + id));
    }

    assert_eq!(cluster.stop(leader).signal(), Some(libc::SIGTERM));
    renew(1);
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 601);
}

async fn start() -> (Cluster, [usize; 2], String) {
    let cluster = Cluster::with_flags(3, &STABLE_LEADER);
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let url = cluster.urls()[follower].clone();
    (cluster, [leader, follower], url)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_forwards_renewals_without_waiting_for_earlier_ones() {
    let (cluster, members, url) = start().await;
    renew_without_a_round_trip(cluster, members, &url).await;
}

/// Nothing from the leader arrives, so no round can end. The long election timeout keeps that leader meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_at_one_of_two_followers_needs_no_round() {
    let flags = ["--heartbeat-interval=100", "--election-timeout=10000"];
    let mut cluster = Cluster::with_flags(3, &flags);
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let mut client = cluster.patient_client(followers[0]).await;
    let lease = client.lease_grant(600, None).await.unwrap().id();
    // This first renewal opens the link.
    let (mut keeper, mut responses) = client.lease_keep_alive(lease).await.unwrap();
    let before = cluster.server(leader).metric(RENEWED);

    cluster.relay.set(&[leader], &followers, Flow::Held);
    keeper.keep_alive().await.unwrap();
    let has_renewed = || cluster.server(leader).metric(RENEWED) > before;
    until("the leader has renewed the lease", has_renewed).await;
    cluster.relay.heal();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl(), 600);
}

struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ended = (self.0.kill(), self.0.wait());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_forwards_renewals_without_waiting_for_earlier_ones() {
    let (cluster, members, url) = start().await;
    let address = format!("127.0.0.1:{}", lasting_port());
    let mut command = Command::new(binary());
    command.args([
        "grpc-proxy",
        "start",
        "--endpoints",
        &url,
        "--listen-addr",
        &address,
    ]);
    let _proxy = Proxy(command.stderr(Stdio::null()).spawn().unwrap());
    until("the proxy listens", || {
        std::net::TcpStream::connect(&address).is_ok()
    })
    .await;
    renew_without_a_round_trip(cluster, members, &format!("http://{address}")).await;
}
