//! The web console as the server serves it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::support;

use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use support::{Options, PATIENCE, Server};

/// The head, in small letters, and the body of a response. `headers` replaces the default `Host`.
fn send(server: &Server, target: &str, headers: &[&str], body: &str) -> (String, String) {
    let address = server.client_url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut lines: Vec<String> = headers.iter().map(|it| format!("{it}\r\n")).collect();
    if !headers.iter().any(|it| it.starts_with("host:")) {
        lines.push(format!("host: {address}\r\n"));
    }
    let (lines, length) = (lines.concat(), body.len());
    let request = format!(
        "{target} HTTP/1.0\r\n{lines}content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_lowercase(), body.to_owned())
}

fn status(server: &Server, target: &str, headers: &[&str]) -> u16 {
    let body = if target.starts_with("POST") { "{}" } else { "" };
    let (head, _) = send(server, target, headers, body);
    head.split(' ').nth(1).unwrap().parse().unwrap()
}

fn post(server: &Server, path: &str, headers: &[&str], body: Value) -> Value {
    let (_, body) = send(server, &format!("POST {path}"), headers, &body.to_string());
    serde_json::from_str(&body).unwrap()
}

fn config(server: &Server) -> Value {
    serde_json::from_str(&send(server, "GET /ui/api/config", &[], "").1).unwrap()
}

fn enable_auth(server: &Server) {
    for (path, body) in [
        ("user/add", json!({"name": "root", "password": "secret"})),
        ("user/add", json!({"name": "guest", "password": "secret"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("enable", json!({})),
    ] {
        let response = post(server, &format!("/v3/auth/{path}"), &[], body);
        assert_eq!(response["code"], Value::Null, "{response}");
    }
}

/// The header with a new token.
fn log_in(server: &Server, name: &str) -> String {
    let request = json!({"name": name, "password": "secret"});
    let login = post(server, "/v3/auth/authenticate", &[], request);
    format!("authorization: {}", login["token"].as_str().unwrap())
}

fn assert_other_sites_are_refused(server: &Server, login: &str) {
    let (origin, host) = ("origin: http://other.example", "host: other.example");
    for target in [
        "GET /ui/api/config",
        "POST /ui/api/decode",
        "POST /ui/api/diff",
    ] {
        assert_eq!(status(server, target, &[login]), 200, "{target}");
        assert_eq!(status(server, target, &[login, origin]), 403, "{target}");
        assert_eq!(
            status(server, target, &[login, host, origin]),
            421,
            "{target}"
        );
    }
    assert_eq!(status(server, "GET /ui/", &[host]), 421);
    let (head, _) = send(server, "OPTIONS /ui/api/decode", &[origin], "");
    assert!(!head.contains("access-control"), "{head}");
    for header in [
        "frame-ancestors 'none'",
        "x-frame-options: deny",
        "nosniff",
        "no-store",
    ] {
        assert!(head.contains(header), "{head}");
    }
}

#[test]
fn other_sites_cannot_use_the_console_with_auth_off_or_on() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(
        directory.path(),
        &Options::args(&["--bcrypt-cost=4", "--cors=*"]),
    );
    let line = server.wait_for_log("serving the web console");
    assert!(
        line.contains(&format!("{}/ui/", server.client_url)),
        "{line}"
    );
    assert_other_sites_are_refused(&server, "accept: */*");

    let other = ["host: other.example", "origin: http://other.example"];
    let (head, _) = send(&server, "POST /v3/maintenance/status", &other, "{}");
    assert!(
        head.contains(" 200 ") && head.contains("allow-origin: *"),
        "{head}"
    );
    let warning = config(&server)["exposure"]["message"].to_string();
    assert!(warning.contains("--cors and --host-whitelist"), "{warning}");

    enable_auth(&server);
    assert_other_sites_are_refused(&server, &log_in(&server, "guest"));
    assert_eq!(status(&server, "POST /ui/api/decode", &[]), 400);
    assert_eq!(
        status(&server, "POST /ui/api/diff", &["authorization: a.1"]),
        401
    );
    assert_eq!(status(&server, "GET /ui/", &[]), 200);
    let config = config(&server);
    assert_eq!(
        (&config["auth_enabled"], &config["exposure"]),
        (&json!(true), &Value::Null)
    );
}

#[test]
fn p_07_by_default_another_site_gets_nothing_and_programs_get_everything() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::args(&["--cors="]));
    let (origin, host) = ("origin: http://other.example", "host: other.example");
    for path in ["/v3/kv/put", "/v3beta/kv/put"] {
        let put = |headers| {
            send(
                &server,
                &format!("POST {path}"),
                headers,
                r#"{"key":"YQ=="}"#,
            )
            .0
        };
        let (cross_origin, rebound) = ([origin], [origin, host]);
        assert!(
            put(&cross_origin).contains(" 403 ") && put(&rebound).contains(" 421 "),
            "{path}"
        );
    }
    let range = post(&server, "/v3/kv/range", &[host], json!({"key": "YQ=="}));
    assert_eq!(range["header"]["revision"], "1", "{range}");
    for target in ["OPTIONS /v3/kv/put", "GET /debug/vars"] {
        let (head, _) = send(&server, target, &[origin], "");
        assert!(!head.contains("access-control"), "{head}");
    }
    let browser = "user-agent: Mozilla/5.0 (X11) Gecko/20100101 Firefox/140.0";
    for target in ["GET /debug/vars", "GET /metrics"] {
        assert_eq!(status(&server, target, &[host, browser]), 421, "{target}");
        assert_eq!(status(&server, target, &[browser]), 200, "{target}");
        assert_eq!(status(&server, target, &[host]), 200, "{target}");
    }
    assert_eq!(config(&server)["exposure"], Value::Null);
}

#[test]
fn the_whitelist_adds_hosts_but_cors_adds_no_origin() {
    let directory = tempfile::tempdir().unwrap();
    let flags = [
        "--host-whitelist=127.0.0.1,db.example",
        "--cors=http://app.example:80",
    ];
    let server = Server::start(directory.path(), &Options::args(&flags));
    let target = "GET /ui/api/config";
    assert_eq!(status(&server, target, &["host: db.example:2379"]), 200);
    assert_eq!(status(&server, target, &["host: other.example"]), 421);
    assert_eq!(
        status(&server, target, &["origin: http://app.example:80"]),
        403
    );
    assert_eq!(config(&server)["exposure"], Value::Null);
}

#[test]
fn the_console_is_off_with_its_flag_or_without_the_gateway() {
    for flag in ["--enable-console=false", "--enable-grpc-gateway=false"] {
        let directory = tempfile::tempdir().unwrap();
        let server = Server::start(directory.path(), &Options::args(&[flag]));
        for target in ["GET /ui/", "GET /ui/api/config"] {
            assert_eq!(status(&server, target, &[]), 404, "{flag} {target}");
        }
    }
}

#[test]
fn insight_is_for_root_and_reports_the_exposure() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(
        directory.path(),
        &Options::args(&["--bcrypt-cost=4", "--cors=*"]),
    );
    let insight = |name: &str, headers: &[&str], body| {
        post(&server, &format!("/v3/rusd/insight/{name}"), headers, body)
    };
    let exposure = |report: &Value| {
        let mut findings = report["findings"].as_array().unwrap().iter();
        findings.find(|it| it["check"] == "exposure").unwrap()["level"].clone()
    };
    let report = insight("doctor", &[], json!({}));
    assert_eq!(exposure(&report), "warning", "{report}");
    let member = &report["members"][0];
    assert_eq!(
        [&member["name"], &member["kind"]],
        ["m1", "rusd"],
        "{report}"
    );

    let deadline = Instant::now() + PATIENCE;
    let sample = loop {
        assert!(Instant::now() < deadline, "no sample shows the writes");
        post(&server, "/v3/kv/put", &[], json!({"key": "YQ=="}));
        let history = insight("metrics", &[], json!({}));
        let mut samples = history["samples"].as_array().into_iter().flatten();
        let fields = [
            "writes_per_second",
            "latency_p99_seconds",
            "sync_p99_seconds",
        ];
        if let Some(sample) = samples.find(|it| fields.iter().all(|name| it[name].is_number())) {
            break sample.clone();
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    let later = insight("metrics", &[], json!({"since_ms": sample["time_ms"]}));
    assert!(
        later["member_name"] == "m1" && later["samples"][0] != sample,
        "{later}"
    );

    enable_auth(&server);
    let [root, guest] = ["root", "guest"].map(|name| log_in(&server, name));
    for name in ["doctor", "metrics"] {
        assert_eq!(insight(name, &[], json!({}))["code"], 3, "{name}");
        assert_eq!(insight(name, &[&guest], json!({}))["code"], 7, "{name}");
    }
    assert_eq!(exposure(&insight("doctor", &[&root], json!({}))), "ok");
}
