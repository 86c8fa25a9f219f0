//! Requests for a peer stream, sent in the name of an etcd member that never dials one itself (PP-12).

use crate::support::PATIENCE;
use crate::support::cluster::Cluster;
use crate::support::impostor::Impostor;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

struct Dialer {
    port: u16,
    request: String,
}

impl Dialer {
    async fn new(cluster: &Cluster) -> Self {
        let mut client = cluster.patient_client(0).await;
        let impostor = Impostor::start().await;
        impostor.runs_etcd();
        impostor.joins(
            client
                .status()
                .await
                .unwrap()
                .header()
                .unwrap()
                .cluster_id(),
        );
        let added = client.member_add([&impostor.url], None).await.unwrap();
        let (header, absent) = (added.header().unwrap(), added.member().unwrap().id());
        let request = format!(
            "GET /raft/stream/message/{absent:x} HTTP/1.1\r\nHost: any\r\nX-Server-Version: 3.7.0\r\n\
             X-Min-Cluster-Version: 3.0.0\r\n\
             X-Etcd-Cluster-Id: {:x}\r\nX-Raft-To: {:x}\r\n\r\n",
            header.cluster_id(),
            header.member_id(),
        );
        let port = cluster.peer_port(0);
        Self { port, request }
    }

    fn dial(&self) -> TcpStream {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(self.request.as_bytes()).unwrap();
        stream
    }

    /// The transport learns of a new member just after the response. It answers 404 until then, and 412 until it
    /// has dialed that member. Peers dial again.
    async fn first_stream(&self) -> TcpStream {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut stream = self.dial();
            let status = status_of(&mut stream);
            if !status.starts_with("HTTP/1.1 4") || Instant::now() > deadline {
                assert_eq!(status, "HTTP/1.1 200 OK");
                return stream;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Empty if the connection ends without a response.
fn status_of(stream: &mut TcpStream) -> String {
    let mut status = String::new();
    stream.take(15).read_to_string(&mut status).unwrap();
    status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_another_one_replaces_ends_with_its_connection() {
    let cluster = Cluster::start(1);
    let dialer = Dialer::new(&cluster).await;
    let mut first = dialer.first_stream().await;
    let mut second = dialer.dial();
    assert_eq!(status_of(&mut second), "HTTP/1.1 200 OK");
    assert!(first.read_to_end(&mut Vec::new()).is_ok(), "it stays open");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dial_that_was_abandoned_during_a_pause_gets_no_stream() {
    let mut cluster = Cluster::start(1);
    let dialer = Dialer::new(&cluster).await;
    let _live = dialer.first_stream().await;
    cluster.pause(0);
    let mut abandoned = dialer.dial();
    abandoned.shutdown(Shutdown::Write).unwrap();
    cluster.resume(0);
    assert_eq!(status_of(&mut abandoned), "");
}
