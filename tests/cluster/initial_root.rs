//! `--initial-root-password-file`: a new store requires a login from its first start, and any other stays as it is.

use crate::backup::archived;
use crate::support::cluster::{connect, lasting_port, launch_at};
use crate::support::{READY, Server, binary};
use base64::prelude::{BASE64_STANDARD, Engine};
use rusd_auth::initial_root::RootPassword;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const WAITS: &str = "serves no client until it has enabled authentication";
const UNCHANGED: &str = "changes only a store that was never written";
const DIFFERS: &str = "root has another password";
const QUICK: &str = "--bcrypt-cost=4";
/// The hash takes days, so the member never proposes root.
const ENDLESS: &str = "--bcrypt-cost=31";

/// The directories and peer URLs of one cluster.
struct Site {
    directory: tempfile::TempDir,
    peers: Vec<String>,
}

impl Site {
    fn new(size: usize) -> Self {
        let url = |_| format!("http://127.0.0.1:{}", lasting_port());
        Self {
            directory: tempfile::tempdir().unwrap(),
            peers: (0..size).map(url).collect(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the flag for a file, which is missing without content.
    fn file(&self, name: &str, content: Option<&[u8]>) -> String {
        if let Some(content) = content {
            fs::write(self.path(name), content).unwrap();
        }
        format!("--initial-root-password-file={}", self.path(name).display())
    }

    fn password(&self, password: &str) -> String {
        self.file(password, Some(password.as_bytes()))
    }

    fn launch(&self, member: usize, flags: &[&str]) -> Server {
        let all = self.peers.iter().enumerate();
        let all = Vec::from_iter(all.map(|(n, url)| format!("m{n}={url}")));
        let (name, flags) = (format!("m{member}"), flags.iter().map(|it| it.to_string()));
        launch_at(
            &self.peers[member],
            &name,
            &self.path(&name),
            &all,
            &Vec::from_iter(flags),
        )
    }

    fn start(&self, flags: &[&str]) -> Server {
        let mut server = self.launch(0, &[&[QUICK], flags].concat());
        server.wait_for_log(READY);
        server
    }

    fn check_config(&self, flags: &[&str]) -> (bool, String) {
        let mut command = Command::new(binary());
        command
            .env_clear()
            .args(["check-config", "--name=m0", "--data-dir"]);
        let output = command.arg(self.path("m0")).args(flags).output().unwrap();
        (
            output.status.success(),
            String::from_utf8(output.stderr).unwrap(),
        )
    }
}

fn send(server: &Server, path: &str, token: &str, body: &Value) -> TcpStream {
    let mut stream = TcpStream::connect(server.client_url.trim_start_matches("http://")).unwrap();
    let login = if token.is_empty() {
        String::new()
    } else {
        format!("authorization: {token}\r\n")
    };
    let body = body.to_string();
    let request = format!(
        "POST /v3/{path} HTTP/1.0\r\n{login}content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    stream
}

fn receive(mut stream: TcpStream) -> Value {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let body = response.split_once("\r\n\r\n").unwrap().1;
    serde_json::from_str(body).unwrap_or_else(|_| json!({"message": body}))
}

/// Makes a call that must succeed.
fn call(server: &Server, path: &str, token: &str, body: Value) -> Value {
    let response = receive(send(server, path, token, &body));
    assert!(response["message"].is_null(), "{path}: {response}");
    response
}

fn key() -> Value {
    json!({"key": "aw==", "value": "dg=="})
}

/// None if the password is wrong.
fn log_in(server: &Server, password: &str) -> Option<String> {
    let login = json!({"name": "root", "password": password});
    let response = receive(send(server, "auth/authenticate", "", &login));
    let is_wrong = response.to_string().contains("authentication failed");
    (!is_wrong).then(|| response["token"].as_str().expect("a token").to_owned())
}

fn assert_refused(response: &Value) {
    assert_eq!(response["message"], "etcdserver: user name is empty");
}

/// Returns root's token.
fn assert_closed(server: &Server, password: &str) -> String {
    assert_refused(&receive(send(server, "kv/put", "", &key())));
    let token = log_in(server, password).expect("the password is right");
    assert_eq!(
        call(server, "auth/user/list", &token, json!({}))["users"],
        json!(["root"])
    );
    token
}

fn assert_open(server: &mut Server) {
    server.logged(UNCHANGED);
    call(server, "kv/range", "", json!({"key": "aw=="}));
}

#[test]
fn members_that_start_at_once_agree_on_one_password_and_refuse_the_earliest_client() {
    for mode in ["--auto-membership=false", "--auto-membership"] {
        let (site, passwords) = (Site::new(3), ["a", "b", "c"]);
        let mut members = Vec::from_iter((0..3).map(|member| {
            let mut server = site.launch(member, &[QUICK, mode, &site.password(passwords[member])]);
            let early = loop {
                match TcpStream::connect(server.client_url.trim_start_matches("http://")) {
                    Ok(_) => break send(&server, "kv/put", "", &key()),
                    Err(_) => assert!(!server.has_ended(), "{:?}", server.rest_of_log()),
                }
                std::thread::sleep(Duration::from_millis(5));
            };
            (server, Some(early))
        }));
        for (server, early) in &mut members {
            server.logged(READY);
            assert_refused(&receive(early.take().unwrap()));
        }
        let right = passwords.map(|it| log_in(&members[0].0, it).is_some());
        assert_eq!(right.iter().filter(|it| **it).count(), 1);
        let winner = right.iter().position(|it| *it).unwrap();
        for (member, (server, _)) in members.iter_mut().enumerate() {
            assert_closed(server, passwords[winner]);
            if member != winner {
                server.logged(DIFFERS);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_serves_only_probes_until_it_has_enabled_authentication() {
    let site = Site::new(1);
    let file = site.file("file", Some(b"\xef\xbb\xbfsecret\r\n"));
    let mut server = site.launch(0, &["--auto-membership", ENDLESS, &file]);
    server.wait_for_log(WAITS);
    let readiness = server.http("/readyz");
    assert!(
        readiness.contains(" 503 ") && readiness.contains(WAITS),
        "{readiness}"
    );
    assert_eq!(server.http_status("/livez"), 200);
    let get = |path: &str| {
        let mut stream =
            TcpStream::connect(server.client_url.trim_start_matches("http://")).unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    let console = std::io::read_to_string(get("/ui/api/config")).unwrap();
    assert!(
        console.contains(" 503 ") && console.contains(WAITS),
        "{console}"
    );
    // The connection has passed as a probe, and its next request is a call.
    let pipelined = get("/livez HTTP/1.1\r\nhost: localhost\r\n\r\nPOST /v3/kv/range");
    let refusal = std::io::read_to_string(pipelined).unwrap();
    assert!(refusal.ends_with("serves no client yet\n"), "{refusal}");
    let others = [send(&server, "kv/put", "", &key()), get("/version")];
    assert!(
        connect(&server.client_url)
            .await
            .put("k", "v", None)
            .await
            .is_err()
    );
    server.stop();
    for mut connection in others {
        let mut response = String::new();
        let _reset = connection.read_to_string(&mut response);
        assert_eq!(response, "");
    }
    let server = site.start(&["--auto-membership", &file]);
    let token = assert_closed(&server, "secret");
    assert!(call(&server, "kv/range", &token, json!({"key": "aw=="}))["kvs"].is_null());
}

#[test]
fn a_member_finishes_after_its_leader_is_killed() {
    let site = Site::new(3);
    let metrics = [(); 2].map(|()| format!("http://127.0.0.1:{}", lasting_port()));
    let mut stuck = [0, 1].map(|member| {
        let listen = format!("--listen-metrics-urls={}", metrics[member]);
        let mut server = site.launch(member, &[ENDLESS, &listen, &site.password("a")]);
        server.client_url = metrics[member].clone();
        server
    });
    stuck.iter_mut().for_each(|it| drop(it.wait_for_log(WAITS)));
    let mut last = site.launch(2, &["--bcrypt-cost=11", &site.password("b")]);
    last.wait_for_log(WAITS);
    let leader = usize::from(stuck[1].metric("etcd_server_is_leader ") == 1.0);
    stuck[leader].kill();
    last.wait_for_log(READY);
    assert_refused(&receive(send(&last, "kv/put", "", &key())));
    stuck[leader] = site.launch(leader, &[QUICK, &site.password("a")]);
    stuck[leader].logged(DIFFERS);
    stuck[leader].logged(READY);
    assert_closed(&stuck[leader], "b");
}

/// Leaves what a member leaves that crashes after its first or second step.
fn interrupt(site: &Site, mut root: Value, has_role: bool) {
    let mut server = site.start(&[]);
    root["name"] = "root".into();
    call(&server, "auth/user/add", "", root);
    if has_role {
        call(
            &server,
            "auth/user/grant",
            "",
            json!({"user": "root", "role": "root"}),
        );
    }
    server.kill();
}

#[test]
fn a_crash_between_the_steps_is_finished_with_any_file() {
    let hash = RootPassword::parse(b"a").unwrap().hash(4, [1; 10]).unwrap();
    for (has_role, content) in [(false, Some(&b"a"[..])), (true, Some(b"b")), (false, None)] {
        let site = Site::new(1);
        interrupt(
            &site,
            json!({"hashedPassword": BASE64_STANDARD.encode(&hash)}),
            has_role,
        );
        assert_closed(&site.start(&[&site.file("file", content)]), "a");
    }
}

#[test]
fn a_root_that_an_operator_has_added_counts_only_with_the_same_password() {
    let site = Site::new(1);
    interrupt(&site, json!({"password": "a"}), true);
    assert_open(&mut site.start(&[&site.password("b")]));
    assert_closed(&site.start(&[&site.password("a")]), "a");
}

#[test]
fn a_later_start_undoes_nothing() {
    let site = Site::new(1);
    let file = site.password("a");
    let server = site.start(&[&file]);
    let change = json!({"name": "root", "password": "b"});
    call(
        &server,
        "auth/user/changepw",
        &assert_closed(&server, "a"),
        change,
    );
    drop(server);
    let server = site.start(&[&file]);
    assert_eq!(log_in(&server, "a"), None);
    assert_closed(&server, "b");

    let site = Site::new(1);
    let server = site.start(&[&site.password("a")]);
    call(
        &server,
        "auth/disable",
        &assert_closed(&server, "a"),
        json!({}),
    );
    drop(server);
    assert_open(&mut site.start(&[&site.password("a")]));
}

#[test]
fn a_store_with_data_stays_open_and_needs_no_file() {
    let site = Site::new(1);
    call(&site.start(&[]), "kv/put", "", key());
    let missing = site.file("missing", None);
    let (is_valid, warning) = site.check_config(&[&missing]);
    assert!(
        is_valid && warning.starts_with("warning: cannot use"),
        "{warning}"
    );
    for file in [site.password("a"), missing] {
        let mut server = site.start(&[&file]);
        assert_open(&mut server);
        assert!(call(&server, "auth/user/list", "", json!({}))["users"].is_null());
    }
}

#[test]
fn a_restore_is_closed_only_if_its_source_was_closed_or_never_written() {
    for (had_file, had_key, password) in [
        (false, false, Some("new")),
        (false, true, None),
        (true, true, Some("old")),
    ] {
        let site = Site::new(1);
        fs::create_dir(site.path("archive")).unwrap();
        let url = format!("file://{}", site.path("archive").display());
        let backup = format!("--backup-url={url}");
        let flags = |file| {
            [
                &backup,
                "--backup-interval=20ms",
                "--restore-if-empty",
                file,
            ]
        };
        let (old, new) = (site.password("old"), site.password("new"));
        let server = site.start(&flags(if had_file {
            &old
        } else {
            "--initial-root-password-file="
        }));
        let token = had_file.then(|| assert_closed(&server, "old"));
        if had_key {
            call(&server, "kv/put", &token.unwrap_or_default(), key());
        }
        archived(&url, 1, 1 + i64::from(had_key));
        drop(server);
        fs::remove_dir_all(site.path("m0")).unwrap();
        let mut server = site.start(&flags(&new));
        server.logged("restored from the archive");
        match password {
            Some(password) => drop(assert_closed(&server, password)),
            None => assert_open(&mut server),
        }
    }
}

#[test]
fn an_unusable_file_fails_the_check_and_the_first_start() {
    let site = Site::new(1);
    let assert_exits = |flags: &[&str], reason: &str| {
        let mut server = site.launch(0, flags);
        let log = server.rest_of_log().join("\n");
        assert_eq!(server.wait().code(), Some(1), "{log}");
        assert!(
            log.contains(reason) && !log.contains(READY) && !log.contains("hunter"),
            "{log}"
        );
    };
    let (valid, empty) = (site.password("a"), site.file("empty", Some(b"\n")));
    for (flags, reason) in [
        (&[&site.file("missing", None)[..]][..], "No such file"),
        (&[&site.file("", None)], "Is a directory"),
        (&[&empty], "it is empty"),
        (
            &[&site.file("lines", Some(b"root\nhunter2\n"))],
            "more than one line",
        ),
        (&[&site.file("wide", Some(b"\xff\xfea\0"))], "UTF-16"),
        (
            &["--initial-root-password-file=/dev/zero"],
            "longer than 4096 bytes",
        ),
        (&[&valid, "--auth-token="], "would lock out every client"),
    ] {
        let (is_valid, error) = site.check_config(flags);
        assert!(!is_valid && error.contains(reason), "{error}");
        assert_exits(flags, reason);
        assert!(!site.path("m0").exists());
    }
    assert_eq!(site.check_config(&[&valid]), (true, String::new()));
    // The data directory exists, but its store was never written.
    drop(site.start(&[]));
    assert_exits(&[&empty], "it is empty");
}
