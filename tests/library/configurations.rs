//! The tables of `tests/configurations`: what a real etcd makes of other people's files, flags and variables, and this
//! server of the same. `tests/go/differential/configurations_test.go` says how the tables read, asks the real etcd
//! whether they are still true, and writes them.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use rusd_settings::{Action, ConfigError, Summary, load_with, system_resolver};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;

/// What every member of the tables is given.
const BASE: &str = "\
name: m0
data-dir: data
listen-client-urls: http://127.0.0.1:0
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:0
initial-advertise-peer-urls: http://127.0.0.1:2380
initial-cluster: m0=http://127.0.0.1:2380";
/// Fields that etcd does not have.
const OURS: [&str; 4] = [
    "rusd-version",
    "storage-engine",
    "unsafe-no-fsync",
    "listen-client-http-urls",
];

/// Loads what a row gives, up to where the member would start.
fn load(kind: &str, input: &str) -> Result<Summary, ConfigError> {
    let input = [
        ("\\u{feff}", "\u{feff}"),
        ("\\r", "\r"),
        ("\\t", "\t"),
        ("\\s", " "),
    ]
    .iter()
    .fold(input.to_owned(), |text, (escape, meant)| {
        text.replace(escape, meant)
    });
    let (mut args, mut env) = (Vec::new(), Vec::new());
    let file = match kind {
        "file" => format!("{BASE}\n{input}"),
        "whole file" => input.replace("@BASE", BASE),
        "flags" => {
            args.extend(
                BASE.lines()
                    .map(|line| format!("--{}", line.replacen(": ", "=", 1))),
            );
            for line in input.lines().filter(|line| !line.is_empty()) {
                match line.split_once('=') {
                    Some((name, value)) if !line.starts_with('-') => {
                        env.push((name.to_owned(), value.to_owned()))
                    }
                    _ => args.push(line.to_owned()),
                }
            }
            String::new()
        }
        other => panic!("{other} is no kind of a row"),
    };
    if kind != "flags" {
        args.push("--config-file=conf.yml".to_owned());
    }
    let read = |_: &std::path::Path| match kind {
        "flags" => Err(io::ErrorKind::NotFound.into()),
        _ => Ok(file.clone()),
    };
    match load_with(args.into_iter().map(OsString::from), env.into_iter(), &read)? {
        Action::Serve(config, _) => {
            config
                .cluster
                .check_bootstrap(&config.member.name, &system_resolver)?;
            Ok(config.summary(false))
        }
        other => panic!("{other:?}"),
    }
}

fn outcome(kind: &str, input: &str, base: &Summary) -> Vec<String> {
    match load(kind, input) {
        Err(error) => vec![format!("exit {}", error.exit_code())],
        Ok(summary) => {
            let fields: BTreeMap<_, _> = summary
                .0
                .iter()
                .filter(|field| !base.0.contains(field))
                .cloned()
                .collect();
            let told = fields.iter().filter(|(name, _)| !OURS.contains(name));
            let told = told.map(|(name, value)| format!("{name} {value}"));
            ["starts".to_owned()].into_iter().chain(told).collect()
        }
    }
}

/// Checks each row of a table, and returns how many there are.
fn check(table: &str) -> usize {
    let base = load("flags", "").unwrap();
    let mut wrong = Vec::new();
    let rows: Vec<&str> = table.split("\n=== ").skip(1).collect();
    for row in &rows {
        let (title, body) = row.split_once('\n').unwrap();
        let (kind, _) = title.split_once(": ").unwrap();
        let input: Vec<&str> = body
            .lines()
            .take_while(|line| !line.starts_with("=> "))
            .collect();
        // What differs from etcd stands last, behind the reason.
        let expected: Vec<&str> = body.trim_end().lines().skip(input.len()).collect();
        let expected = expected
            .rsplit(|line| !line.starts_with("=> "))
            .next()
            .unwrap();
        let expected: Vec<&str> = expected.iter().map(|line| &line["=> ".len()..]).collect();
        let found = outcome(kind, &input.join("\n"), &base);
        if found != expected {
            wrong.push(format!(
                "{title}\n  expected {expected:?}\n  found    {found:?}"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    rows.len()
}

#[test]
fn f04_f05_f06_files_are_read_as_etcd_reads_them() {
    assert!(check(include_str!("../configurations/files.txt")) > 100);
}

#[test]
fn f01_f02_f03_flags_and_variables_are_read_as_etcd_reads_them() {
    assert!(check(include_str!("../configurations/flags.txt")) > 90);
}
