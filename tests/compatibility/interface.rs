//! Every name in `releases/interface.txt` still exists.
//!
//! The tests of `rusdctl` and of `crates/backup-archive` check their own kinds.

use crate::support::{self, Options, PATIENCE, Server};
use rusd_kit::interface::{check, check_help};
use rusd_settings::{Action, ConfigError};
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

/// Loads a configuration, in which every file has the text `file`. Returns the warnings.
fn load(args: &[&str], variable: Option<&str>, file: &str) -> Result<String, ConfigError> {
    let env = variable.map(|name| (name.to_owned(), "1".to_owned()));
    let args = args.iter().map(OsString::from);
    match rusd_settings::load_with(args, env.into_iter(), &|_| Ok(file.to_owned()))? {
        Action::Serve(_, warnings) => Ok(warnings.iter().map(ToString::to_string).collect()),
        _ => Ok(String::new()),
    }
}

// In the checks below, an error about the value shows that the name is known.

#[test]
fn flags_and_variables_exist() {
    check("flag", "--no-such-flag", |flag| {
        let loaded = load(&[&format!("{flag}=1")], None, "");
        !loaded.is_err_and(|error| error.to_string().contains("unknown flag"))
    });
    check("variable", "ETCD_NO_SUCH_VARIABLE", |name| {
        !load(&[], Some(name), "").is_ok_and(|warnings| warnings.contains("unrecognized"))
    });
    check("gate", "NoSuchGate", |name| {
        load(&[&format!("--feature-gates={name}=false")], None, "").is_ok()
    });
}

#[test]
fn configuration_keys_exist() {
    check("toml", "member.no-such-key", |key| {
        let loaded = load(&["--config=f"], None, &format!("{key} = 1"));
        !matches!(loaded, Err(ConfigError::UnknownKey { .. }))
    });
    for absent in ["no-such-key", "socket-options.no-such-key"] {
        check("yaml", absent, |key| {
            let nest = |value, key| format!("{{{key}: {value}}}");
            let file = key.rsplit('.').fold("1".to_owned(), nest);
            let loaded = load(&["--config-file=f"], None, &file);
            !loaded.is_ok_and(|warnings| warnings.contains("and is ignored"))
        });
    }
}

#[test]
fn commands_and_their_flags_exist() {
    check_help("rusd", support::binary());
    check_help("rusdutl", env!("CARGO_BIN_EXE_rusdutl"));
}

/// The schema refuses a value that it does not list.
#[test]
fn chart_values_exist() {
    let schema = include_str!("../../packaging/helm/values.schema.json");
    let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
    check("chart", "hooks.noSuchValue", |path| {
        let keys = path.split('.');
        !keys
            .fold(&schema, |it, key| &it["properties"][key])
            .is_null()
    });
}

#[test]
fn metrics_exist() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    let options = Options::args(&[
        &format!("--backup-url=file://{path}/archive"),
        &format!("--audit-log={path}/audit.log"),
    ]);
    let server = Server::start(&directory.path().join("data"), &options);
    let scrape = server.http("/metrics");
    check("metric", "rusd_no_such_metric", |name| {
        scrape.contains(&format!("# TYPE {name} "))
    });
    // These are exported only after their first event.
    let program = std::fs::read(support::binary()).unwrap();
    let program = String::from_utf8_lossy(&program);
    check("event-metric", "rusd_no_such_metric", |name| {
        program.contains(name)
    });
}

struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

/// Whether a listener has a route such as `GET /health`. The body is not valid for any route, so nothing is changed.
fn has_http_route(port: u16, route: &str) -> bool {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request =
        format!("{route} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 1\r\n\r\n?");
    stream.write_all(request.as_bytes()).unwrap();
    let (mut response, mut status) = (BufReader::new(stream), String::new());
    response.read_line(&mut status).unwrap();
    match status.split(' ').nth(1).unwrap() {
        "405" | "501" => false,
        // Some peer routes return 404 with their own text for an unknown member.
        "404" if route.contains(" /v3") => false,
        "404" => {
            let mut rest = String::new();
            response.read_to_string(&mut rest).unwrap();
            !rest.contains("404 page not found")
        }
        _ => true,
    }
}

/// Whether a gRPC method exists. The call has no message, so nothing is changed.
async fn has_grpc_method(port: u16, path: &str) -> bool {
    const UNIMPLEMENTED: &str = "12";
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", port));
    let (mut client, connection) = h2::client::handshake(stream.await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("http://x{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let (response, _) = client
        .send_request(request.body(()).unwrap(), true)
        .unwrap();
    let response = tokio::time::timeout(PATIENCE, response).await;
    let response = response.unwrap().unwrap();
    let status = response.headers().get("grpc-status");
    response.status().is_success() && status.is_none_or(|status| status != UNIMPLEMENTED)
}

#[test]
fn routes_exist() {
    let [client, peer, metrics] = [(); 3].map(|()| support::free_port());
    let mut options = Options::args(&[
        "--enable-pprof",
        &format!("--listen-peer-urls=http://127.0.0.1:{peer}"),
        &format!("--listen-metrics-urls=http://127.0.0.1:{metrics}"),
    ]);
    options.port = Some(client);
    let directory = tempfile::tempdir().unwrap();
    let _server = Server::start(directory.path(), &options);
    for (kind, port, absent) in [
        ("client", client, "GET /no-such-path"),
        ("gateway", client, "POST /v3/kv/no-such-path"),
        ("metrics", metrics, "GET /version"),
        ("peer", peer, "GET /no-such-path"),
    ] {
        check(kind, absent, |route| has_http_route(port, route));
    }
    let port = support::free_port();
    let mut command = Command::new(support::binary());
    command.args(["grpc-proxy", "start"]).stderr(Stdio::null());
    command.arg(format!("--endpoints=127.0.0.1:{client}"));
    command.arg(format!("--listen-addr=127.0.0.1:{port}"));
    let _proxy = Proxy(command.spawn().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listens = || TcpStream::connect(("127.0.0.1", port)).is_ok();
    assert!(runtime.block_on(support::reaches(true, PATIENCE, listens)));
    check("proxy", "GET /no-such-path", |route| {
        has_http_route(port, route)
    });
    check("grpc", "/etcdserverpb.KV/NoSuchMethod", |path| {
        runtime.block_on(has_grpc_method(client, path))
    });
}
