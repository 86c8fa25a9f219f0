//! Cores are pure: they know no runtime, clock, file, thread, environment, network or metric. Time comes in as a value.
//!
//! Every file of the rooms below is a core or a shell: a new file must choose its side here, and a path that is gone
//! fails.

use crate::tree::{Name, Source, Violation};

/// A file, or a folder with everything below it.
const CORES: &[&str] = &[
    "actors/backup/src/core/",
    "actors/backup/src/job.rs",
    "actors/backup/src/lineage.rs",
    "actors/backup/src/relation.rs",
    "actors/backup/src/succession.rs",
    "crates/backup-archive/src/catalog.rs",
    "crates/backup-archive/src/dating.rs",
    "crates/backup-archive/src/inventory.rs",
    "crates/backup-archive/src/names.rs",
    "crates/backup-archive/src/plan.rs",
    "crates/doctor/src/checks/",
    "proto/src/",
    "crates/state/src/",
    "server/api/src/admit/fairness/queue.rs",
    "server/api/src/admit/fairness/scheduler.rs",
    "server/api/src/admit/fairness/window.rs",
    "server/api/src/relaying/",
    "server/disk/src/adoption/plan.rs",
    "server/disk/src/plan.rs",
    "server/disk/src/revert/plan.rs",
    "server/disk/src/space/",
    "crates/storage/src/budget.rs",
    "crates/storage/src/index/",
    "crates/storage/src/key_range.rs",
    "crates/storage/src/record.rs",
    "crates/storage/src/revision.rs",
    "actors/raft/src/conf_change.rs",
    "actors/raft/src/core/",
    "actors/raft/src/gate/",
    "actors/raft/src/limits.rs",
    "actors/raft/src/log/tail.rs",
    "actors/raft/src/log/compression.rs",
    "actors/raft/src/log/pace.rs",
    "actors/raft/src/log/wire.rs",
    "actors/raft/src/vetting/",
    "actors/raft/src/wire.rs",
    "actors/mvcc/src/core/",
    "actors/mvcc/src/engine/checkpoint.rs",
    "actors/mvcc/src/engine/core.rs",
    "actors/mvcc/src/engine/retiring.rs",
    "actors/mvcc/src/engine/room.rs",
    "actors/mvcc/src/engine/shrink.rs",
    "actors/mvcc/src/events.rs",
    "actors/mvcc/src/turns.rs",
    "actors/watch/src/burst.rs",
    "actors/watch/src/catch_up.rs",
    "actors/watch/src/groups.rs",
    "actors/watch/src/hub.rs",
    "actors/watch/src/hub/",
    "actors/watch/src/intervals.rs",
    "actors/watch/src/limits.rs",
    "actors/watch/src/matching.rs",
    "actors/watch/src/placement.rs",
    "actors/watch/src/range.rs",
    "actors/watch/src/requests.rs",
    "actors/watch/src/ring.rs",
    "actors/watch/src/slab.rs",
    "actors/watch/src/stream.rs",
    "actors/watch/src/watcher.rs",
    "actors/snapshot/src/pins.rs",
    "actors/snapshot/src/receiver.rs",
    "actors/snapshot/src/recovery.rs",
    "actors/snapshot/src/sender.rs",
    "actors/snapshot/src/timing.rs",
    "actors/snapshot/src/transfer.rs",
    "actors/lease/src/proposal.rs",
    "actors/lease/src/spread.rs",
    "actors/lease/src/timer.rs",
    "actors/lease/src/timer/",
    "actors/lease/src/waiting.rs",
    "actors/compactor/src/pacing.rs",
    "actors/compactor/src/policy.rs",
    "actors/consistency/src/blame.rs",
    "actors/consistency/src/checker.rs",
    "actors/consistency/src/hashes.rs",
    "actors/autopilot/src/core/",
    "actors/leadership/src/commands.rs",
    "actors/leadership/src/core.rs",
    "actors/leadership/src/health/",
    "actors/leadership/src/priority.rs",
    "actors/leadership/src/standby_lag.rs",
    "actors/members/src/core.rs",
    "actors/members/src/report.rs",
    "actors/members/src/start_gate/",
    "actors/members/src/modes.rs",
    "actors/members/src/nospace.rs",
    "actors/members/src/participation.rs",
    "actors/members/src/proposal.rs",
    "actors/members/src/raise.rs",
    "actors/members/src/reconciler.rs",
    "actors/members/src/version.rs",
    "actors/members/src/waiting.rs",
    "actors/auth/src/core.rs",
    "actors/auth/src/fair_queue.rs",
    "actors/auth/src/initial_root/",
    "actors/auth/src/jwt.rs",
    "actors/auth/src/scheduler.rs",
    "actors/auth/src/sign_method.rs",
    "actors/auth/src/stored_hash.rs",
];

