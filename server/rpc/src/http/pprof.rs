//! `--enable-pprof` (P-14): what the kernel counts of this process, in the format that `go tool pprof` reads.
//!
//! Each part of a member has its own threads, so time by thread says which part is busy. Stacks are left to `perf`:
//! sampling them from inside means unwinding in a signal handler, which can hang or crash the member looked at.

use super::{Body, answer, text};
use http::{Response, StatusCode};
use procfs_core::FromRead;
use procfs_core::process::Stat;
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

/// What all paths here begin with.
pub const PREFIX: &str = "/debug/pprof";
const SECONDS_DEFAULT: u64 = 30;
const SECONDS_MAX: u64 = 600;
const INDEX: &str = "profile?seconds=30  processor time by thread\n\
                     heap                memory by kind\n\n\
                     Go's other profiles have no meaning here. For stacks run `perf record --call-graph dwarf` on a \
                     rusd built with `--profile fast`.\n";

/// Amounts by name.
type Samples = BTreeMap<String, u64>;

/// Answers a request below `/debug/pprof`.
pub async fn serve(path: &str, query: &str) -> Response<Body> {
    let profile = match path.trim_start_matches(PREFIX) {
        "" | "/" => return text(StatusCode::OK, INDEX),
        "/heap" => memory(),
        "/profile" => {
            let seconds = query
                .split('&')
                .find_map(|pair| pair.strip_prefix("seconds="));
            let Ok(seconds @ 1..=SECONDS_MAX) = seconds.map_or(Ok(SECONDS_DEFAULT), str::parse)
            else {
                return text(
                    StatusCode::BAD_REQUEST,
                    format!("seconds must be between 1 and {SECONDS_MAX}\n"),
                );
            };
            processor(seconds).await
        }
        _ => return text(StatusCode::NOT_FOUND, INDEX),
    };
    match profile {
        Ok(profile) => answer(
            StatusCode::OK,
            "application/octet-stream",
            profile.encode_to_vec(),
        ),
        Err(error) => text(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("cannot read /proc/self, which profiles need and only Linux has: {error}\n"),
        ),
    }
}

async fn processor(seconds: u64) -> io::Result<Profile> {
    let before = threads()?;
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let tick_ns = (1e9 / rusd_process::ticks_per_second()) as u64;
    let mut samples = Samples::new();
    for (id, (name, ticks)) in threads()? {
        let earlier = before.get(&id).map_or(0, |(_, ticks)| *ticks);
        *samples.entry(name).or_default() += ticks.saturating_sub(earlier) * tick_ns;
    }
    Ok(Profile {
        duration_ns: seconds * 1_000_000_000,
        ..Profile::flat("cpu", "nanoseconds", samples)
    })
}

/// The name of each thread and the ticks that it has run for, by its id. One that has just ended is left out.
fn threads() -> io::Result<BTreeMap<i32, (String, u64)>> {
    let threads = fs::read_dir("/proc/self/task")?.filter_map(|task| {
        let stat = Stat::from_file(task.ok()?.path().join("stat")).ok()?;
        Some((stat.pid, (stat.comm, stat.utime + stat.stime)))
    });
    Ok(threads.collect())
}

fn memory() -> io::Result<Profile> {
    let status = fs::read_to_string("/proc/self/status")?;
    let kinds = [
        ("RssAnon:", "heap and stacks"),
        ("RssFile:", "mapped files"),
        ("VmSwap:", "swapped out"),
    ];
    let samples = kinds.iter().filter_map(|(field, name)| {
        let (_, rest) = status.split_once(field)?;
        let kib: u64 = rest.split_whitespace().next()?.parse().ok()?;
        Some((name.to_string(), kib * 1024))
    });
    Ok(Profile::flat("inuse_space", "bytes", samples.collect()))
}

impl Profile {
    /// Each name is a stack of one function. Its place among the strings is also the id of function and location.
    fn flat(kind: &str, unit: &str, samples: Samples) -> Self {
        let mut profile = Self {
            strings: ["", kind, unit].map(str::to_owned).into(),
            sample_type: ValueType { kind: 1, unit: 2 },
            ..Self::default()
        };
        for (name, value) in samples {
            let id = profile.strings.len() as u64;
            profile.strings.push(name);
            profile.functions.push(Function { id, name: id });
            profile.locations.push(Location {
                id,
                line: Line { function: id },
            });
            profile.samples.push(Sample {
                location: id,
                value,
            });
        }
        profile
    }
}

// What is used of pprof's profile.proto.

#[derive(Clone, Message)]
struct Profile {
    #[prost(message, required, tag = 1)]
    sample_type: ValueType,
    #[prost(message, repeated, tag = 2)]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = 4)]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = 5)]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = 6)]
    strings: Vec<String>,
    #[prost(uint64, required, tag = 10)]
    duration_ns: u64,
}

#[derive(Clone, Message)]
struct ValueType {
    #[prost(uint64, required, tag = 1)]
    kind: u64,
    #[prost(uint64, required, tag = 2)]
    unit: u64,
}

#[derive(Clone, Message)]
struct Sample {
    #[prost(uint64, required, tag = 1)]
    location: u64,
    #[prost(uint64, required, tag = 2)]
    value: u64,
}

#[derive(Clone, Message)]
struct Location {
    #[prost(uint64, required, tag = 1)]
    id: u64,
    #[prost(message, required, tag = 4)]
    line: Line,
}

#[derive(Clone, Message)]
struct Line {
    #[prost(uint64, required, tag = 1)]
    function: u64,
}

#[derive(Clone, Message)]
struct Function {
    #[prost(uint64, required, tag = 1)]
    id: u64,
    #[prost(uint64, required, tag = 2)]
    name: u64,
}
