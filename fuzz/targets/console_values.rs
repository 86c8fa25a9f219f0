//! Stored values, as the console decodes and compares them. Each part is a value.

use super::{Case, Outcome, Target};
use rusd_console::decode::{Format, decode, manifest};
use rusd_console::diff::diff;
use serde::de::IgnoredAny;

/// See the module.
pub const TARGET: Target = Target {
    name: "console_values",
    corpus,
    run,
    cases: 5_000,
};

const VALUES: &[&[u8]] = &[
    br#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"a\"\\"},"data":[1.5e3,{},null]}"#,
    b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x19\x0a\x0f\x0a\x01a\x42\x02\x08\x01\x5a\x06\x0a\x01k\x12\x01v\
      \x12\x06\x0a\x02\x08\x07\x10\x01",
    b"\xd9\xd9\xf7\xa3\x44kind\x43Pod\x01\x9f\xf6\xf9\x3e\x00\x20\xff\x61d\xd6\x42\xff\x00",
    b"k8s:enc:aescbc:v1:key1:\xff\x00",
];

fn corpus() -> Vec<Case> {
    let pairs = VALUES.windows(2);
    pairs
        .map(|pair| pair.iter().map(|it| it.to_vec()).collect())
        .collect()
}

fn run(values: &[Vec<u8>]) -> Outcome {
    let mut outcome = Outcome::Accepted;
    for value in values {
        let decoded = decode(b"", value);
        assert!(manifest(value).is_err() || decoded.text.is_some());
        match decoded.format {
            Format::Json | Format::Cbor | Format::Protobuf if !decoded.truncated => {
                serde_json::from_str::<IgnoredAny>(&decoded.text.unwrap()).unwrap();
            }
            Format::Binary => outcome = Outcome::Refused,
            _ => {}
        }
    }
    if let [old, new, ..] = values {
        let result = diff(b"", old, new);
        let lines = result.hunks.iter().flat_map(|hunk| &hunk.lines);
        let changed = lines.filter(|line| line.op != "equal").count();
        assert!(result.truncated || changed == result.added + result.removed);
    }
    outcome
}