/// What is between a core and the world.
const SHELLS: &[&str] = &[
    "actors/backup/src/actor.rs",
    "actors/backup/src/lib.rs",
    "actors/backup/src/metrics.rs",
    "actors/backup/src/retention.rs",
    "actors/backup/src/start.rs",
    "actors/backup/src/worker/",
    "actors/raft/src/actor.rs",
    "actors/raft/src/actor/",
    "actors/raft/src/log/brief_wait.rs",
    "actors/raft/src/lib.rs",
    "actors/raft/src/log/error.rs",
    "actors/raft/src/log/fetch.rs",
    "actors/raft/src/log/files.rs",
    "actors/raft/src/log/force.rs",
    "actors/raft/src/log/inherited.rs",
    "actors/raft/src/log/import.rs",
    "actors/raft/src/log/lineage.rs",
    "actors/raft/src/log/private_key.rs",
    "actors/raft/src/log/mod.rs",
    "actors/raft/src/log/read_only.rs",
    "actors/raft/src/log/reader.rs",
    "actors/raft/src/log/repair.rs",
    "actors/raft/src/log/revived.rs",
    "actors/raft/src/log/rivals.rs",
    "actors/raft/src/log/segment.rs",
    "actors/raft/src/log/segment/",
    "actors/raft/src/log/shed.rs",
    "actors/raft/src/log/spare.rs",
    "actors/raft/src/log/spare/",
    "actors/raft/src/log/synced.rs",
    "actors/raft/src/log/purge.rs",
    "actors/raft/src/log/state.rs",
    "actors/raft/src/log/torn.rs",
    "actors/raft/src/log/verify.rs",
    "actors/raft/src/log/writer.rs",
    "actors/raft/src/metrics.rs",
    "actors/raft/src/start.rs",
    "actors/mvcc/src/actor.rs",
    "actors/mvcc/src/links.rs",
    "actors/mvcc/src/engine/checkpoint_scrub.rs",
    "actors/mvcc/src/engine/compressor.rs",
    "actors/mvcc/src/engine/copy.rs",
    "actors/mvcc/src/engine/copying.rs",
    "actors/mvcc/src/engine/mod.rs",
    "actors/mvcc/src/engine/increment.rs",
    "actors/mvcc/src/engine/install.rs",
    "actors/mvcc/src/engine/persist.rs",
    "actors/mvcc/src/engine/scrub.rs",
    "actors/mvcc/src/engine/thread.rs",
    "actors/mvcc/src/engine/warm_up.rs",
    "actors/mvcc/src/lib.rs",
    "actors/mvcc/src/metrics.rs",
    "actors/mvcc/src/offline.rs",
    "actors/mvcc/src/readers/",
    "actors/mvcc/src/slow_applies.rs",
    "actors/mvcc/src/start.rs",
    "actors/watch/src/actor.rs",
    "actors/watch/src/lib.rs",
    "actors/watch/src/metrics.rs",
    "actors/watch/src/start.rs",
    "actors/snapshot/src/actor.rs",
    "actors/snapshot/src/lib.rs",
    "actors/snapshot/src/start.rs",
    "actors/lease/src/actor.rs",
    "actors/lease/src/lib.rs",
    "actors/lease/src/metrics.rs",
    "actors/lease/src/start.rs",
    "actors/consistency/src/actor.rs",
    "actors/consistency/src/lib.rs",
    "actors/consistency/src/start.rs",
    "actors/compactor/src/actor.rs",
    "actors/compactor/src/lib.rs",
    "actors/compactor/src/metrics.rs",
    "actors/compactor/src/report.rs",
    "actors/compactor/src/start.rs",
    "actors/autopilot/src/actor.rs",
    "actors/autopilot/src/lib.rs",
    "actors/leadership/src/actor.rs",
    "actors/leadership/src/lib.rs",
    "actors/leadership/src/metrics.rs",
    "actors/leadership/src/notifier.rs",
    "actors/leadership/src/report.rs",
    "actors/leadership/src/start.rs",
    "actors/members/src/actor.rs",
    "actors/members/src/lib.rs",
    "actors/members/src/metrics.rs",
    "actors/members/src/start.rs",
    "actors/auth/src/actor.rs",
    "actors/auth/src/keys.rs",
    "actors/auth/src/lib.rs",
    "actors/auth/src/start.rs",
    "actors/auth/src/workers.rs",
];

