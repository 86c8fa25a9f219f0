//! Every flag, variable, configuration key and route of each release since d290ad7 still exists.
//!
//! The names are in `releases/interface.txt`. Each check is also run on a name that never existed, which shows
//! that it can fail.

use crate::support::{self, Options, PATIENCE, Server};
use rusd_settings::{Action, ConfigError};
use std::collections::{BTreeSet, HashMap};
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;

const RELEASED: &str = include_str!("releases/interface.txt");

/// Asserts that every listed name of a kind exists, and that `absent` does not.
fn check(kind: &str, absent: &str, mut exists: impl FnMut(&str) -> bool) {
    let names: BTreeSet<&str> = RELEASED
        .lines()
        .filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' '))
        .collect();
    assert!(!names.is_empty(), "no {kind} is listed");
    assert!(!exists(absent), "the check accepts the {kind} {absent}");
    let gone: Vec<&str> = names.into_iter().filter(|name| !exists(name)).collect();
    assert!(gone.is_empty(), "{kind}: {gone:?} no longer exist");
}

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
fn commands_and_flags_of_rusdutl_exist() {
    let mut helps = HashMap::new();
    check("rusdutl", "snapshot restore --no-such-flag", |line| {
        let (command, word) = line.rsplit_once(' ').unwrap_or(("", line));
        let help = helps.entry(command.to_owned()).or_insert_with(|| {
            let mut rusdutl = Command::new(env!("CARGO_BIN_EXE_rusdutl"));
            let output = rusdutl.args(command.split_whitespace()).arg("--help");
            String::from_utf8(output.output().unwrap().stdout).unwrap()
        });
        // A line of the help starts with a command, or with the short and the long form of a flag.
        help.lines().any(|line| {
            let starts_with_flag = line.trim_start().starts_with('-');
            let words = line
                .split([' ', ',', '[', '='])
                .filter(|word| !word.is_empty());
            words
                .take(1 + usize::from(starts_with_flag))
                .any(|found| found == word)
        })
    });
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
    let runtime = tokio::runtime::Runtime::new().unwrap();
    check("grpc", "/etcdserverpb.KV/NoSuchMethod", |path| {
        runtime.block_on(has_grpc_method(client, path))
    });
}
