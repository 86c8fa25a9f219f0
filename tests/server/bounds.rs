//! What clients can create on a real server is bounded, and others do not notice: clients made by hand from frames of
//! HTTP/2, beside ordinary ones.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use bytes::Bytes;
use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, CompactionOptions, DeleteOptions, EventType, GetOptions,
    LeaseGrantOptions, Txn, TxnOp, WatchOptions,
};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::Request;
use std::time::Duration;
use support::{Options, PATIENCE, Server};
use tokio::net::TcpStream;

const MIB: usize = 1 << 20;

/// A connection whose client reads and sends what its test says.
async fn connect(server: &Server) -> SendRequest<Bytes> {
    let address = server.client_url.strip_prefix("http://").unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let (client, connection) = h2::client::Builder::new()
        .initial_window_size(64 * 1024)
        .initial_connection_window_size(1 << 30)
        .initial_max_send_streams(10_000)
        .max_send_buffer_size(2 * MIB)
        .handshake(stream)
        .await
        .unwrap();
    // It ends when the server closes it.
    tokio::spawn(async { connection.await.is_ok() });
    client.ready().await.unwrap()
}

/// Begins a call.
fn call(client: &mut SendRequest<Bytes>, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post(format!("http://etcd{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .unwrap();
    client.send_request(request, false).unwrap()
}

/// A message with its prefix.
fn message(body: &[u8]) -> Bytes {
    let length = u32::try_from(body.len()).unwrap();
    [&[0], &length.to_be_bytes()[..], body].concat().into()
}

/// What the process holds in memory.
fn resident_bytes(server: &Server) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.unwrap().trim().trim_end_matches(" kB");
    kib.parse::<usize>().unwrap() * 1024
}

#[tokio::test]
async fn p6_unfinished_messages_hold_what_one_connection_may_and_others_go_on() {
    const CALLS: usize = 1000;
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let mut client = connect(&server).await;
    let mut calls = Vec::new();
    for _ in 0..CALLS {
        client = client.ready().await.unwrap();
        let (response, mut body) = call(&mut client, "/etcdserverpb.KV/Put");
        // All of it but the last byte.
        let put = message(&vec![0; 3 * MIB / 2]);
        body.send_data(put.slice(..put.len() - 1), false).unwrap();
        calls.push((response, body));
    }
    // Those that have no room in the end are refused, which is when nothing more comes.
    let mut other = server.client().await;
    let value = vec![b'v'; MIB];
    for n in 0..10 {
        other
            .put(format!("k{n}"), value.clone(), None)
            .await
            .unwrap();
    }
    let refused = tokio::time::timeout(PATIENCE, calls.pop().unwrap().0).await;
    let refused = refused.expect("the last call is answered").unwrap();
    let status = refused.headers().get("grpc-message").unwrap();
    assert_eq!(status, "etcdserver:%20too%20many%20requests");
    let held = resident_bytes(&server);
    assert!(held < 600 * MIB, "{} MiB", held / MIB);
}

#[tokio::test]
async fn a_large_put_gets_its_window_in_one_update() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let mut client = connect(&server).await;
    let (response, mut body) = call(&mut client, "/etcdserverpb.KV/Put");
    // The key "k", and a value of 1 MiB.
    let put = [&[0x0a, 1, b'k', 0x12, 0x80, 0x80, 0x40][..], &vec![7; MIB]];
    let mut rest = message(&put.concat());
    body.reserve_capacity(rest.len());
    let mut waits = 0;
    while !rest.is_empty() {
        let window = std::future::poll_fn(|context| body.poll_capacity(context)).await;
        let piece = rest.split_to(rest.len().min(window.unwrap().unwrap()));
        body.send_data(piece, rest.is_empty()).unwrap();
        waits += 1;
    }
    let mut response = response.await.unwrap().into_body();
    while response.data().await.is_some() {}
    let trailers = response.trailers().await.unwrap().unwrap();
    assert_eq!(trailers["grpc-status"], "0");
    // The default window, the server's settings, the first frame, and the grant. Without it there are at least 17.
    assert!(waits <= 4, "{waits}");
}

