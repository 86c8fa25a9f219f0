//! Whoever reaches the peer port, and whoever is let in as a member, may say what he likes: processes, terms, roles and
//! the leader stay as they are, and what was refused is counted with its reason.

use crate::membership::once_possible;
use crate::peer_keys::{private_key, proof};
use crate::support::cluster::{Cluster, STABLE_LEADER};
use crate::support::impostor::Impostor;
use crate::support::{PATIENCE, Server, free_port};
use etcd_client::{Client, MemberAddOptions};
use prost::Message as _;
use rusd_proto::raftpb::{Entry, Message, MessageType};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What is refused message by message, and as a whole request.
const MESSAGES: &str = "rusd_raft_peer_messages_refused_total";
const REQUESTS: &str = "rusd_peer_requests_refused_total";
/// Why a single message in the name of a connected member is refused.
const HEARD: &str = "the member is heard on its streams";

/// A running cluster, as it was before somebody interfered.
struct Victims {
    cluster: Cluster,
    cluster_id: u64,
    ids: Vec<u64>,
    leader: u64,
    term: u64,
}

impl Victims {
    async fn start() -> Self {
        let flags = [
            "--strict-reconfig-check=false",
            "--corrupt-check-time=1s",
            STABLE_LEADER[0],
            STABLE_LEADER[1],
        ];
        let cluster = Cluster::with_flags(3, &flags);
        let leader = cluster.leader().await;
        let (mut ids, mut cluster_id) = (Vec::new(), 0);
        for member in 0..3 {
            let status = cluster.patient_client(member).await.status().await.unwrap();
            let header = status.header().unwrap();
            ids.push(header.member_id());
            cluster_id = header.cluster_id();
        }
        let status = cluster.patient_client(leader).await.status().await.unwrap();
        Self {
            cluster,
            cluster_id,
            leader: ids[leader],
            term: status.raft_term(),
            ids,
        }
    }

    /// Everything is as before.
    async fn are_untouched(&mut self, by: &str) {
        for member in 0..3 {
            assert!(
                !self.cluster.server(member).has_ended(),
                "{by} ended {member}"
            );
            let status = self.cluster.patient_client(member).await.status().await;
            let status = status.unwrap();
            let now = (status.leader(), status.raft_term());
            assert_eq!(now, (self.leader, self.term), "after {by}, at {member}");
        }
    }

    /// What all members have refused for this reason.
    fn refused(&mut self, metric: &str, reason: &str) -> u64 {
        let series = format!("{metric}{{reason=\"{reason}\"}} ");
        let of = |member| {
            let metrics = self.cluster.server(member).http("/metrics");
            let value = metrics.lines().find_map(|line| line.strip_prefix(&series));
            value.map_or(0, |value| value.trim().parse().unwrap())
        };
        (0..3).map(of).sum()
    }

