//! The Usage service of a real server, over gRPC and the JSON gateway.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod support;

use etcd_client::PutOptions;
use rusd_proto::rusdpb::usage_client::UsageClient;
use rusd_proto::rusdpb::{SizesRequest, SizesResponse};
use std::io::{Read, Write};
use support::{Options, Server};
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
    let ask = |headers| post(&server, "/v3/rusd/usage/sizes", headers, "{}");
    assert!(ask("").contains("user name is empty"));
    assert!(ask(&alice).contains("permission denied"));
    assert!(ask(&root).contains(" 200 OK"));
    let refused = usage(&server).await.sizes(SizesRequest::default()).await;
    assert!(
        refused
            .unwrap_err()
            .message()
            .contains("user name is empty")
    );
}