#[tokio::test]
async fn p6_replies_that_are_not_read_hold_what_one_connection_may_and_others_go_on() {
    const READERS: usize = 40;
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let mut other = server.client().await;
    let value = vec![b'v'; MIB];
    for n in 0..50 {
        other
            .put(format!("k{n}"), value.clone(), None)
            .await
            .unwrap();
    }
    let mut client = connect(&server).await;
    // Everything from "k" on.
    let range = message(&[0x0a, 1, b'k', 0x12, 1, 0]);
    let mut calls = Vec::new();
    for _ in 0..READERS {
        client = client.ready().await.unwrap();
        let (response, mut body) = call(&mut client, "/etcdserverpb.KV/Range");
        body.send_data(range.clone(), true).unwrap();
        calls.push(response);
    }
    // Some have a reply that nobody reads, and the others are refused because of that.
    let mut unread: Vec<RecvStream> = Vec::new();
    let mut refused = 0;
    for response in calls {
        let response = tokio::time::timeout(PATIENCE, response).await;
        let response = response.expect("each call is answered").unwrap();
        refused += usize::from(response.headers().contains_key("grpc-status"));
        unread.push(response.into_body());
    }
    assert!((1..READERS).contains(&refused), "{refused}");
    // As much as this client takes in one reply.
    let page = GetOptions::new().with_prefix().with_limit(3);
    let page = other.get("k", Some(page)).await.unwrap();
    assert_eq!(page.kvs().len(), 3);
    let held = resident_bytes(&server);
    assert!(held < 900 * MIB, "{} MiB", held / MIB);
}

#[tokio::test]
async fn kv_p07_l_02_leases_take_of_the_quota_and_give_it_back() {
    let directory = tempfile::tempdir().unwrap();
    let quota = Options::args(&["--quota-backend-bytes", "65536"]);
    let server = Server::start(directory.path(), &quota);
    let mut client = server.client().await;
    let grant = |id| Some(LeaseGrantOptions::new().with_id(id));
    let mut granted = 0;
    let refused = loop {
        match client.lease_grant(600, grant(granted + 1)).await {
            Ok(_) => granted += 1,
            Err(refused) => break refused,
        }
        assert!(granted <= 1024, "64 KiB hold no more leases of 64 bytes");
    };
    assert!(
        refused.to_string().contains("database space exceeded"),
        "{refused}"
    );
    assert!(granted > 900, "{granted}");
    for id in 1..=10 {
        client.lease_revoke(id).await.unwrap();
    }
    let alarms = client
        .alarm(AlarmAction::Get, AlarmType::Nospace, None)
        .await
        .unwrap();
    let member = alarms.alarms()[0].member_id();
    let mut options = AlarmOptions::new();
    options.with_member(member);
    client
        .alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(options))
        .await
        .unwrap();
    client.lease_grant(600, grant(1)).await.unwrap();
}

#[tokio::test]
async fn p6_a_client_that_holds_up_others_is_disconnected() {
    // One connection may not hold all: several can.
    const CONNECTIONS: usize = 5;
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &Options::default());
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut client = connect(&server).await;
        for _ in 0..90 {
            client = client.ready().await.unwrap();
            let (response, mut body) = call(&mut client, "/etcdserverpb.KV/Put");
            let put = message(&vec![0; 3 * MIB / 2]);
            body.send_data(put.slice(..MIB), false).unwrap();
            clients.push((client.clone(), response, body));
        }
    }
    let mut other = server.client().await;
    let large = other.put("k", vec![b'v'; MIB], None);
    let put = tokio::time::timeout(PATIENCE + Duration::from_secs(1), large).await;
    put.expect("it is answered").unwrap();
    server.wait_for_log("closed a connection: others wait");
}

