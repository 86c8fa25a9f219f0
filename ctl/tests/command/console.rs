//! The guards of `rusdctl console`, against mock members. `tests/go/ctl` tests it against real clusters.
#![allow(clippy::unwrap_used, missing_docs)]

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A member that records the methods that are called, and ends each with an empty message and one gRPC status.
struct Mock {
    url: String,
    calls: Arc<Mutex<Vec<String>>>,
    /// The tasks that serve the open connections.
    connections: Arc<Mutex<Vec<tokio::task::JoinHandle<()>>>>,
    listening: tokio::task::JoinHandle<()>,
    stopping: tokio::sync::watch::Sender<()>,
    runtime: tokio::runtime::Runtime,
}

impl Mock {
    fn start(status: &'static str) -> Self {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let calls = Arc::new(Mutex::new(Vec::new()));
        let recorded = calls.clone();
        let respond = service_fn(move |request: Request<Incoming>| {
            let method = request.uri().path().rsplit('/').next().unwrap();
            // Each new connection begins with a health check.
            if method != "Check" {
                recorded.lock().unwrap().push(method.to_owned());
            }
            async move {
                request.into_body().collect().await.unwrap();
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", status.parse().unwrap());
                let message = Bytes::from_static(if status == "0" { &[0; 5] } else { &[] });
                let body = Full::new(message).with_trailers(std::future::ready(Some(Ok(trailers))));
                Ok::<_, Infallible>(Response::new(body))
            }
        });
        let (connections, stopping) = (
            Arc::<Mutex<Vec<_>>>::default(),
            tokio::sync::watch::Sender::new(()),
        );
        let (open, stop) = (connections.clone(), stopping.subscribe());
        let listening = runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                let connection = server.serve_connection(TokioIo::new(stream), respond.clone());
                let mut stop = stop.clone();
                open.lock().unwrap().push(tokio::spawn(async move {
                    let mut connection = std::pin::pin!(connection);
                    tokio::select! {
                        _ = &mut connection => return,
                        _ = stop.changed() => connection.as_mut().graceful_shutdown(),
                    }
                    let _closed_by_the_console = connection.await;
                }));
            }
        });
        Self {
            url,
            calls,
            connections,
            listening,
            stopping,
            runtime,
        }
    }

    /// Closes the port. A graceful shutdown waits for the answer to a ping, so the console then knows that its
    /// connection has ended.
    fn stop(self) {
        self.listening.abort();
        self.runtime.block_on(self.listening).unwrap_err();
        self.stopping.send_replace(());
        let connections = std::mem::take(&mut *self.connections.lock().unwrap());
        for connection in connections {
            self.runtime.block_on(connection).unwrap();
        }
    }

    fn calls(&self) -> String {
        self.calls.lock().unwrap().join(" ")
    }
}

struct Console {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    address: String,
}

fn command(flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusdctl"));
    command
        .env_clear()
        .args(["console", "--command-timeout=1m", "--dial-timeout=1m"]);
    command.args(flags);
    command
}

impl Console {
    fn start(flags: &[&str]) -> Self {
        let mut child = command(flags).stdout(Stdio::piped()).spawn().unwrap();
        Self {
            lines: BufReader::new(child.stdout.take().unwrap()).lines(),
            child,
            address: String::new(),
        }
    }

    /// Reads the next URL.
    fn token(&mut self) -> String {
        let line = self.lines.next().unwrap().unwrap();
        let url = line.strip_prefix("Console: http://").unwrap();
        let (address, token) = url.split_once("/ui/?token=").unwrap();
        self.address = address.into();
        token.into()
    }

    /// The header of a new session.
    fn session(&mut self) -> String {
        let token = self.token();
        let (_, opened) = self.send("POST /ui/api/session", &[], json!({ "token": token }));
        format!("x-rusd-session: {}", opened["session"].as_str().unwrap())
    }

    fn send(&self, target: &str, headers: &[&str], body: Value) -> (u16, Value) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(120)))
            .unwrap();
        let (host, body) = (format!("host: {}", self.address), body.to_string());
        // The first of two headers counts, so `headers` overrides these.
        let headers = [headers, &[&host, "content-type: application/json"]]
            .concat()
            .join("\r\n");
        let request = format!(
            "{target} HTTP/1.0\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.contains("frame-ancestors 'none'"), "{head}");
        assert!(
            !head.contains("set-cookie") && !head.contains("access-control"),
            "{head}"
        );
        (
            head[9..12].parse().unwrap(),
            serde_json::from_str(body).unwrap(),
        )
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _already_gone = self.child.wait();
    }
}

