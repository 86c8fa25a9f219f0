//! The program without a cluster. tests/go/ctl runs it against one.

#![allow(clippy::unwrap_used)]

mod console;

use rusd_kit::interface;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

/// The exit status, and standard output followed by standard error.
fn run(args: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusdctl"));
    let output = command.env_clear().args(args).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[test]
fn the_manual_and_the_completions_list_commands_and_flags() {
    for args in [&["man"][..], &["completion", "bash"], &["--help"]] {
        let (status, text) = run(args);
        assert_eq!(status, 0);
        assert!(text.contains("doctor") && text.contains("cacert"), "{text}");
    }
}

#[test]
fn the_commands_flags_and_variables_of_the_last_release_exist() {
    let program = env!("CARGO_BIN_EXE_rusdctl");
    interface::check_help("rusdctl", program);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    interface::check("rusdctl-variable", "ETCDCTL_NO_SUCH_VARIABLE", |name| {
        let mut command = Command::new(program);
        command.env_clear().env("ETCDCTL_ENDPOINTS", &endpoint);
        command.env("ETCDCTL_COMMAND_TIMEOUT", "50ms");
        let output = command
            .env(name, OsStr::from_bytes(b"\xff"))
            .arg("doctor")
            .output();
        String::from_utf8_lossy(&output.unwrap().stderr).contains(&format!("{name} is not valid"))
    });
}

#[test]
fn a_server_that_never_responds_blocks() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = format!("--endpoints={}", listener.local_addr().unwrap());
    let (status, text) = run(&["doctor", &endpoints, "--command-timeout=50ms", "-w", "json"]);
    let report: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, &report["blocked"]), (1, &true.into()), "{text}");
    assert!(text.contains("Not checked"), "{text}");
}

#[test]
fn an_unreadable_file_is_a_usage_error() {
    let (status, text) = run(&["doctor", "--endpoints=127.0.0.1:0", "--cacert=missing.pem"]);
    assert_eq!(status, 2);
    assert!(text.contains("--cacert: cannot read missing.pem"), "{text}");
}

#[test]
fn an_endless_file_is_refused() {
    for flags in [
        &["--cacert=/dev/zero"][..],
        &["--cert=/dev/zero", "--key=/dev/zero"],
    ] {
        let (status, text) = run(&[&["doctor", "--endpoints=127.0.0.1:0"], flags].concat());
        assert!(
            status == 2 && text.contains("longer than 67108864 bytes"),
            "{text}"
        );
    }
}

#[test]
fn bench_refuses_a_bad_flag_by_name() {
    for flag in [
        "--clients=0",
        "--clients=-1",
        "--connections=65",
        "--duration=2m",
        "--duration=3",
        "--keys=100001",
        "--lease-ttl=1",
        "--max-bytes=1000",
        "--value-size=1000000",
        "--workloads=put,scan",
        "--workloads=",
    ] {
        let (status, text) = run(&["bench", "--endpoints=127.0.0.1:0", flag]);
        let name = flag.split('=').next().unwrap();
        assert!(
            status == 2 && text.contains(name),
            "{flag}: {status}, {text}"
        );
    }
}

#[test]
fn an_invalid_size_rate_or_prefix_is_refused_by_name() {
    for (line, expected) in [
        ("quota set /a --max-bytes 10XB", "'10XB' for '--max-bytes"),
        ("quota set /a --max-keys -1", "'-1' for '--max-keys"),
        ("quota set /a", "--max-bytes <SIZE>|--max-keys"),
        ("quota set  --max-keys 1", "PREFIX is empty"),
        (
            "limit set --prefix /a --requests-per-second 0",
            "'0' for '--requests-per-second",
        ),
        (
            "limit set --for-user a --bytes-per-second fast",
            "'fast' for '--bytes-per-second",
        ),
        (
            "limit set --user a --requests-per-second 1",
            "--prefix <PREFIX>|--for-user",
        ),
        (
            "limit delete --prefix /a --for-user a",
            "cannot be used with",
        ),
        (
            "limit delete --prefix /a --for-address ::1",
            "cannot be used with",
        ),
        ("limit delete --for-address 10.0.0.7:1", "without a port"),
        ("clients --for-address host", "give an IP address"),
        ("clients close", "--for-user <NAME>|--for-address"),
        (
            "clients --for-user a close --for-address ::1",
            "--for-user stands before close",
        ),
    ] {
        let args: Vec<&str> = line.split(' ').chain(["--endpoints=127.0.0.1:0"]).collect();
        let (status, text) = run(&args);
        assert!(status == 2 && text.contains(expected), "{line}: {text}");
    }
}

#[test]
fn a_usage_error_quotes_no_secret() {
    for (args, expected) in [
        (
            &["--user", "root", "zq", "doctor"][..],
            "the word after --user",
        ),
        (&["doctor", "--password=a", "zq"], "the word after --user"),
        (&["doctor", "--password zq"], "--password ***"),
        (&["doctor", "--password", "-zq"], "a password needs a user"),
        (&["doctor", "--user=root:zq", "--unknown"], "--unknown"),
        (
            &["doctor", "--endpoints=http://root:zq@host"],
            "\"host\" is not",
        ),
    ] {
        let (status, text) = run(args);
        assert!(
            status == 2 && text.contains(expected) && !text.contains("zq"),
            "{args:?}: {text}"
        );
    }
}

#[test]
fn chart_write_creates_a_whole_file_or_none() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let write = |input: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", r#"printf %s "$2" | "$0" chart write "$1""#]);
        command
            .arg(env!("CARGO_BIN_EXE_rusdctl"))
            .arg(&path)
            .arg(input);
        let status = command.output().unwrap().status.code();
        (status, dir.path().read_dir().unwrap().count())
    };
    assert_eq!(write(""), (Some(2), 0));
    assert_eq!(write("first"), (Some(0), 1));
    assert_eq!(write("second"), (Some(2), 1));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "first");
}

#[test]
fn a_file_on_standard_input_is_not_taken_for_the_password() {
    let socket = tempfile::tempdir().unwrap();
    for line in [
        "get a --cacert=/dev/stdin",
        "get a --cert=absent --key=/dev/stdin",
        "undelete a --from=file:///absent --to-revision=2 --dry-run --backup-identity=/dev/stdin",
        "rollback --undo=/dev/stdin --yes",
    ] {
        let mut command = Command::new("sh");
        command.args([
            "-c",
            r#"echo first | "$0" --user=root --endpoints="unix://$1/absent" $2"#,
        ]);
        command
            .arg(env!("CARGO_BIN_EXE_rusdctl"))
            .arg(socket.path())
            .arg(line);
        let error = String::from_utf8(command.output().unwrap().stderr).unwrap();
        assert!(
            error.contains("uses standard input for something else"),
            "{line}: {error}"
        );
    }
}

#[test]
fn ps_shows_no_password() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusdctl"));
    command.env_clear().args([
        "doctor",
        "--command-timeout=1m",
        "--user",
        "root:private",
        "--password=private",
    ]);
    let mut child = command
        .arg(format!("--endpoints=http://a:private@{address}"))
        .spawn()
        .unwrap();
    // It has dialed the original address, and now waits for a response.
    let _connection = listener.accept().unwrap();
    let ps = rusd_kit::process::command_line(child.id());
    child.kill().unwrap();
    child.wait().unwrap();
    let ps = ps.unwrap();
    let hidden =
        format!("--user ************ --password=******* --endpoints=http://*********@{address}");
    assert!(ps.contains(&hidden), "{ps}");
}