#[tokio::test]
async fn kv_d01_a_bulk_delete_is_one_revision_with_every_event_and_survives_a_kill() {
    const KEYS: usize = 12_000;
    let key = |n: usize| format!("bulk/{n:05}");
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    for first in (0..KEYS).step_by(100) {
        let puts: Vec<_> = (first..first + 100)
            .map(|n| TxnOp::put(key(n), key(n), None))
            .collect();
        client.txn(Txn::new().and_then(puts)).await.unwrap();
    }
    let options = WatchOptions::new().with_prefix().with_prev_key();
    let mut inside = client.watch("bulk/", Some(options)).await.unwrap();
    let mut outside = client.watch("other", None).await.unwrap();

    let options = DeleteOptions::new().with_prefix().with_prev_key();
    let deleted = client.delete("bulk/", Some(options)).await.unwrap();
    assert_eq!(
        (deleted.deleted(), deleted.prev_kvs().len()),
        (KEYS as i64, KEYS)
    );
    let revision = deleted.header().unwrap().revision();
    client.put("other", "", None).await.unwrap();
    let events = next_events(&mut inside).await;
    assert_eq!(events.len(), KEYS);
    for (n, event) in events.iter().enumerate() {
        let (kv, previous) = (event.kv().unwrap(), event.prev_kv().unwrap());
        assert_eq!(
            (event.event_type(), kv.mod_revision()),
            (EventType::Delete, revision)
        );
        assert_eq!([kv.key(), previous.value()], [key(n).as_bytes(); 2]);
    }
    let events = next_events(&mut outside).await;
    assert_eq!(events[0].kv().unwrap().mod_revision(), revision + 1);

    let hash = client.hash_kv(revision).await.unwrap().hash();
    server.kill();
    let server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    let count = |revision| {
        GetOptions::new()
            .with_prefix()
            .with_count_only()
            .with_revision(revision)
    };
    for (revision, keys) in [(revision - 1, KEYS as i64), (revision, 0)] {
        let counted = client.get("bulk/", Some(count(revision))).await.unwrap();
        assert_eq!(counted.count(), keys);
    }
    assert_eq!(client.hash_kv(revision).await.unwrap().hash(), hash);

    // Watches that resume across the delete get their own part of it.
    for (watched, changed) in [(key(7), revision), ("other".to_owned(), revision + 1)] {
        let options = WatchOptions::new().with_start_revision(revision);
        let mut resumed = client.watch(watched, Some(options)).await.unwrap();
        let events = next_events(&mut resumed).await;
        assert_eq!(events.len(), 1);
        assert_eq!(events[0].kv().unwrap().mod_revision(), changed);
    }
}

#[tokio::test]
async fn w_07_a_slow_watcher_outlasts_a_compaction_and_does_not_delay_a_physical_one() {
    const PUTS: i64 = 200;
    let value = |revision: i64| vec![revision as u8; 100_000];
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    client.put("k", value(2), None).await.unwrap();
    let mut watches = Vec::new();
    for _ in 0..2 {
        let options = WatchOptions::new().with_prev_key();
        let mut own = server
            .client()
            .await
            .watch_client()
            .max_decoding_message_size(16 * MIB);
        let mut watch = own.watch("k", Some(options)).await.unwrap();
        assert!(watch.message().await.unwrap().unwrap().created());
        watches.push(watch);
    }
    let newest = 2 + PUTS;
    for revision in 3..=newest {
        client.put("k", value(revision), None).await.unwrap();
    }
    client.compact(newest, None).await.unwrap();

    // Everybody else sees the compaction at once.
    let options = GetOptions::new().with_revision(newest - 1);
    let refused = client.get("k", Some(options)).await.unwrap_err();
    assert!(refused.to_string().contains("has been compacted"));
    let options = WatchOptions::new().with_start_revision(newest - 1);
    let mut late = client.watch("k", Some(options)).await.unwrap();
    assert!(late.message().await.unwrap().unwrap().created());
    assert_eq!(
        late.message().await.unwrap().unwrap().compact_revision(),
        newest
    );
    assert_eq!(client.hash_kv(0).await.unwrap().compact_version(), newest);

    let mut next = 3;
    while next <= newest {
        let events = next_events(&mut watches[0]).await;
        assert!(!events.is_empty(), "cancelled before {next}");
        for event in events {
            assert_eq!(event.kv().unwrap().mod_revision(), next);
            assert!(event.prev_kv().unwrap().value() == value(next - 1));
            next += 1;
        }
    }

    // The other watcher has read nothing.
    client.put("k", "", None).await.unwrap();
    let physical = CompactionOptions::new().with_physical();
    client.compact(newest + 1, Some(physical)).await.unwrap();
    let mut sent = 0;
    while let events @ [_, ..] = &next_events(&mut watches[1]).await[..] {
        sent += events.len() as i64;
        assert!(sent < PUTS, "its history was kept");
    }
}

