//! The log lines that scripts wait for have etcd's messages and fields.

use crate::membership::once_possible;
use crate::support::cluster::{Cluster, lasting_port};
use crate::support::{READY, Server};
use etcd_client::MemberAddOptions;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;

const ESTABLISHED: &str = "established TCP streaming connection with remote peer";

/// The first line with this message, whether it has been logged already or is still to come.
fn line(server: &mut Server, message: &str) -> Value {
    let message = format!(r#""msg":"{message}""#);
    serde_json::from_str(&server.logged(&message)).unwrap()
}

/// The member id and the cluster id of a member that has bootstrapped.
fn ids(server: &mut Server) -> (Value, Value) {
    let line = line(server, "starting local member");
    (line["local-member-id"].clone(), line["cluster-id"].clone())
}

#[test]
fn a_restarted_member_logs_its_streams_and_a_foreign_one_the_cluster_id_mismatch() {
    let mut cluster = Cluster::start(2);
    let ((own, cluster_id), (other, _)) = (ids(cluster.server(0)), ids(cluster.server(1)));
    cluster.kill(0);
    let lost = "lost TCP streaming connection with remote peer";
    assert_eq!(line(cluster.server(1), lost)["remote-peer-id"], own);
    // Without a quorum, a read stalls and the other member gives up its leader.
    let read = "POST /v3/kv/range HTTP/1.0\r\ncontent-length: 14\r\n\r\n{\"key\":\"YQ==\"}";
    let address = cluster.server(1).client_url.replace("http://", "");
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(read.as_bytes()).unwrap();
    let stalled = "waiting for ReadIndex response took too long, retrying";
    assert_eq!(line(cluster.server(1), stalled)["level"], "warn");
    cluster.server(1).logged(" lost leader ");
    cluster
        .server(1)
        .logged(" is starting a new election at term ");
    cluster.launch(0);
    let restarted = cluster.server(0);
    let start = line(restarted, "restarting local member");
    assert_eq!(start["cluster-id"], cluster_id);
    let established = line(restarted, ESTABLISHED);
    assert_eq!(established["local-member-id"], own);
    assert_eq!(established["remote-peer-id"], other);
    assert_eq!(line(restarted, "peer became active")["peer-id"], other);

    cluster.kill(0);
    std::fs::remove_dir_all(cluster.data_dir_of(0)).unwrap();
    // The start gate must not find the other cluster.
    cluster.pause(1);
    cluster.launch_with(0, &["--initial-cluster-token=another"]);
    cluster.server(0).wait_for_log("serving peer traffic");
    cluster.resume(1);
    let foreign = cluster.server(0);
    let ignored = "request sent was ignored by remote peer due to cluster ID mismatch";
    let ignored = line(foreign, ignored);
    assert_eq!(ignored["error"], "cluster ID mismatch");
    assert_eq!(ignored["remote-peer-cluster-id"], cluster_id);
    let error = line(
        foreign,
        "request sent was ignored due to cluster ID mismatch",
    );
    assert_eq!(error["level"], "error");
    assert!(!foreign.log.iter().any(|line| line.contains(ESTABLISHED)));
    let rejected = line(cluster.server(1), "request cluster ID mismatch");
    assert_eq!(rejected["local-member-cluster-id"], cluster_id);
}

#[test]
fn a_stream_request_for_another_member_is_logged() {
    let mut cluster = Cluster::start(2);
    let (from, cluster_id) = ids(cluster.server(1));
    let (from, cluster_id) = (from.as_str().unwrap(), cluster_id.as_str().unwrap());
    let request = format!(
        "GET /raft/stream/message/{from} HTTP/1.0\r\nx-server-from: {from}\r\nx-server-version: 3.7.1\r\n\
         x-etcd-cluster-id: {cluster_id}\r\nx-raft-to: abc\r\n\r\n"
    );
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.peer_port(0))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
    let ignored = line(cluster.server(0), "ignored streaming request; ID mismatch");
    assert_eq!(ignored["remote-peer-id-header"], "abc");
    assert_eq!(ignored["remote-peer-id-from"], from);
}

#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_and_hash_checks_are_logged_and_a_join_is_no_violation() {
    let flags = [
        "--compact-hash-check-time=1s",
        "--strict-reconfig-check=false",
    ];
    let mut cluster = Cluster::with_flags(1, &flags);
    let mut client = cluster.patient_client(0).await;
    let port = lasting_port();
    let learner = MemberAddOptions::new().with_is_learner();
    let added = client.member_add([format!("http://127.0.0.1:{port}")], Some(learner));
    let id = added.await.unwrap().member().unwrap().id();
    let hex = format!("{id:x}");
    let mut joined = cluster.join("m2", port);
    joined.wait_for_log(READY);
    let leader = cluster.server(0);
    leader.wait_for_log(&format!(r#""added-peer-id":"{hex}""#));
    let finished = line(leader, "finished compaction hash check");
    assert_eq!(finished["number-of-hashes-checked"], 0);
    assert!(line(leader, "set initial cluster version")["cluster-version"].is_string());
    once_possible(async || client.member_promote(id).await).await;
    assert_eq!(line(leader, "promote member")["promoted-member-id"], *hex);
    client.member_remove(id).await.unwrap();
    assert_eq!(
        line(leader, "removed member")["removed-remote-peer-id"],
        *hex
    );
    for log in [&joined.rest_of_log()[..], leader.log_so_far()] {
        let violation = log
            .iter()
            .find(|line| line.contains("invalid Raft messages"));
        assert_eq!(violation, None);
    }
}
