//! Secrets stay out of `ps`, `/debug/vars`, the log and error messages.

use crate::support::{Options, Server, binary};
use rusd_kit::process::Signal;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::Command;

const SECRETS: [&str; 6] = [
    "--compare-user=ann:private-1",
    "-compare-password",
    "private-2",
    "--discovery-password=private-3",
    "--discovery-user",
    "private-4",
];

fn assert_hidden(server: &mut Server, expected: &str) {
    let vars = server.http("/debug/vars");
    assert!(
        vars.contains(r#""--compare-user=***","-compare-password","***""#),
        "{vars}"
    );
    let ps = rusd_kit::process::command_line(server.pid()).unwrap();
    assert!(ps.contains(expected), "{ps}");
    for text in [vars, ps, server.log_so_far().join("\n")] {
        assert!(!text.contains("private-"), "{text}");
    }
}

#[tokio::test]
async fn p_14_a_member_uses_its_secrets_but_does_not_show_them() {
    let directory = tempfile::tempdir().unwrap();
    let registry = Server::start(&directory.path().join("registry"), &Options::default());
    let mut client = etcd_client::Client::connect([&registry.client_url], None)
        .await
        .unwrap();
    let size = "/_etcd/registry/private-5/_config/size";
    client.put(size, "1", None).await.unwrap();

    let [client_url, peer_url] =
        [(); 2].map(|()| format!("http://127.0.0.1:{}", crate::support::free_port()));
    let mut args = SECRETS.map(str::to_owned).to_vec();
    args.extend([
        "--discovery-token=private-5".to_owned(),
        format!("--discovery-endpoints={}", registry.client_url),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
    ]);
    let mut member = Server::launch("m1", &directory.path().join("m1"), client_url, &args, &[]);
    assert!(member.becomes_ready(), "{:?}", member.log);
    assert_hidden(
        &mut member,
        "--discovery-token=********* --discovery-endpoints=http",
    );

    // A reload reads the arguments again. Overwritten ones would count as changed settings.
    member.signal(Signal::HUP);
    let line = member.wait_for_log("reloaded the configuration");
    assert!(line.contains(r#""differences":0"#), "{:?}", member.log);
}

fn output(args: impl IntoIterator<Item = OsString>) -> String {
    let mut command = Command::new(binary());
    let output = command
        .env_clear()
        .arg("check-config")
        .args(args)
        .output()
        .unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn an_error_in_a_file_names_the_place_but_no_secret() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (toml, yaml) = ("--config", "--config-file");
    for (flag, text, expected) in [
        (
            toml,
            "[rusd]\ncompare-password = \"zq\\zq\"",
            "line 2, column 24: missing escaped value",
        ),
        (
            toml,
            "[rusd]\ncompare-password = zq",
            "line 2, column 20: string values must be quoted",
        ),
        (toml, "[rusd]\r\ncompare-password = \"zq\r\n", "line 2"),
        (toml, "rusd = { compare-password = 'zq', = }", "line 1"),
        (
            toml,
            "[clustering]\ndiscovery-token = 'zq//'\ndiscovery-endpoints = ['a:1']",
            "(hidden)",
        ),
        (toml, "discovery-password: zq", "--config-file"),
        (yaml, "[rusd]\ncompare-password = 'zq'", "--config takes"),
        (
            yaml,
            "name: a\ndiscovery-password: @zq",
            "line 2: a value begins with a reserved character",
        ),
        (yaml, "name: a\ndiscovery-password: \"zq\\zq\"", "line 2"),
        (
            yaml,
            "discovery-password:zq: zq",
            "discovery-password... in",
        ),
        (
            yaml,
            "discovery-config:\n  client:\n    auth:\n      password:zq",
            "(hidden) for discovery-config.client.auth",
        ),
    ] {
        std::fs::write(&file, text).unwrap();
        let output = output([flag.into(), file.path().into()])
            .replace(file.path().to_str().unwrap(), "FILE");
        assert!(
            output.contains(expected) && !output.contains("zq") && !output.contains('@'),
            "{text}: {output}"
        );
    }
}

#[test]
fn an_error_in_the_arguments_names_the_flag_but_no_secret() {
    for (words, expected) in [
        (
            &b"---compare-password=zq"[..],
            "bad flag syntax: ---compare-password=***",
        ),
        (
            b"--compare-password zq",
            "unknown flag --compare-password ***",
        ),
        (b"--compare-pasword=zq", "unknown flag --compare-pasword"),
        (
            b"--compare-password=|zq",
            "the word after the value of --compare-password",
        ),
        (b"--compare-password|zq\xff", "\"***\" is not UTF-8"),
        (
            b"--backup-url=s3://a:zq@bucket",
            "must not contain credentials",
        ),
    ] {
        let output = output(
            words
                .split(|it| *it == b'|')
                .map(|it| OsString::from_vec(it.to_vec())),
        );
        assert!(
            output.contains(expected) && !output.contains("zq"),
            "{output}"
        );
    }
}