#[test]
fn a_token_works_once_and_every_call_needs_its_session() {
    let member = Mock::start("0");
    let mut console = Console::start(&["--endpoints", &member.url]);
    let token = console.token();
    let open = |body| console.send("POST /ui/api/session", &[], body).0;
    assert_eq!(
        [json!({}), json!({"token": ""}), json!({"token": "0"})].map(open),
        [401; 3]
    );
    assert_eq!(
        [(); 2].map(|()| open(json!({ "token": token }))),
        [200, 401]
    );

    let session = console.session();
    let unused = format!("x-rusd-session: {}", console.token());
    for target in ["POST /v3/kv/put", "POST /ui/api/decode"] {
        for (headers, status) in [
            (&[][..], 401),
            (&["x-rusd-session: "], 401),
            (&[unused.as_str()], 401),
            (&[&session, "origin: http://other.example"], 403),
            (&[&session, "sec-fetch-site: same-site"], 403),
            (&[&session, "host: other.example"], 421),
            (&[&session, "content-type: text/plain"], 400),
            (&[&session], 200),
        ] {
            assert_eq!(
                console.send(target, headers, json!({})).0,
                status,
                "{target} {headers:?}"
            );
        }
    }
    assert_eq!(
        console
            .send("POST /v3/auth/disable", &[&session], json!({}))
            .0,
        404
    );
    assert_eq!(member.calls(), "Put");
}

#[test]
fn read_only_lets_no_write_reach_the_cluster() {
    let member = Mock::start("0");
    let mut console = Console::start(&["--endpoints", &member.url, "--read-only"]);
    let session = console.session();
    assert_eq!(
        console.send("GET /ui/api/config", &[], json!({})).1["read_only"],
        true
    );
    let nested = |operation| json!({"failure": [{"request_txn": {"success": [operation]}}]});
    for (path, body) in [
        ("kv/put", json!({})),
        ("kv/deleterange", json!({})),
        ("kv/txn", nested(json!({"request_put": {}}))),
        ("lease/revoke", json!({})),
        ("maintenance/alarm", json!({"action": 2})),
        ("auth/user/add", json!({})),
    ] {
        let (status, error) = console.send(&format!("POST /v3/{path}"), &[&session], body);
        assert_eq!(
            (status, &error["reason"]),
            (403, &json!("read-only")),
            "{path}"
        );
    }
    let read = nested(json!({"request_range": {}}));
    assert_eq!(console.send("POST /v3/kv/txn", &[&session], read).0, 200);
    assert_eq!(member.calls(), "Txn");
}

#[test]
fn a_read_fails_over_but_a_write_is_sent_once() {
    for (path, status, calls) in [
        ("range", 200, ["Range", "Range Put"]),
        ("put", 503, ["Put", "Put"]),
    ] {
        let members = [Mock::start("14"), Mock::start("0")];
        let mut console = Console::start(&[&format!(
            "--endpoints={},{}",
            members[0].url, members[1].url
        )]);
        let session = console.session();
        let call = |path: &str| {
            console
                .send(&format!("POST /v3/kv/{path}"), &[&session], json!({}))
                .0
        };
        assert_eq!([call(path), call("put")], [status, 200]);
        assert_eq!(members.each_ref().map(Mock::calls), calls);
    }
}

#[test]
fn a_write_whose_connection_is_refused_moves_on_or_is_reported_as_not_applied() {
    let [first, second] = [Mock::start("0"), Mock::start("0")];
    let mut console = Console::start(&[&format!("--endpoints={},{}", first.url, second.url)]);
    let session = console.session();
    let put = || console.send("POST /v3/kv/put", &[&session], json!({}));
    first.stop();
    assert_eq!(put().0, 200);
    assert_eq!(second.calls(), "Put");
    second.stop();
    let (status, body) = put();
    assert_eq!(
        (status, &body["reason"]),
        (503, &json!("not-applied")),
        "{body}"
    );
}

#[test]
fn it_listens_only_on_a_free_loopback_address() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    for (address, text) in [("0.0.0.0:0", "loopback"), (&taken, "cannot listen")] {
        let output = command(&["--listen", address, "--endpoints", &taken])
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && error.contains(text),
            "{error}"
        );
    }
}