#[tokio::test]
async fn a_stalled_download_raises_no_alarm_and_ends_once_its_history_exceeds_the_quota() {
    const QUOTA_MIB: usize = 12;
    const LIVE_MIB: u8 = 8;
    let directory = tempfile::tempdir().unwrap();
    let quota = format!("--quota-backend-bytes={}", QUOTA_MIB * MIB);
    let mut server = Server::start(directory.path(), &Options::args(&[&quota]));
    let mut client = server.client().await;
    for key in 1..=LIVE_MIB {
        client.put([key], vec![key; MIB], None).await.unwrap();
    }
    let path = "/etcdserverpb.Maintenance/Snapshot";
    let (response, mut body) = call(&mut connect(&server).await, path);
    body.send_data(message(&[]), true).unwrap();
    let mut download = response.await.unwrap().into_body();
    let first = download.data().await.unwrap().unwrap();

    for _ in 0..QUOTA_MIB {
        let put = client.put([1], vec![0; MIB], None).await.unwrap();
        let revision = put.header().unwrap().revision();
        client.compact(revision, None).await.unwrap();
        let is_uncounted = async {
            while client.status().await.unwrap().db_size() >= (i64::from(LIVE_MIB) + 1) << 20 {}
        };
        let is_uncounted = tokio::time::timeout(PATIENCE, is_uncounted).await;
        is_uncounted.expect("the compacted value leaves the reported size");
    }
    server.wait_for_log("ended a slow reader");

    let mut next = Some(first);
    while let Some(data) = next {
        let window = download.flow_control();
        window.release_capacity(data.len()).unwrap();
        next = download.data().await.transpose().unwrap();
    }
    let trailers = download.trailers().await.unwrap().unwrap();
    let error = trailers["grpc-message"].to_str().unwrap();
    assert!(error.contains("ended%20this%20download"), "{error}");
}

#[tokio::test]
async fn p5_a_list_whose_client_stalls_holds_up_no_compaction_and_comes_whole() {
    use prost::Message;
    use rusd_proto::etcdserverpb::{RangeRequest, RangeResponse};
    use rusd_proto::mvccpb::KeyValue;
    const KEYS: u8 = 100;
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let mut client = server.client().await;
    for n in 0..KEYS {
        client.put([b'k', n], vec![n; 100_000], None).await.unwrap();
    }
    let request = RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        limit: i64::from(KEYS - 1),
        ..RangeRequest::default()
    };
    let (response, mut body) = call(&mut connect(&server).await, "/etcdserverpb.KV/Range");
    body.send_data(message(&request.encode_to_vec()), true)
        .unwrap();
    let mut body = response.await.unwrap().into_body();

    let options = DeleteOptions::new().with_prefix();
    let deleted = client.delete("k", Some(options)).await.unwrap();
    let revision = deleted.header().unwrap().revision();
    let physical = CompactionOptions::new().with_physical();
    client.compact(revision, Some(physical)).await.unwrap();

    let mut sent = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.unwrap();
        body.flow_control().release_capacity(data.len()).unwrap();
        sent.extend(data);
    }
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "0");
    assert!(sent == message(&sent[5..]));
    let list = RangeResponse::decode(&sent[5..]).unwrap();
    let shown = (
        list.header.unwrap().revision,
        list.count,
        list.more,
        list.kvs.len(),
    );
    assert_eq!(
        shown,
        (revision - 1, KEYS.into(), true, usize::from(KEYS - 1))
    );
    for (n, kv) in (0..).zip(list.kvs) {
        assert!(KeyValue::decode(kv).unwrap().value == vec![n; 100_000]);
    }
}

