//! The peer port serves only members, and locks none out.

use crate::behaviour::{insist, read};
use crate::hostile::ask;
use crate::lost_data::copy;
use crate::membership::{learner, once_possible};
use crate::support::cluster::{Cluster, STABLE_LEADER, connect_patiently};
use crate::support::{PATIENCE, READY, Server, data_file, free_port, live, reaches};
use crate::transfer::{SHORT_LOG, cut_log};
use etcd_client::{Client, Member, MemberAddOptions};
use http::HeaderMap;
use rusd_messages::{ClusterId, MemberId};
use rusd_peer::credential::Credential;
use rusd_proto::Incarnation;
use rusd_raft::Log;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const LAX: &str = "--strict-reconfig-check=false";
const UNSIGNED: &str = "not signed with a member's key";
/// The key of a caller that is no member.
const OTHER_KEY: [u8; 32] = [0xee; 32];

type Headers = Vec<(&'static str, String)>;

/// The private key in a running member's log.
pub fn private_key(cluster: &mut Cluster, member: usize) -> [u8; 32] {
    cluster.pause(member);
    let copied = copy(&cluster.data_dir_of(member));
    cluster.resume(member);
    let log = Log::open_read_only(&copied.join("member/wal")).unwrap();
    log.private_key().unwrap()
}

/// The headers that sign a request.
pub fn proof(key: &[u8; 32], cluster: u64, from: u64, to: u64) -> Headers {
    proof_of(Incarnation::default(), key, cluster, from, to)
}

fn proof_of(start: Incarnation, key: &[u8; 32], cluster: u64, from: u64, to: u64) -> Headers {
    let mut headers = HeaderMap::new();
    let credential = Credential::new(ClusterId(cluster), MemberId(from), key).unwrap();
    credential.prove(start, MemberId(to), &mut headers);
    let proof = headers["x-rusd-proof"].to_str().unwrap().to_owned();
    vec![
        ("x-rusd-incarnation", start.to_string()),
        ("x-rusd-proof", proof),
    ]
}

/// The peer port of a member.
#[derive(Clone, Copy)]
struct Port {
    number: u16,
    cluster: u64,
    member: u64,
}

impl Port {
    async fn of(cluster: &Cluster, member: usize) -> Self {
        let found = cluster.patient_client(member).await.status().await.unwrap();
        let header = found.header().unwrap();
        Self {
            number: cluster.peer_port(member),
            cluster: header.cluster_id(),
            member: header.member_id(),
        }
    }

    fn headers(self, from: u64) -> Headers {
        vec![
            ("x-server-from", format!("{from:x}")),
            ("x-raft-to", format!("{:x}", self.member)),
            ("x-etcd-cluster-id", format!("{:x}", self.cluster)),
            ("x-server-version", "3.7.1".to_owned()),
            ("x-min-cluster-version", "3.0.0".to_owned()),
            ("x-rusd-peer", "1; capabilities=lease-terms".to_owned()),
        ]
    }

    fn signed(self, from: u64, key: &[u8; 32]) -> Headers {
        [
            self.headers(from),
            proof(key, self.cluster, from, self.member),
        ]
        .concat()
    }

    fn ask(self, request: &str, headers: &Headers) -> String {
        ask(self.number, request, headers, b"")
    }

    /// Begins a long request without a key, and reads the head of its response.
    fn hold(self, request: &str, name: u64) -> BufReader<TcpStream> {
        let mut socket = TcpStream::connect(("127.0.0.1", self.number)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut head = format!("{request} HTTP/1.1\r\nhost: x\r\n");
        if request.starts_with("POST") {
            head.push_str("transfer-encoding: chunked\r\n");
        }
        for (name, value) in self.headers(name) {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        write!(socket, "{head}\r\n").unwrap();
        let (mut reader, mut head) = (BufReader::new(socket), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(reader.read_line(&mut head).unwrap(), 0, "{head}");
        }
        assert!(has_status(&head, 200), "{request}: {head}");
        reader
    }

    /// Whether a caller without a key gets the state in a member's name.
    fn is_open(self, name: u64) -> bool {
        let response = self.ask("POST /rusd/snapshot", &self.headers(name));
        assert!(
            has_status(&response, 200) || response.contains(UNSIGNED),
            "{response}"
        );
        has_status(&response, 200)
    }

    /// Each route refuses a caller in this name that has no key, or another one.
    fn assert_closed(self, name: u64) {
        let streams = ["message", "msgapp"].map(|it| format!("GET /raft/stream/{it}/{name:x}"));
        let others = "POST /raft,POST /raft/snapshot,POST /rusd/raft,POST /rusd/snapshot,GET /rusd/lineage,\
                      GET /rusd/archives,GET /rusd/facts,GET /rusd/digest/1,POST /rusd/catch-up/1,\
                      POST /rusd/leadership,POST /rusd/lease-times,POST /rusd/leases,GET /rusd/relay/open/1,\
                      GET /rusd/relay/claim/1,POST /leases,POST /leases/internal,GET /members/hashkv,\
                      POST /members/promote/1";
        for request in others.split(',').chain(streams.iter().map(String::as_str)) {
            let mut as_etcd = self.headers(name);
            as_etcd.retain(|it| request.contains("/rusd/") || it.0 != "x-rusd-peer");
            for headers in [as_etcd, self.signed(name, &OTHER_KEY)] {
                let response = self.ask(request, &headers);
                let is_refused = has_status(&response, 412) && response.contains(UNSIGNED);
                assert!(is_refused, "{request} as {name:x}: {response}");
            }
        }
    }
}

fn has_status(response: &str, status: u16) -> bool {
    response.starts_with(&format!("HTTP/1.1 {status} "))
}

async fn value(cluster: &Cluster, member: usize) -> String {
    let mut client = cluster.patient_client(member).await;
    read(&mut client, "k").await.unwrap()
}

fn hidden() -> String {
    format!("--listen-peer-urls=http://127.0.0.1:{}", free_port())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_caller_takes_the_name_of_a_running_a_stopped_or_an_unstarted_member() {
    let mut cluster = Cluster::with_flags(3, &[LAX]);
    let (port, peer) = (Port::of(&cluster, 0).await, Port::of(&cluster, 2).await);
    let (url, options) = (
        format!("http://127.0.0.1:{}", free_port()),
        MemberAddOptions::new(),
    );
    let mut client = cluster.patient_client(0).await;
    let added = client
        .member_add([url], Some(options.with_is_learner()))
        .await;
    port.assert_closed(added.unwrap().member().unwrap().id());
    port.assert_closed(peer.member);

    // The member's own key passes, but a proof for another addressee does not.
    let key = private_key(&mut cluster, 2);
    let response = port.ask("GET /rusd/lineage", &port.signed(peer.member, &key));
    assert!(has_status(&response, 200), "{response}");
    let for_another = [
        port.headers(peer.member),
        proof(&key, port.cluster, peer.member, 7),
    ];
    assert!(
        port.ask("GET /rusd/lineage", &for_another.concat())
            .contains(UNSIGNED)
    );

    // Even the key opens no tunnel with a nonce that its member has not issued.
    let probed = peer.ask("GET /raft/probing", &Vec::new());
    let shown = |name: &str| {
        probed
            .lines()
            .find_map(|it| it.strip_prefix(name)?.strip_prefix(": "))
            .unwrap()
    };
    let start = shown("x-rusd-incarnation").parse().unwrap();
    let own = ["x-rusd-position", "x-rusd-claims"].map(|it| (it, shown(it).to_owned()));
    let signed = proof_of(start, &key, port.cluster, peer.member, port.member);
    let headers = [port.headers(peer.member), own.into(), signed].concat();
    let response = port.ask("GET /rusd/relay/open/1", &headers);
    assert!(
        response.contains("has not confirmed this tunnel"),
        "{response}"
    );

    // After its own restart, only the pin tells member 0 that the stopped member has a key.
    cluster.kill(2);
    cluster.kill(0);
    cluster.restart(0);
    port.assert_closed(peer.member);
    for path in [
        "/version",
        "/members",
        "/raft/probing",
        "/downgrade/enabled",
    ] {
        let response = port.ask(&format!("GET {path}"), &Vec::new());
        assert!(
            has_status(&response, 200) && !response.contains("x-rusd-proof"),
            "{response}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_long_requests_in_an_open_name_end_when_it_closes() {
    let mut cluster = Cluster::start(3);
    let (port, peer) = (Port::of(&cluster, 0).await, Port::of(&cluster, 2).await);
    cluster.stop(2);
    // The name is open while this responds like an etcd that has yet to learn of its caller.
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", peer.number));
    let listener = listener.await.unwrap();
    let response = format!(
        "HTTP/1.1 404 Not Found\r\nx-etcd-cluster-id: {:x}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
        port.cluster
    );
    let etcd = tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            let _may_be_reset = socket.read(&mut [0; 8192]).await;
            let _may_be_reset = socket.write_all(response.as_bytes()).await;
        }
    });
    assert!(reaches(true, PATIENCE, || port.is_open(peer.member)).await);
    let request = format!("GET /raft/stream/message/{:x}", peer.member);
    let mut stream = port.hold(&request, peer.member);
    let mut link = port.hold("POST /rusd/leases", peer.member);

    etcd.abort();
    assert!(reaches(true, PATIENCE, || !port.is_open(peer.member)).await);
    // A ping gets the end of the body. A link that was silent for 10 s has ended already.
    let ping = [&b"19\r\n"[..], &[0; 25], b"\r\n"].concat();
    let _may_have_ended = link.get_mut().write_all(&ping);
    let mut chunk_size = String::new();
    link.read_line(&mut chunk_size).unwrap();
    assert_eq!(chunk_size, "0\r\n");
    let began = Instant::now();
    while stream.read(&mut [0; 8192]).unwrap() > 0 {
        assert!(began.elapsed() < PATIENCE, "the stream is still open");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_sender_is_not_dialed_and_a_browser_gets_nothing() {
    for size in [1, 2] {
        let mut cluster = Cluster::start(size);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        for member in 0..size {
            let port = Port::of(&cluster, member).await;
            let mut headers = port.signed(7, &OTHER_KEY);
            headers.push(("x-peerurls", url.clone()));
            headers.push(("x-rusd-introduction", "A".repeat(86)));
            for request in [
                "GET /raft/stream/message/7",
                "POST /raft",
                "POST /rusd/snapshot",
            ] {
                let response = port.ask(request, &headers);
                assert!(has_status(&response, 404), "{request}: {response}");
            }
            assert!(
                port.ask("POST /leases/internal", &headers)
                    .contains(UNSIGNED)
            );
            for (name, value) in [
                ("origin", "http://page.test"),
                ("user-agent", "Mozilla/5.0"),
                ("accept-language", "en"),
            ] {
                let response = port.ask("GET /members", &vec![(name, value.to_owned())]);
                assert!(response.contains("serves no browser"), "{response}");
            }
        }
        for member in 0..size {
            cluster.server(member).stop();
            assert!(
                !cluster
                    .server(member)
                    .rest_of_log()
                    .join("\n")
                    .contains(&url)
            );
        }
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_key_of_a_former_peer_stops_a_forced_member() {
    let mut cluster = Cluster::start(2);
    let (port, former) = (
        Port::of(&cluster, 0).await,
        Port::of(&cluster, 1).await.member,
    );
    let key = private_key(&mut cluster, 1);
    [0, 1].into_iter().for_each(|it| cluster.kill(it));
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.server(0).wait_for_log(READY);
    cluster.kill(0);
    cluster.restart(0);
    let claim = |mut headers: Headers| {
        headers.push(("x-rusd-forced-out", "1".to_owned()));
        let response = port.ask(&format!("GET /raft/stream/message/{former:x}"), &headers);
        assert!(has_status(&response, 410), "{response}");
    };
    claim(port.headers(former));
    claim(port.signed(former, &OTHER_KEY));
    insist(&cluster, &[0], "k", "served").await;
    // A removal would have been recorded in the log.
    assert_eq!(cluster.stop(0).code(), None);
    cluster.restart(0);
    assert_eq!(value(&cluster, 0).await, "served");

    claim(port.signed(former, &key));
    cluster.server(0).wait_for_log("permanently removed");
}

/// Member 2 is stopped, and misses a write of a new voter that leads. Returns that voter.
async fn new_leader(cluster: &mut Cluster) -> (Server, Client) {
    cluster.stop(2);
    let mut client = cluster.patient_client(0).await;
    let (id, leader) = learner(cluster, &mut client, "m4").await;
    once_possible(async || client.member_promote(id).await).await;
    let old = cluster.leader_among(&[0, 1]).await;
    cluster
        .patient_client(old)
        .await
        .move_leader(id)
        .await
        .unwrap();
    let mut client = connect_patiently(&leader.client_url).await;
    client.put("k", "missed", None).await.unwrap();
    (leader, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_far_behind_learns_of_a_new_leader_from_a_member_that_it_knows() {
    let mut cluster = Cluster::with_flags(3, &[LAX, STABLE_LEADER[0], STABLE_LEADER[1]]);
    let _leader = new_leader(&mut cluster).await;
    cluster.restart(2);
    assert_eq!(value(&cluster, 2).await, "missed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_knows_no_running_member_needs_a_current_list() {
    let mut cluster = Cluster::with_flags(3, &[LAX, STABLE_LEADER[0], STABLE_LEADER[1]]);
    let first = Port::of(&cluster, 0).await.member;
    let (_leader, mut client) = new_leader(&mut cluster).await;
    let members = client.member_remove(first).await.unwrap();
    let listed = |it: &Member| format!("{}={}", it.name(), it.peer_urls()[0]);
    let list: Vec<String> = members.members().iter().map(listed).collect();
    [0, 1].into_iter().for_each(|it| cluster.kill(it));
    cluster.launch(2);
    cluster
        .server(2)
        .wait_for_log("with a current --initial-cluster");
    cluster.kill(2);
    cluster.launch_with(2, &[&format!("--initial-cluster={}", list.join(","))]);
    cluster.server(2).wait_for_log(READY);
    assert_eq!(value(&cluster, 2).await, "missed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_damaged_storage_signs_for_a_snapshot_although_it_cannot_be_dialed() {
    let mut cluster =
        Cluster::with_flags(3, &[SHORT_LOG[0], SHORT_LOG[1], "--checkpoint-interval=0"]);
    insist(&cluster, &[2], "k", "fetched").await;
    cut_log(&mut cluster, 2).await;
    cluster.stop(2);
    // Its peers forget the key that it has shown.
    for peer in [0, 1] {
        cluster.kill(peer);
        cluster.restart(peer);
    }
    std::fs::write(
        data_file(&live(&cluster.data_dir_of(2))),
        "garbage".repeat(1000),
    )
    .unwrap();
    cluster.launch_with(2, &[&hidden()]);
    cluster
        .server(2)
        .wait_for_log("fetching a snapshot from another member");
    cluster.server(2).wait_for_log("restored the member");
    cluster.kill(2);
    cluster.restart(2);
    assert_eq!(value(&cluster, 2).await, "fetched");
}
