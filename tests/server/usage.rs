//! The Usage service of a real server, over gRPC and the JSON gateway.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp, WatchOptions};
use rusd_proto::rusdpb::usage_client::UsageClient;
use rusd_proto::rusdpb::{
    ActivityRequest, ActivityResponse, ClientsRequest, SizesRequest, SizesResponse,
};
use std::io::{Read, Write};
use std::time::{Duration, Instant};
use support::{Options, PATIENCE, Server};
use tonic::Code;
use tonic::transport::Channel;

async fn usage(server: &Server) -> UsageClient<Channel> {
    let endpoint = Channel::from_shared(server.client_url.clone()).unwrap();
    UsageClient::new(endpoint.connect().await.unwrap())
}

/// The whole HTTP response of the gateway.
fn post(server: &Server, path: &str, headers: &str, body: &str) -> String {
    let address = server.client_url.trim_start_matches("http://");
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    let length = body.len();
    let request =
        format!("POST {path} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn children(response: &SizesResponse) -> Vec<(&str, u64)> {
    let children = response.children.iter();
    children
        .map(|child| (str::from_utf8(&child.prefix).unwrap(), child.keys))
        .collect()
}

#[tokio::test]
async fn sizes_are_listed_in_pages_or_by_size() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let (mut client, mut usage) = (server.client().await, usage(&server).await);
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    for (key, bytes) in [("/a/1", 10), ("/a/b/2", 10), ("/b/1", 5000), ("/c", 900)] {
        let leased = key
            .starts_with("/a/")
            .then(|| PutOptions::new().with_lease(lease));
        client.put(key, vec![0; bytes], leased).await.unwrap();
    }
    client.delete("/b/1", None).await.unwrap();

    let mut request = SizesRequest {
        prefix: "/".into(),
        limit: 2,
        ..SizesRequest::default()
    };
    let first = usage.sizes(request.clone()).await.unwrap().into_inner();
    assert_eq!(children(&first), [("/a/", 2), ("/b/", 0)]);
    let total = first.total.unwrap();
    assert_eq!((total.keys, total.leased_keys), (3, 2));
    assert!((5000..5050).contains(&total.history_bytes), "{total:?}");
    request.from = first.next;
    let second = usage.sizes(request.clone()).await.unwrap().into_inner();
    assert_eq!(children(&second), [("/c", 1)]);
    assert!(second.next.is_empty() && second.children[0].is_key);

    (request.from, request.largest) = (Default::default(), true);
    let largest = usage.sizes(request.clone()).await.unwrap().into_inner();
    assert_eq!(children(&largest), [("/b/", 0), ("/c", 1)]);
    assert_eq!(largest.examined, 3);

    request.limit = 10_001;
    let refused = usage.sizes(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("limit 10001"), "{refused}");
    let json = post(&server, "/v3/rusd/usage/sizes", "", "{}");
    assert!(json.contains(r#""prefix":"Lw==","keys":"3""#), "{json}");
}

#[tokio::test]
async fn with_auth_only_root_sees_usage() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::args(&["--bcrypt-cost", "4"]));
    let mut client = server.client().await;
    for user in ["root", "alice"] {
        client.user_add(user, "secret", None).await.unwrap();
    }
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    let log_in = |user: &str| {
        let body = format!(r#"{{"name":"{user}","password":"secret"}}"#);
        let response = post(&server, "/v3/auth/authenticate", "", &body);
        let token = response.split(r#""token":""#).nth(1).unwrap();
        format!("Authorization: {}\r\n", token.split('"').next().unwrap())
    };
    let (alice, root) = (log_in("alice"), log_in("root"));
    for call in ["sizes", "activity", "clients"] {
        let ask = |headers| post(&server, &format!("/v3/rusd/usage/{call}"), headers, "{}");
        assert!(ask("").contains("user name is empty"));
        assert!(ask(&alice).contains("permission denied"));
        assert!(ask(&root).contains(" 200 OK"));
    }
    for call in ["connections", "disconnect"] {
        let path = format!("/v3/rusd/usage/{call}");
        let ask = |headers, body| post(&server, &path, headers, body);
        assert!(ask("", r#"{"user":"a"}"#).contains("user name is empty"));
        assert!(ask(&root, r#"{"user":"a"}"#).contains(" 200 OK"));
        assert!(ask(&root, r#"{"address":"host"}"#).contains("give an IP address"));
    }
    let all = post(&server, "/v3/rusd/usage/disconnect", &root, "{}");
    assert!(all.contains("give at least one"), "{all}");
    let denied = post(&server, "/v3/kv/put", "", r#"{"key":"eA=="}"#);
    assert!(denied.contains("user name is empty"));
    let activity = post(&server, "/v3/rusd/usage/activity", &root, "{}");
    assert!(!activity.contains("hot_keys"), "{activity}");
    let response = post(&server, "/v3/rusd/usage/clients", &root, "{}");
    let json: serde_json::Value =
        serde_json::from_str(response.split("\r\n\r\n").nth(1).unwrap()).unwrap();
    let mut clients = json["clients"].as_array().unwrap().iter();
    let alice = clients.find(|client| client["name"] == "alice").unwrap();
    assert_eq!(alice["kind"], "user");
    let counts = ["requests", "rejections"].map(|name| alice["total"][name].as_f64());
    assert_eq!(counts, [Some(3.0); 2]);
    let refused = usage(&server).await.sizes(SizesRequest::default()).await;
    assert!(
        refused
            .unwrap_err()
            .message()
            .contains("user name is empty")
    );
}

async fn activity(usage: &mut UsageClient<Channel>) -> ActivityResponse {
    let request = ActivityRequest {
        prefix: "/".into(),
        limit: 0,
    };
    usage.activity(request).await.unwrap().into_inner()
}

#[tokio::test]
async fn rates_and_watchers_are_counted_by_prefix() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::default());
    let (mut client, mut usage) = (server.client().await, usage(&server).await);
    let prefix = || Some(WatchOptions::new().with_prefix());
    let mut watch = client.watch("/hot/", prefix()).await.unwrap();
    let first = watch.message().await.unwrap().unwrap().watch_id();
    watch.watch("/idle/", prefix()).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());

    // One transaction writes everything, so its operations enter and leave the window together.
    let keys = ["/hot/a", "/hot/b/c", "/hot/d", "/warm"];
    let txn = Txn::new()
        .when([Compare::version("/warm", CompareOp::Greater, -1)])
        .and_then(keys.map(|key| TxnOp::put(key, "value", None)))
        .or_else([TxnOp::get("/never/", None)]);
    let deadline = Instant::now() + PATIENCE;
    let report = loop {
        let started = Instant::now();
        client.txn(txn.clone()).await.unwrap();
        assert_eq!(watch.message().await.unwrap().unwrap().events().len(), 3);
        client.get("/hot/d", None).await.unwrap();
        let report = activity(&mut usage).await;
        // Only a stall of the whole window empties it.
        if started.elapsed() < Duration::from_secs(9) {
            break report;
        }
        assert!(Instant::now() < deadline);
    };
    let names: Vec<_> = report.children.iter().map(|it| it.prefix.clone()).collect();
    assert_eq!(names, ["/hot/", "/warm", "/idle/"]);
    let (hot, warm) = (&report.children[0], &report.children[1]);
    assert!((hot.writes / warm.writes - 3.0).abs() < 1e-6, "{report:?}");
    assert!((warm.written_bytes / warm.writes - 10.0).abs() < 1e-6);
    assert!(hot.watch_events > 0.0 && hot.read_bytes > hot.reads && warm.is_key);
    assert_eq!((hot.watchers, report.total.unwrap().watchers), (1, 2));
    assert_eq!(report.hot_keys[0].prefix, "/hot/d");

    watch.cancel(first).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().canceled());
    assert_eq!(activity(&mut usage).await.total.unwrap().watchers, 1);
    drop((watch, client));
    while activity(&mut usage).await.total.unwrap().watchers > 0 {
        assert!(
            Instant::now() < deadline + PATIENCE,
            "the watch still counts"
        );
    }
}

#[tokio::test]
async fn clients_are_counted_exactly_and_metrics_are_opt_in() {
    for flags in [&[][..], &["--usage-metrics", "2"]] {
        let directory = tempfile::tempdir().unwrap();
        let server = Server::start(directory.path(), &Options::args(flags));
        let mut client = server.client().await;
        let keys: [&[u8]; 3] = [b"/\"\n\xff/k", b"/b/k", b"/c/k"];
        for (key, bytes) in keys.into_iter().zip([9000, 900, 90]) {
            client.put(key, vec![0; bytes], None).await.unwrap();
        }
        let request = ClientsRequest {
            limit: 0,
            connections_limit: 5,
        };
        let report = usage(&server)
            .await
            .clients(request)
            .await
            .unwrap()
            .into_inner();
        let [only] = &report.clients[..] else {
            panic!("{report:?}");
        };
        assert_eq!(
            (only.kind.as_str(), only.name.as_str()),
            ("address", "127.0.0.1")
        );
        let total = only.total.unwrap();
        assert_eq!((total.requests, total.bytes_in), (3.0, 10_018.0));
        assert_eq!(
            (only.open_connections, only.connections[0].total),
            (1, only.total)
        );

        let metrics = server.http("/metrics");
        let series = |name| Vec::from_iter(metrics.lines().filter(|line| line.starts_with(name)));
        if flags.is_empty() {
            assert!(series("rusd_usage_").is_empty());
            continue;
        }
        let mut keys = series("rusd_usage_prefix_keys");
        keys.sort_unstable();
        let odd = r#"rusd_usage_prefix_keys{prefix="/\"\\u000a\\xff/"} 1"#;
        assert_eq!(keys, [odd, r#"rusd_usage_prefix_keys{prefix="/b/"} 1"#]);
        let requests = r#"rusd_usage_client_requests_total{client="127.0.0.1",kind="address"} 4"#;
        assert_eq!(series("rusd_usage_client_requests_total"), [requests]);
    }
}

#[tokio::test]
async fn without_tracking_only_sizes_are_served() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(
        directory.path(),
        &Options::args(&["--usage-tracking=false"]),
    );
    let mut usage = usage(&server).await;
    usage.sizes(SizesRequest::default()).await.unwrap();
    let refused = usage.clients(ClientsRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
}