async fn next_events(stream: &mut etcd_client::WatchStream) -> Vec<etcd_client::Event> {
    loop {
        let response = tokio::time::timeout(PATIENCE, stream.message()).await;
        let response = response.unwrap().unwrap().unwrap();
        if !response.created() {
            return response.events().to_vec();
        }
    }
}

#[test]
fn p6_an_endless_file_is_refused() {
    for (flag, bytes) in [
        ("--config=/dev/zero", MIB),
        ("--config-file=/dev/zero", MIB),
        ("--auth-token=jwt,sign-method=RS256,priv-key=/dev/zero", MIB),
        ("--auth-token=jwt,sign-method=RS256,pub-key=/dev/zero", MIB),
        (
            "--cert-file=/dev/zero --key-file=/dev/zero --listen-client-urls=https://127.0.0.1:1 \
             --advertise-client-urls=https://127.0.0.1:1",
            64 * MIB,
        ),
    ] {
        let mut command = std::process::Command::new(support::binary());
        let output = command
            .env_clear()
            .arg("check-config")
            .args(flag.split(' '))
            .output()
            .unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        let is_refused =
            !output.status.success() && error.contains(&format!("longer than {bytes} bytes"));
        assert!(is_refused, "{flag}: {error}");
    }
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GO_AWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[test]
fn late_frames_of_refused_calls_and_empty_frames_keep_the_connection() {
    use std::io::{Read, Write};
    let open = |stream: u32, method: &str| {
        let path = format!("/etcdserverpb.KV/{method}");
        // In HPACK: POST, http, the path, and the content type.
        let block = [
            &[0x83, 0x86, 4, path.len() as u8],
            path.as_bytes(),
            b"\x5f\x10application/grpc",
        ];
        frame(HEADERS, END_HEADERS, stream, &block.concat())
    };
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let mut socket =
        std::net::TcpStream::connect(server.client_url.replace("http://", "")).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    // Sends frames, and waits for so many of a kind with these flags.
    let mut exchange = |frames: Vec<u8>, awaited: [u8; 2], mut count: usize| {
        socket.write_all(&frames).unwrap();
        while count > 0 {
            let mut head = [0; 9];
            socket.read_exact(&mut head).unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            socket.read_exact(&mut payload).unwrap();
            assert_ne!(head[3], GO_AWAY, "{}", payload.escape_ascii());
            count -= usize::from(head[3..5] == awaited);
        }
    };
    let preface = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        &frame(SETTINGS, 0, 0, b"")[..],
    ];
    exchange(preface.concat(), [SETTINGS, 0], 1);
    let mut streams = (1..).step_by(2);
    for _ in 0..10 {
        let refused: Vec<u32> = streams.by_ref().take(200).collect();
        exchange(
            refused.iter().flat_map(|it| open(*it, "None")).collect(),
            [RESET, 0],
            200,
        );
        let late = refused.iter().flat_map(|it| frame(DATA, 0, *it, &[0; 300]));
        let ranges = streams.by_ref().take(20).flat_map(|it| {
            let request = frame(DATA, 0, it, &message(b"\n\x01k"));
            [
                open(it, "Range"),
                request,
                frame(DATA, 0, it, b""),
                frame(DATA, END_STREAM, it, b""),
            ]
            .concat()
        });
        exchange(
            late.chain(ranges).collect(),
            [HEADERS, END_STREAM | END_HEADERS],
            20,
        );
    }
}
