//! `store` beside other engines. The README of this crate says what is measured, and how.
//!
//! Every scenario of every engine runs in a process of its own, which is this program again, and prints a line for
//! each figure: its label, a tab, its value.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod engines;
mod floor;
mod machine;
mod records;
mod report;
mod scenarios;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use report::Report;

const USAGE: &str =
    "[--keys N] [--rounds N] [--only SCENARIO,..] [--engines ENGINE,..] [--dir DIR] [--chart FILE]";
const KEYS_MIN: u64 = 20_000;

const ENGINES: &[&str] = &[
    "store",
    #[cfg(feature = "rocksdb")]
    "rocksdb",
    #[cfg(feature = "lmdb")]
    "lmdb",
    "redb",
    "sled",
    "disk",
];

struct Options {
    keys: u64,
    rounds: usize,
    scenarios: Vec<&'static str>,
    engines: Vec<&'static str>,
    dir: PathBuf,
    chart: Option<PathBuf>,
}

impl Options {
    fn parse(arguments: &[&str]) -> Option<Self> {
        let chosen = |list: &str, known: &[&'static str]| -> Option<Vec<_>> {
            let find = |name| known.iter().copied().find(|known| *known == name);
            list.split(',').map(find).collect()
        };
        let mut options = Self {
            keys: 250_000,
            rounds: 3,
            scenarios: scenarios::NAMES.to_vec(),
            engines: ENGINES.to_vec(),
            dir: PathBuf::from("."),
            chart: None,
        };
        for pair in arguments.chunks(2) {
            match *pair {
                ["--keys", keys] => options.keys = keys.parse().ok()?,
                ["--rounds", rounds] => options.rounds = rounds.parse().ok()?,
                ["--only", list] => options.scenarios = chosen(list, scenarios::NAMES)?,
                ["--engines", list] => options.engines = chosen(list, ENGINES)?,
                ["--dir", dir] => options.dir = dir.into(),
                ["--chart", file] => options.chart = Some(file.into()),
                _ => return None,
            }
        }
        (options.keys >= KEYS_MIN).then_some(options)
    }
}

fn child(engine: &str, scenario: &str, keys: u64, dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["child", engine, scenario, &keys.to_string()]);
    command.arg(dir).stderr(Stdio::inherit());
    command
}

async fn measure(engine: &str, scenario: &str, keys: u64, dir: &Path) {
    match engine {
        "store" => scenarios::run::<engines::Store>(scenario, keys, dir).await,
        #[cfg(feature = "rocksdb")]
        "rocksdb" => scenarios::run::<engines::RocksDb>(scenario, keys, dir).await,
        #[cfg(feature = "lmdb")]
        "lmdb" => scenarios::run::<engines::Lmdb>(scenario, keys, dir).await,
        "redb" => scenarios::run::<engines::Redb>(scenario, keys, dir).await,
        "sled" => scenarios::run::<engines::Sled>(scenario, keys, dir).await,
        _ => floor::run(scenario, keys, dir).await,
    }
}

fn compare(options: &Options) -> Report {
    let mut report = Report::new(&options.engines);
    let mut order = options.engines.clone();
    for round in 1..=options.rounds {
        for scenario in &options.scenarios {
            eprintln!("round {round}: {scenario}");
            for engine in &order {
                let dir = tempfile::tempdir_in(&options.dir).unwrap();
                machine::settle(dir.path());
                let mut child = child(engine, scenario, options.keys, dir.path());
                let output = child.output().unwrap();
                assert!(output.status.success(), "{engine}: {}", output.status);
                for line in String::from_utf8(output.stdout).unwrap().lines() {
                    let (label, value) = line.split_once('\t').unwrap();
                    report.add(label, engine, value.parse().unwrap());
                }
            }
        }
        order.rotate_left(1);
    }
    report
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    arguments.retain(|argument| *argument != "--bench");
    if let ["child", engine, scenario, keys, dir] = arguments[..] {
        let keys = keys.parse().unwrap();
        store::executor::block_on(measure(engine, scenario, keys, Path::new(dir)));
        return ExitCode::SUCCESS;
    }
    let Some(options) = Options::parse(&arguments) else {
        eprintln!("usage: compare {USAGE}\nkeys: {KEYS_MIN} or more");
        eprintln!("scenarios: {:?}\nengines: {ENGINES:?}", scenarios::NAMES);
        return ExitCode::FAILURE;
    };
    let report = compare(&options);
    let Options { keys, rounds, .. } = options;
    println!("{keys} keys; medians of {rounds} rounds.\n");
    println!("{}\n{}", report.table(), report.bars());
    if let Some(file) = options.chart {
        std::fs::write(file, report.svg()).unwrap();
    }
    ExitCode::SUCCESS
}
