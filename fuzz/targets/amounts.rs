//! Sizes, durations and times as an operator types them. Each part goes to every parser.

use super::{Case, Outcome, Target};
use rusd_backup_archive::time;
use rusd_settings::{duration, load_with};
use std::{io, iter};

/// See the module.
pub const TARGET: Target = Target {
    name: "amounts",
    corpus,
    run,
    cases: 1_000,
};

const TEXTS: [&str; 9] = [
    "512MiB",
    "2GB",
    "8388607TiB",
    "1073741824",
    "1h30m0.5s",
    "2562047h47m16.854775807s",
    "-2d",
    "2026-01-31T12:00:00.123+01:00",
    "9999-12-30T22:00:00Z",
];
const NOW_MS: u64 = 1_800_000_000_000;

fn corpus() -> Vec<Case> {
    TEXTS.map(|text| vec![text.into()]).into()
}

fn is_valid(text: &str) -> bool {
    let length = duration::parse(text)
        .inspect(|it| assert_eq!(duration::parse(&duration::format(*it)), Ok(*it)));
    let moment = time::parse(text, NOW_MS)
        .inspect(|it| assert_eq!(time::parse(&time::show(*it), 0), Ok(*it)));
    let flags = ["memory-limit", "backup-retention"].map(|flag| {
        let args = [
            "--backup-url=file:///archive".to_owned(),
            format!("--{flag}={text}"),
        ];
        let no_file = |_: &std::path::Path| Err(io::ErrorKind::NotFound.into());
        load_with(args.into_iter().map(Into::into), iter::empty(), &no_file).is_ok()
    });
    length.is_ok() || moment.is_ok() || flags.contains(&true)
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    match parts
        .iter()
        .all(|it| is_valid(&String::from_utf8_lossy(it)))
    {
        true => Outcome::Accepted,
        false => Outcome::Refused,
    }
}
