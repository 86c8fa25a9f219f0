//! A snapshot has every acknowledged write, or it fails.

use crate::behaviour::{insist, others, read};
use crate::membership::learner;
use crate::support::cluster::Cluster;
use crate::support::relay::Flow;
use crate::support::{PATIENCE, Server, binary, free_port, reaches};
use rusd_proto::etcdserverpb::SnapshotRequest;
use rusd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

const EARLY: &str = "the early value";
const LATE: &str = "the late value";
const WARNING: &str = "may lack acknowledged writes";

/// Which of the two values the snapshot has.
async fn save(url: &str, is_serializable: bool) -> Result<[bool; 2], tonic::Status> {
    let channel = tonic::transport::Endpoint::new(url.to_owned()).unwrap();
    let mut client = MaintenanceClient::new(channel.connect().await.unwrap());
    let mut request = tonic::Request::new(SnapshotRequest {});
    if is_serializable {
        let value = "serializable".parse().unwrap();
        request.metadata_mut().insert("rusd-snapshot", value);
    }
    let (mut blobs, mut image) = (client.snapshot(request).await?.into_inner(), Vec::new());
    while let Some(message) = blobs.message().await? {
        image.extend(message.blob);
    }
    Ok([EARLY, LATE].map(|value| image.windows(value.len()).any(|it| it == value.as_bytes())))
}

fn save_as_json(url: &str, header: &str) -> String {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = "POST /v3/maintenance/snapshot HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 2";
    write!(stream, "{head}\r\n{header}\r\n{{}}").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// A `grpc-proxy` in front of one member.
struct Proxy {
    url: String,
    process: Child,
}

impl Proxy {
    async fn start(endpoint: &str) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let process = Command::new(binary())
            .args([
                "grpc-proxy",
                "start",
                "--listen-addr",
                &address,
                "--endpoints",
                endpoint,
            ])
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let proxy = Self {
            url: format!("http://{address}"),
            process,
        };
        assert!(reaches(true, PATIENCE, || TcpStream::connect(&address).is_ok()).await);
        proxy
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// All three members have the early value. Also returns a follower.
async fn cluster() -> (Cluster, usize) {
    let cluster = Cluster::start(3);
    insist(&cluster, &[0, 1, 2], "early", EARLY).await;
    for member in 0..3 {
        assert!(
            read(&mut cluster.patient_client(member).await, "early")
                .await
                .is_some()
        );
    }
    let follower = (cluster.leader().await + 1) % 3;
    (cluster, follower)
}

fn has_warned(server: &mut Server) -> bool {
    server.logged("successfully sent database snapshot");
    server.log.concat().contains(WARNING)
}

#[tokio::test(flavor = "multi_thread")]
async fn m_05_a_member_that_is_cut_off_sends_a_snapshot_only_if_asked_for_a_stale_one() {
    let (mut cluster, member) = cluster().await;
    let url = cluster.urls()[member].clone();
    let proxy = Proxy::start(&url).await;
    cluster.relay.isolate(member, Flow::Cut);
    insist(&cluster, &others(&cluster, member), "late", LATE).await;

    let json = tokio::task::spawn_blocking({
        let url = url.clone();
        move || save_as_json(&url, "")
    });
    let (direct, proxied) = tokio::join!(save(&url, false), save(&proxy.url, false));
    let (refusal, proxied) = (direct.unwrap_err(), proxied.unwrap_err());
    assert_eq!(refusal.code(), tonic::Code::Unknown);
    for said in [refusal.message(), proxied.message(), &json.await.unwrap()] {
        for remedy in ["rusd-snapshot: serializable", "rusdutl snapshot export"] {
            assert!(said.contains(remedy), "{said}");
        }
    }
    assert_eq!(save(&url, true).await.unwrap(), [true, false]);
    assert!(has_warned(cluster.server(member)));
    assert_eq!(save(&proxy.url, true).await.unwrap(), [true, false]);
    let json = save_as_json(&url, "Grpc-Metadata-Rusd-Snapshot: serializable\r\n");
    assert!(json.contains("\"blob\""), "{json}");
}

#[tokio::test(flavor = "multi_thread")]
async fn m_05_a_snapshot_waits_for_the_writes_that_its_member_lacks() {
    let (mut cluster, member) = cluster().await;
    let (url, rest) = (cluster.urls()[member].clone(), others(&cluster, member));
    cluster.relay.set(&rest, &[member], Flow::Held);
    insist(&cluster, &rest, "late", LATE).await;
    let saved = tokio::spawn(async move { save(&url, false).await });
    let has_arrived = |page: String| {
        let is_start =
            |it: &&str| it.starts_with("grpc_server_started_total") && it.contains("\"Snapshot\"");
        page.lines().filter(is_start).any(|it| it.ends_with(" 1"))
    };
    let server = cluster.server(member);
    assert!(reaches(true, PATIENCE, || has_arrived(server.http("/metrics"))).await);
    cluster.relay.heal();
    assert_eq!(saved.await.unwrap().unwrap(), [true, true]);
    assert!(!has_warned(cluster.server(member)));
}

#[tokio::test(flavor = "multi_thread")]
async fn m_05_refused_connections_do_not_allow_a_stale_snapshot() {
    let (mut cluster, member) = cluster().await;
    for other in others(&cluster, member) {
        cluster.kill(other);
        cluster.relay.close_port(other);
    }
    let url = cluster.urls()[member].clone();
    let refusal = save(&url, false).await.unwrap_err();
    let remedy = "rusdctl snapshot save --serializable";
    assert!(refusal.message().contains(remedy), "{refusal}");
    assert_eq!(save(&url, true).await.unwrap(), [true, false]);
    assert!(has_warned(cluster.server(member)));
}

#[tokio::test(flavor = "multi_thread")]
async fn m_05_a_member_without_files_sends_its_own_state_only_if_asked() {
    let (mut cluster, member) = cluster().await;
    let url = cluster.urls()[member].clone();
    std::fs::remove_dir_all(cluster.data_dir_of(member).join("member/wal")).unwrap();
    cluster
        .server(member)
        .wait_for_log("relaying calls to another member");
    insist(&cluster, &others(&cluster, member), "late", LATE).await;
    assert_eq!(save(&url, true).await.unwrap(), [true, false]);
    assert_eq!(save(&url, false).await.unwrap(), [true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn m_05_a_learner_sends_every_acknowledged_write() {
    let (cluster, _) = cluster().await;
    let (_, mut learner) = learner(&cluster, &mut cluster.patient_client(0).await, "m4").await;
    insist(&cluster, &[0, 1, 2], "late", LATE).await;
    assert_eq!(
        save(&learner.client_url, false).await.unwrap(),
        [true, true]
    );
    assert!(!has_warned(&mut learner));
}
