//! The documented configuration file, the table of settings and the help text are what the code says.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use rusd_settings::{Action, Config, Warning, flags, load, render};

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn serve(words: &[&str]) -> (Config, Vec<Warning>) {
    match load(words.iter().map(OsString::from), std::iter::empty()) {
        Ok(Action::Serve(config, warnings)) => (*config, warnings),
        other => panic!("{words:?}: {other:?}"),
    }
}

/// Compares a file of the repository with its view, or writes it when golden files are being updated.
fn same(path: &str, expected: &str) {
    let path = repository(path);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, expected).unwrap();
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == expected,
        "{} differs from the table of settings: run this test with UPDATE_GOLDENFILES=1 and look at the change",
        path.display()
    );
}

#[test]
fn the_documented_file_lists_every_key() {
    same("config/rusd.toml", &render::toml());
    let text = fs::read_to_string(repository("config/rusd.toml")).unwrap();
    for flag in flags::all() {
        let start = format!("{} = ", flag.name);
        assert_eq!(
            text.lines().filter(|line| line.starts_with(&start)).count(),
            1,
            "{}",
            flag.name
        );
    }
}

#[test]
fn the_documented_file_is_the_defaults() {
    let path = repository("config/rusd.toml");
    let with_file = serve(&["--config", path.to_str().unwrap()]);
    assert_eq!(with_file, serve(&[]));
}

#[test]
fn the_shipped_files_cause_only_routine_warnings() {
    let real = |words: &[&str]| {
        let warnings = serve(words).1.into_iter();
        Vec::from_iter(warnings.filter(|it| !it.is_routine).map(|it| it.message))
    };
    let examples = fs::read_dir(repository("config")).unwrap();
    let examples = examples.map(|it| it.unwrap().path());
    for path in examples.chain([repository("packaging/debian/rusd.toml")]) {
        assert_eq!(real(&["--config", path.to_str().unwrap()]), [""; 0]);
    }
    let with_peer = "--initial-cluster=default=http://localhost:2380,b=http://localhost:1";
    assert!(real(&[with_peer]).concat().contains("default name"));
}

#[test]
fn a_metrics_port_without_tls_is_routine_unless_it_names_keys_or_serves_clients() {
    let with_tls = "--cert-file=c --key-file=k --advertise-client-urls=https://127.0.0.1:1 \
                    --listen-client-urls=https://127.0.0.1:1 --listen-metrics-urls=http://127.0.0.1:2";
    for (flag, expected) in [
        ("", &[true][..]),
        ("--usage-metrics=5", &[false]),
        ("--listen-client-urls=http://127.0.0.1:3", &[false, true]),
    ] {
        let words = Vec::from_iter(with_tls.split(' ').chain(flag.split_whitespace()));
        let mut warnings = serve(&words).1;
        warnings.retain(|it| it.message.contains("plain text"));
        let found = Vec::from_iter(warnings.iter().map(|it| it.is_routine));
        assert_eq!(found, expected, "{flag}");
    }
}

#[test]
fn a_size_of_log_files_is_refused_with_the_value_and_the_bounds() {
    let load = |bytes: u64| {
        let word = format!("--raft-log-segment-bytes={bytes}");
        load([OsString::from(word)].into_iter(), std::iter::empty()).map(drop)
    };
    let (min, max) = (1 << 20, 1 << 30);
    for accepted in [min, max] {
        load(accepted).unwrap();
    }
    for refused in [0, min - 1, max + 1, 3 << 30, u64::MAX] {
        let error = load(refused).unwrap_err().to_string();
        for part in [refused, min, max].map(|bytes| bytes.to_string()) {
            assert!(error.contains(&part), "{part}: {error}");
        }
    }
}

#[test]
fn the_table_of_settings_is_up_to_date() {
    same("docs/reference/flags.md", &render::markdown());
}

#[test]
fn f01_help_lists_every_flag() {
    let Ok(Action::PrintHelp(help)) =
        load([OsString::from("--help")].into_iter(), std::iter::empty())
    else {
        panic!("no help");
    };
    for flag in flags::all() {
        assert!(help.contains(&format!("--{} ", flag.name)), "{}", flag.name);
    }
    same("tests/scripts/help.txt", &rusd_settings::help::help());
}

#[test]
fn f01_pr12_version_prints_etcds_four_lines_and_ours() {
    let version = |words: &[&str], env: &[(&str, &str)]| {
        let env = env
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        match load(words.iter().map(OsString::from), env) {
            Ok(Action::PrintVersion(text)) => text,
            other => panic!("{other:?}"),
        }
    };
    let text = version(&["--version"], &[]);
    let starts: Vec<&str> = text
        .lines()
        .map(|line| line.split_once(": ").unwrap().0)
        .collect();
    assert_eq!(
        starts,
        [
            "etcd Version",
            "Git SHA",
            "Go Version",
            "Go OS/Arch",
            "rusd Version"
        ]
    );
    assert!(text.starts_with("etcd Version: 3.7.1\n"), "{text}");
    assert!(
        text.ends_with(&format!("rusd Version: {}\n", env!("CARGO_PKG_VERSION"))),
        "{text}"
    );
    assert!(
        version(&["--version", "--report-version=3.6.14"], &[])
            .starts_with("etcd Version: 3.6.14\n")
    );
    assert!(
        version(&["-version"], &[("RUSD_REPORT_VERSION", "3.6.0")])
            .starts_with("etcd Version: 3.6.0\n")
    );
}

#[test]
fn a_file_that_is_missing_or_endless_is_refused_by_name() {
    for path in ["no/such/file.toml", "/dev/zero"] {
        let args = ["--config", path].map(OsString::from);
        let error = load(args.into_iter(), std::iter::empty()).unwrap_err();
        assert_eq!(error.exit_code(), 1);
        assert!(error.to_string().contains(path), "{error}");
    }
}

#[test]
fn o17_the_summary_is_one_json_object_without_repeated_keys() {
    let (config, _) = serve(&["--name=a\"b", "--cors=http://y:1,http://x:1"]);
    let summary = config.summary(false);
    let read: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(&summary.to_string()).unwrap();
    assert_eq!(read.len(), summary.0.len());
    assert_eq!(read["name"], "a\"b");
    assert_eq!(read["heartbeat-interval"], "100ms");
    assert_eq!(
        read["cors"],
        serde_json::json!(["http://x:1", "http://y:1"])
    );
}

#[test]
fn every_size_takes_a_unit_in_a_flag_and_in_the_file() {
    let (config, _) = serve(&[
        "--memory-limit=1.5GiB",
        "--watch-ring-bytes=010",
        "--max-request-bytes=2 mb",
    ]);
    assert_eq!(config.limits.memory_bytes, Some(3 << 29));
    assert_eq!(
        (config.watch.ring_bytes, config.limits.max_request_bytes),
        (8, 2_000_000)
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "[rusd]\nwatch-ring-bytes = \"1Ki\"").unwrap();
    let (config, _) = serve(&["--config", file.path().to_str().unwrap()]);
    assert_eq!(config.watch.ring_bytes, 1024);
    for flag in [
        "--max-request-bytes=5GB",
        "--max-txn-ops=1k",
        "--watch-ring-bytes=08",
    ] {
        assert!(
            load([flag.into()].into_iter(), std::iter::empty()).is_err(),
            "{flag}"
        );
    }
}