/// In these folders every file is a core or a shell. (Messages are letters and the ways that they travel.)
const CHOSEN: &[&str] = &[
    "actors/backup/src/",
    "actors/raft/src/",
    "actors/mvcc/src/",
    "actors/watch/src/",
    "actors/snapshot/src/",
    "actors/lease/src/",
    "actors/compactor/src/",
    "actors/consistency/src/",
    "actors/members/src/",
    "actors/leadership/src/",
    "actors/autopilot/src/",
    "actors/auth/src/",
];

const FORBIDDEN: &[(&str, &str)] = &[
    ("actix", "a runtime"),
    ("actix_rt", "a runtime"),
    ("tokio", "a runtime"),
    ("futures_util", "a runtime"),
    ("flume", "a queue between threads"),
    ("rand", "chance"),
    ("libc", "the system"),
    ("hyper", "the network"),
    ("socket2", "the network"),
    ("prometheus", "a metric"),
    ("rusd_messages::metrics", "a metric"),
    ("rusd_messages::Clock", "a clock"),
    (
        "rusd_messages::Port",
        "the way of messages: what it tells is an effect",
    ),
    (
        "rusd_messages::Proposer",
        "the way of messages: what it proposes is an effect",
    ),
    ("std::env", "the environment"),
    ("std::fs", "files"),
    ("std::net", "the network"),
    ("std::os", "the system"),
    ("std::process", "the process"),
    ("std::thread", "threads"),
    ("std::time::Instant", "a clock"),
    ("std::time::SystemTime", "a clock"),
    ("std::hash::RandomState", "chance"),
    ("std::collections::hash_map::RandomState", "chance"),
    ("std::sync::mpsc", "a queue between threads"),
];

/// However the module was brought in.
const FORBIDDEN_ANYWHERE: &[(&str, &str)] = &[
    ("Instant", "a clock"),
    ("SystemTime", "a clock"),
    ("fs::File", "files"),
    ("fs::read", "files"),
    ("thread::spawn", "threads"),
    ("rusd_messages::spawn", "tasks"),
    ("thread::sleep", "threads"),
    ("env::var", "the environment"),
    ("include", "another file"),
];

/// File, a part of the finding, why.
const EXCEPTIONS: &[(&str, &str, &str)] =
    &[("proto/src/lib.rs", "include", "the generated messages")];

fn is_in(path: &str, list: &[&str]) -> bool {
    list.iter()
        .any(|entry| *entry == path || (entry.ends_with('/') && path.starts_with(entry)))
}

/// `crate::metrics`, `super::super::metrics::APPLIED`.
fn is_own_metric(name: &Name) -> bool {
    let own = ["crate", "super", "self"];
    let mut segments = name
        .segments
        .iter()
        .skip_while(|segment| own.contains(&segment.as_str()));
    own.contains(&name.segments[0].as_str())
        && segments.next().is_some_and(|first| first == "metrics")
}