    /// Waits until more was refused for a reason than before.
    async fn refuse(&mut self, metric: &str, reason: &str, before: u64, what: &str) {
        let deadline = Instant::now() + PATIENCE;
        while self.refused(metric, reason) <= before {
            assert!(
                Instant::now() < deadline,
                "{what}: nobody refuses it as {reason:?}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// A message of a type that does not travel, or that there is not.
const LOCAL: [i32; 10] = [0, 1, 10, 11, 12, 13, 19, 22, 23, 1000];

fn message(kind: MessageType, term: u64) -> Message {
    Message {
        r#type: kind as i32,
        term,
        ..Message::default()
    }
}

/// A message with entries of these terms and indices, and an unreadable one.
fn with(kind: MessageType, term: u64, entries: &[(u64, u64)]) -> Message {
    let entry = |(term, index): &(u64, u64)| Entry {
        term: *term,
        index: *index,
        data: "\u{7f}".into(),
        ..Entry::default()
    };
    Message {
        entries: entries.iter().map(entry).collect(),
        ..message(kind, term)
    }
}

/// What a hostile member says about Raft, and the reason it is refused for; none if that ends its stream.
#[rustfmt::skip]
fn messages(term: u64, leader: u64) -> Vec<(&'static str, &'static str, Message)> {
    use MessageType::*;
    let beyond = 1 << 40;
    let handover = "CampaignTransfer";
    let mut rows = vec![
        ("a message for somebody else", "misdirected", Message { to: 7, ..message(MsgHeartbeat, term) }),
        ("a heartbeat of no term", "term", message(MsgHeartbeat, 0)),
        ("a heartbeat of a term that cannot be", "term", message(MsgHeartbeat, u64::MAX)),
        ("a second leader", "not_leader", message(MsgHeartbeat, term)),
        ("a leader out of nowhere", "no_vote", message(MsgHeartbeat, term + 1)),
        ("a commit beyond the log", "no_vote", Message { commit: beyond, ..message(MsgHeartbeat, term + 1) }),
        ("entries with a gap", "not_leader", with(MsgApp, term, &[(1, 5), (1, 9)])),
        ("entries of falling terms", "no_vote", with(MsgApp, term + 1, &[(9, 1), (1, 2)])),
        ("an index that cannot be", "index", Message { index: u64::MAX, ..message(MsgAppResp, term) }),
        ("an answer from the future", "no_vote", message(MsgAppResp, term + 7)),
        ("an acknowledgement of nothing", "index", Message { index: beyond, ..message(MsgAppResp, term) }),
        ("a vote in a distant term", "no_vote", message(MsgVote, 1 << 60)),
        ("a vote out of turn", "no_vote", Message { context: handover.into(), ..message(MsgVote, term + 1) }),
        ("a call to campaign", "not_leader", message(MsgTimeoutNow, term)),
        ("nothing to propose", "entries", message(MsgProp, 0)),
        ("a proposal that nobody can apply", "unreadable", with(MsgProp, 0, &[(0, 0)])),
        ("a read round without a name", "entries", message(MsgReadIndex, 0)),
        ("a snapshot", "type", message(MsgSnap, term)),
        ("somebody else's words", "", Message { from: leader, ..message(MsgHeartbeat, term) }),
    ];
    rows.extend(LOCAL.map(|kind| ("a local type", "type", Message { r#type: kind, ..message(MsgHup, term) })));
    rows
}

fn framed(message: &Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    [&(body.len() as u64).to_be_bytes()[..], &body].concat()
}

/// Frames that no stream can go on behind, and what the member says that it had to give it up for.
#[rustfmt::skip]
const FRAMES: &[(&str, &[u8], &str)] = &[
    ("message", &[0xff; 8], "bytes of a message, more than"),
    (
        "message",
        &[0, 0, 0, 0, 0, 0, 0, 3, 0xff, 0xff, 0xff],
        "cannot decode the message",
    ),
    ("msgapp", &[7], "unknown frame type"),
    (
        "msgapp",
        &[1, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        "entries, more than",
    ),
    (
        "msgapp",
        &[2, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        "bytes of an append, more than",
    ),
    (
        "msgapp",
        &[1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0xff],
        "cannot decode the entry",
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn pp_17_pp_78_pp_98_a_hostile_member_changes_nothing() {
    let mut victims = Victims::start().await;
    let impostor = Impostor::start().await;
    impostor.joins(victims.cluster_id);
    let mut client = victims.cluster.patient_client(0).await;
    let options = MemberAddOptions::new().with_is_learner();
    let added = client.member_add([&impostor.url], Some(options)).await;
    let id = added.unwrap().member().unwrap().id();
    // Each of them listens on two streams.
    impostor.is_asked("/raft/stream", 6).await;
    for (what, reason, message) in messages(victims.term, victims.leader) {
        let before = victims.refused(MESSAGES, reason);
        let streams = impostor.asked("/raft/stream");
        impostor.says(
            "message",
            Arc::new(move |to| {
                let unless_given = |given, usual| if given == 0 { usual } else { given };
                framed(&Message {
                    from: unless_given(message.from, id),
                    to: unless_given(message.to, to),
                    ..message.clone()
                })
            }),
        );
        match reason {
            "" => impostor.is_asked("/raft/stream", streams + 3).await,
            _ => victims.refuse(MESSAGES, reason, before, what).await,
        }
        victims.are_untouched(what).await;
    }
    for (kind, frame, reason) in FRAMES {
        let streams = impostor.asked("/raft/stream");
        impostor.says(kind, Arc::new(|_| frame.to_vec()));
        impostor.is_asked("/raft/stream", streams + 3).await;
        victims.cluster.server(0).logged(reason);
    }
    // The data of all members is compared: with nonsense.
    impostor.is_asked("/members/hashkv", 2).await;
    // Only a 410 with this cluster's id is a removal.
    impostor.joins(victims.cluster_id + 1);
    impostor.answers("/raft/stream", "410 Gone", b"removed member\n");
    impostor.joins(victims.cluster_id);
    impostor.answers(
        "/raft",
        "403 Forbidden",
        b"the member has been permanently removed\n",
    );
    let streams = impostor.asked("/raft/stream");
    for (kind, frame, _) in FRAMES {
        impostor.says(kind, Arc::new(|_| frame.to_vec()));
    }
    impostor.is_asked("/raft/stream", streams + 12).await;
    victims.are_untouched("being told to leave").await;
    client.put("k", "v", None).await.unwrap();
}

/// Sends a request and returns the whole answer.
pub fn ask(port: u16, request: &str, headers: &[(&str, String)], body: &[u8]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut head = format!("{request} HTTP/1.1\r\nconnection: close\r\n");
    if headers.iter().all(|it| it.0 != "host") {
        head.push_str("host: x\r\n");
    }
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head.push_str(&format!("content-length: {}\r\n\r\n", body.len()));
    stream.write_all(head.as_bytes()).unwrap();
    stream.write_all(body).unwrap();
    let mut answer = Vec::new();
    // Whoever is refused early may find the connection reset.
    let _reset = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

async fn removed(client: &mut Client) -> u64 {
    let port = free_port();
    let url = format!("http://127.0.0.1:{port}");
    let added = client.member_add([url], Some(MemberAddOptions::new().with_is_learner()));
    let id = added.await.unwrap().member().unwrap().id();
    once_possible(async || client.member_remove(id).await).await;
    id
}

const UPGRADE_FIRST: &str =
    "a member runs a release of rusd before 2.0.0: upgrade every member to 2.0.0 first";

/// What a request says of itself.
#[derive(Clone, Copy)]
struct Head {
    from: u64,
    to: u64,
    cluster: u64,
    version: &'static str,
    capabilities: &'static str,
    /// The private key of a member.
    key: [u8; 32],
}

impl Head {
    fn headers(self) -> Vec<(&'static str, String)> {
        let plain = vec![
            ("x-server-from", format!("{:x}", self.from)),
            ("x-raft-to", format!("{:x}", self.to)),
            ("x-etcd-cluster-id", format!("{:x}", self.cluster)),
            ("x-server-version", self.version.to_owned()),
            ("x-min-cluster-version", "3.0.0".to_owned()),
            (
                "x-rusd-peer",
                format!("1; capabilities={}", self.capabilities),
            ),
        ];
        [plain, proof(&self.key, self.cluster, self.from, self.to)].concat()
    }

    fn ask(self, port: u16, request: &str, body: &[u8]) -> String {
        ask(port, request, &self.headers(), body)
    }
}

/// Requests that are refused, with their head, their body, and what they are answered. `good` is a head without fault.
#[rustfmt::skip]
fn requests(good: Head, removed: u64, vote: &[u8]) -> Vec<(String, Head, &[u8], &'static str, &'static str)> {
    let stream = |from| format!("GET /raft/stream/message/{from:x}");
    let post = || "POST /raft".to_owned();
    let from = |from| Head { from, ..good };
    let other = Head { cluster: 7, ..good };
    let old = Head { capabilities: "relay,lease-batches", ..good };
    vec![
        (stream(good.from), old, b"", "412", UPGRADE_FIRST),
        (post(), old, vote, "412", UPGRADE_FIRST),
        (stream(good.from), other, b"", "412", "cluster ID mismatch"),
        (stream(good.from), Head { version: "2.3.0", ..good }, b"", "412", "incompatible version"),
        (stream(good.from), Head { to: 7, ..good }, b"", "412", "to field mismatch"),
        (stream(7), from(7), b"", "404", "error sender not found"),
        (stream(removed), from(removed), b"", "410", "removed member"),
        (post(), from(removed), vote, "500", "error processing raft message"),
        (post(), other, vote, "412", "cluster ID mismatch"),
        (post(), good, vote, "500", HEARD),
        (post(), from(7), vote, "404", "error sender not found"),
        ("GET /members/hashkv".to_owned(), good, b"{", "400", "error unmarshalling request"),
        ("POST /leases".to_owned(), good, b"\xff", "400", "error unmarshalling request"),
    ]
}

/// A request in the name of a stranger, a removed member or a member forces no member out.
fn claim_to_have_forced(port: u16, good: Head, removed: u64) {
    for (from, status) in [(7, "412"), (removed, "410"), (good.from, "412")] {
        let headers = [
            &Head { from, ..good }.headers()[..],
            &[("x-rusd-forced-out", "1".to_owned())],
        ]
        .concat();
        let answer = ask(
            port,
            &format!("GET /raft/stream/message/{from:x}"),
            &headers,
            b"",
        );
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")),
            "{answer}"
        );
    }
}

/// Connections that only take room: some say nothing, others begin a request. The oldest have been closed again.
fn crowd(port: u16) -> Vec<TcpStream> {
    let begin = b"POST /raft HTTP/1.1\r\nhost: x\r\ncontent-length: 60000000\r\n\r\nslowly";
    let connect = |n: usize| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let _closed = stream.write_all(&begin[..begin.len() * (n % 3) / 2]);
        stream
    };
    (0..1000).map(connect).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pp_05_pp_08_pp_98_whoever_reaches_the_peer_port_changes_nothing() {
    let mut victims = Victims::start().await;
    let removed = removed(&mut victims.cluster.patient_client(0).await).await;
    let target = (0..3).find(|member| victims.ids[*member] != victims.leader);
    // After a linearizable read, the target has applied the removal.
    let mut own = victims.cluster.patient_client(target.unwrap()).await;
    own.get("k", None).await.unwrap();
    let port = victims.cluster.peer_port(target.unwrap());
    let leader = victims
        .ids
        .iter()
        .position(|it| *it == victims.leader)
        .unwrap();
    let good = Head {
        capabilities: "lease-terms",
        from: victims.leader,
        to: victims.ids[target.unwrap()],
        cluster: victims.cluster_id,
        version: "3.7.1",
        key: private_key(&mut victims.cluster, leader),
    };
    let vote = Message {
        from: good.from,
        to: good.to,
        context: "CampaignTransfer".into(),
        ..message(MessageType::MsgVote, victims.term + 1)
    };
    // Just after its streams stand, a member's single messages are still taken. One that is unreadable does no harm.
    let deadline = Instant::now() + PATIENCE;
    while !good.ask(port, "POST /raft", b"\xff").contains(HEARD) {
        assert!(
            Instant::now() < deadline,
            "the leader's streams never count"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for (request, head, body, status, reason) in requests(good, removed, &vote.encode_to_vec()) {
        let before = victims.refused(REQUESTS, reason);
        let answer = head.ask(port, &request, body);
        let says = answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(reason);
        assert!(says, "{request}: {answer}");
        victims.refuse(REQUESTS, reason, before, &request).await;
        victims.are_untouched(reason).await;
    }

    claim_to_have_forced(port, good, removed);
    victims.are_untouched("claims of a forced cluster").await;

    let crowd = crowd(port);
    let answer = ask(port, "GET /version", &[], b"");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    victims.are_untouched("a crowd").await;
    drop(crowd);
}

#[tokio::test(flavor = "multi_thread")]
async fn pp_83_the_stream_of_a_release_before_2_0_0_is_not_read() {
    let mut victims = Victims::start().await;
    let impostor = Impostor::start().await;
    impostor.joins(victims.cluster_id);
    impostor.runs_an_old_release();
    let mut client = victims.cluster.patient_client(0).await;
    let options = MemberAddOptions::new().with_is_learner();
    client
        .member_add([&impostor.url], Some(options))
        .await
        .unwrap();
    victims.cluster.server(0).logged(UPGRADE_FIRST);
    victims.are_untouched("an old release").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pp_43_pp_98_a_member_that_joins_is_not_misled() {
    let impostor = Impostor::start().await;
    let directory = tempfile::tempdir().unwrap();
    let port = free_port();
    let own = format!("http://127.0.0.1:{port}");
    let other = impostor.url.clone();
    let alone = format!(r#"[{{"id":7,"peerURLs":["{other}"]}}]"#);
    let elsewhere =
        format!(r#"[{{"id":7,"peerURLs":["{other}"]}},{{"id":8,"peerURLs":["http://x:1"]}}]"#);
    let with_own =
        format!(r#"[{{"id":7,"peerURLs":["{other}"]}},{{"id":8,"peerURLs":["{own}"]}}]"#);
    impostor.runs_an_old_release();
    impostor.answers(
        "/version",
        "200 OK",
        br#"{"etcdserver":"3.7.1","etcdcluster":"3.7.0"}"#,
    );
    for (answer, reason) in [
        ("nonsense".to_owned(), "cannot fetch cluster info"),
        (with_own, UPGRADE_FIRST),
        (alone, "names 2 members, and the cluster has 1"),
        (elsewhere, "the cluster has no member at"),
        (" ".repeat(5 << 20), "cannot fetch cluster info"),
    ] {
        impostor.joins(9);
        impostor.answers("/members", "200 OK", answer.as_bytes());
        let args = [
            format!("--listen-peer-urls={own}"),
            format!("--initial-advertise-peer-urls={own}"),
            format!("--initial-cluster=m1={own},m2={other}"),
            "--initial-cluster-state=existing".to_owned(),
        ];
        let client_url = format!("http://127.0.0.1:{}", free_port());
        let data_dir = directory.path().join("data");
        let mut joiner = Server::launch("m1", &data_dir, client_url, &args, &[]);
        let log = joiner.rest_of_log().join("\n");
        assert_eq!(joiner.wait().code(), Some(1), "{log}");
        assert!(log.contains(reason), "{reason}: {log}");
    }
}