/// What a core may not name.
pub fn impurities(source: &Source) -> Vec<Violation> {
    let mut found = Vec::new();
    for name in source.product_names() {
        if is_own_metric(name) {
            found.push(source.at(name.line, format!("a core knows a metric: {name}")));
        }
        let by_crate = FORBIDDEN.iter().find(|(path, _)| name.reaches(path));
        let anywhere = FORBIDDEN_ANYWHERE
            .iter()
            .find(|(path, _)| name.contains(path));
        if let Some((_, what)) = by_crate.or(anywhere) {
            found.push(source.at(name.line, format!("a core knows {what}: {name}")));
        }
        if name.segments == ["std"] && source.text.contains("use std as") {
            found.push(source.at(name.line, "std under another name hides what a core knows"));
        }
    }
    found.dedup();
    found
}

/// Files that have chosen no side, and entries of the two lists that name none.
pub fn undecided(paths: &[&str], cores: &[&str], shells: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for path in paths.iter().filter(|path| is_in(path, CHOSEN)) {
        match (is_in(path, cores), is_in(path, shells)) {
            (false, false) => {
                found.push(format!("{path} is listed neither as a core nor as a shell"))
            }
            (true, true) => found.push(format!("{path} is listed as a core and as a shell")),
            _ => {}
        }
    }
    for entry in cores.iter().chain(shells) {
        if !paths.iter().any(|path| is_in(path, &[entry])) {
            found.push(format!("{entry} is listed, but there is no such file"));
        }
    }
    found
}

#[test]
fn cores_are_pure() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources
            .iter()
            .filter(|source| is_in(&source.path, CORES) && !source.is_test())
            .flat_map(impurities)
            .collect();
        let keys = EXCEPTIONS.iter().map(|(path, what, _)| (*path, *what));
        crate::assert_only(&found, keys);
    });
}

#[test]
fn every_file_of_an_actor_is_a_core_or_a_shell() {
    crate::with_sources(|sources| {
        let paths: Vec<&str> = sources.iter().map(|source| source.path.as_str()).collect();
        assert_eq!(undecided(&paths, CORES, SHELLS), [""; 0]);
    });
}

#[test]
fn an_impure_core_is_reported() {
    for text in [
        "fn f() { let a = std::time::Instant::now(); }",
        "use std::time; fn f() -> u64 { time::Instant::now() }",
        "use std::time::*; fn f() {}",
        "use std::{fmt, fs}; fn f() {}",
        "use std::*; fn f() {}",
        "use std as s; fn f() { s::fs::read(p) }",
        "fn f() { std::thread::spawn(|| {}); }",
        "fn f() { let a = SystemTime::now(); }",
        "fn f() { ::tokio::spawn(g()); }",
        "use actix::{Actor, Context};",
        "fn f() { std::env::var(n) }",
        "fn f() { let s = std::net::TcpStream::connect(a); }",
        "use crate::metrics::APPLIED;",
        "fn f() { super::super::metrics::APPLIED.inc() }",
        "use rusd_messages::{Clock, Tick};",
        "fn f(hub: rusd_messages::Port<Tick>) {}",
        "use rusd_messages::{Index, metrics::counter};",
        "use prometheus::IntGauge;",
        "fn f() { debug!(at = ?std::time::Instant::now()) }",
        "use rand::Rng;",
    ] {
        let found = impurities(&Source::new("actors/x/src/core.rs", text));
        assert!(!found.is_empty(), "not reported: {text}");
    }
}

#[test]
fn a_pure_core_is_not_reported() {
    for text in [
        "use std::time::Duration; use std::fmt; fn f(now_ms: u64) {}",
        "/// Like tokio::spawn, but not std::thread.\nfn f() { \"std::fs\" }",
        "#[cfg(test)] mod tests { use std::fs; }",
        "use rusd_messages::{Index, Term}; fn instant() {}",
    ] {
        assert_eq!(impurities(&Source::new("actors/x/src/core.rs", text)), []);
    }
}

#[test]
fn a_file_that_has_not_chosen_is_reported() {
    let paths = ["actors/raft/src/new.rs", "actors/raft/src/core/mod.rs"];
    let found = undecided(
        &paths,
        &["actors/raft/src/core/", "actors/raft/src/gone.rs"],
        &[],
    );
    assert_eq!(
        found,
        [
            "actors/raft/src/new.rs is listed neither as a core nor as a shell",
            "actors/raft/src/gone.rs is listed, but there is no such file",
        ]
    );
}
