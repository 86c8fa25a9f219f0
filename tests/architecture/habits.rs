//! What nobody writes here: stubs, tests that are not run, waits by sleeping, panics on what others can cause, unsafe
//! code without need.

use crate::tree::{Source, Violation, calls, names};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// File, a part of the finding, why.
#[rustfmt::skip]
const PANICS: &[(&str, &str, &str)] = &[
    ("actors/messages/src/metrics.rs", ".expect", "a name that is registered twice is a bug"),
    ("actors/raft/src/actor/effects.rs", "panic!", "the state machine's thread has died: its panic is told already"),
    ("actors/raft/src/log/purge.rs", "panic!", "the thread that purges has died: its panic is told already"),
    ("actors/raft/src/log/writer.rs", "panic!", "the writer's thread has died: its panic is told already"),
    ("crates/store/src/executor/mod.rs", ".expect", "a task or a timer without an executor is a bug"),
];

/// Where there is unsafe code: each block says why it is sound, which clippy checks.
#[rustfmt::skip]
const UNSAFE: &[(&str, &str, &str)] = &[
    ("actors/mvcc/src/readers/priority.rs", "unsafe", "setpriority of the thread has no safe form"),
    ("server/process/src/allocator.rs", "unsafe", "the allocator's options are calls of its C library"),
    ("crates/store/src/block/buffer.rs", "unsafe", "frames are parts of one mapping, which a ring can register"),
    ("crates/store/src/block/file/direct.rs", "unsafe", "the kernel uses buffers after the call has returned"),
    ("crates/store/src/block/nvme/kernel.rs", "unsafe", "ioctl and passthrough commands have no safe form"),
    ("crates/store/src/executor/ring.rs", "unsafe", "submitting to io_uring has no safe form"),
    ("crates/store/src/executor/slots.rs", "unsafe", "registering buffers has no safe form"),
    ("crates/command-line/src/memory.rs", "unsafe", "overwriting the arguments of the process has no safe form"),
    ("crates/command-line/src/signals.rs", "unsafe", "reading the action of a signal has no safe form"),
    ("crates/command-line/src/lib.rs", "unsafe", "only a process without other threads may overwrite its arguments"),
    ("src/main.rs", "unsafe", "it hides the secrets in its arguments before it starts a thread"),
    ("ctl/src/main.rs", "unsafe", "it hides the secrets in its arguments before it starts a thread"),
    ("server/process/src/files.rs", "unsafe", "umask has no safe form"),
    ("server/process/src/limits.rs", "unsafe", "getrlimit, setrlimit and mlockall have no safe form"),
    ("server/process/src/signals.rs", "unsafe", "restoring a signal's default has no safe form"),
    ("src/sled_sync.rs", "unsafe", "sled syncs through a symbol, which the binary defines"),
    ("crates/storage/src/engine/sled/sync.rs", "unsafe", "dup3 has no safe form for the descriptor of another"),
    ("crates/storage/src/engine/store/lz4.rs", "unsafe", "lz4-sys has no safe form for dictionaries"),
];

/// Where the server sleeps, and why that decides nothing about the cluster. A loop that does belongs in an actor.
/// The number counts the places in the file, so that a further one needs a reason too.
#[rustfmt::skip]
const TIMERS: &[(&str, usize, &str)] = &[
    ("server/api/src/services/insight/sampler.rs", 1, "samples the metrics for the console's charts"),
    ("server/api/src/services/recipes/faults.rs", 1, "one waiter for a lock repeats a step, or its clean-up"),
    ("server/api/src/admit/fairness/gate.rs", 1, "the clock of the write scheduler, while writes wait"),
    ("server/api/src/draining.rs", 1, "a shutdown waits for the calls in flight"),
    ("server/api/src/leader.rs", 5, "one request waits for a leader until its deadline, or one stream checks for one"),
    ("server/api/src/relaying.rs", 2, "repeats a read until it has caught up; a snapshot waits for health reports"),
    ("server/api/src/stalls.rs", 1, "reports a stalled write path"),
    ("server/peer/src/remote/call_back.rs", 1, "spaces the call-backs to one peer"),
    ("server/process/src/audit/writer.rs", 1, "retries a write of the audit log"),
    ("src/bin/rusdutl/cli.rs", 1, "waits for a file lock"),
    ("server/net/src/discovery/srv.rs", 1, "retries a DNS lookup before the member exists"),
    ("server/net/src/discovery/service.rs", 1, "retries the discovery service before the member exists"),
    ("server/disk/src/revert/mod.rs", 1, "waits out a crashed member's promise not to vote"),
    ("src/server/mod.rs", 1, "a slow start shows its log on a terminal"),
    ("src/server/runtimes.rs", 1, "spares each request's timer a system call"),
    ("server/rpc/src/http/gateway/mod.rs", 1, "repeats a progress request for one watch of the console"),
    ("server/rpc/src/http/health.rs", 3, "one probe waits for a leader, or for links"),
    ("server/rpc/src/http/pprof.rs", 1, "the duration of a profile"),
    ("server/api/src/timeouts.rs", 1, "the deadline of one call"),
    ("server/net/src/listen/handshakes.rs", 3, "timeouts of one connection"),
    ("server/net/src/listen/keepalive.rs", 1, "timeouts of one connection"),
    ("server/net/src/listen/memory/mod.rs", 1, "timeouts of one connection"),
    ("server/net/src/listen/memory/pool.rs", 1, "one message waits for spare memory"),
    ("server/net/src/listen/mod.rs", 1, "pauses after a failed accept"),
    ("server/net/src/listen/window/mod.rs", 1, "timeouts of one connection"),
    ("server/net/src/listen/window/resets.rs", 1, "paces the reads of one connection"),
    ("server/net/src/connect.rs", 1, "staggers the addresses of one dial"),
    ("server/net/src/names.rs", 2, "retries a DNS lookup"),
    ("src/node/backup/clearance.rs", 1, "the clock of the check for a successor, before the member serves"),
    ("src/node/backup/mod.rs", 1, "a proof waits until the archive has the member's state"),
    ("src/node/initial_root.rs", 1, "pauses after a failed proposal, before the member serves"),
    ("src/node/membership/mod.rs", 1, "the clock of the membership actor, which runs before the node"),
    ("src/node/membership/volumes.rs", 1, "polls the directories for a volume that is mounted late"),
    ("src/node/raise.rs", 1, "pauses between proposals of the raise, before the member serves"),
    ("src/node/start_gate.rs", 2, "the clock of the start gate, and the time for which a copy listens"),
    ("src/storage/compaction.rs", 1, "the clock of an embedded store's compactor, which has no cluster"),
    ("server/peer/src/diagnosis.rs", 1, "separates two scrapes of an etcd member for one diagnosis"),
    ("server/peer/src/join.rs", 1, "retries a peer whose name does not resolve, before the member exists"),
    ("server/peer/src/neighbours.rs", 1, "retries a request before the member exists"),
    ("server/peer/src/peers.rs", 1, "closes the connections to a removed member"),
    ("server/peer/src/questions.rs", 1, "pauses after a failed request to the leader"),
    ("server/peer/src/lease_batches/link.rs", 1, "the pings of one connection"),
    ("server/peer/src/remote.rs", 1, "redials and times out one peer's streams"),
    ("server/peer/src/remote/posts.rs", 1, "closes idle connections"),
    ("server/peer/src/remote/probe.rs", 1, "probes one peer"),
    ("server/peer/src/snapshot/pins.rs", 1, "limits the rate of pages"),
    ("server/peer/src/snapshot/receive.rs", 1, "lets one response leave before a restart in place"),
    ("server/peer/src/stream.rs", 1, "the heartbeats of one stream"),
    ("server/net/src/tls/recheck.rs", 1, "polls the CA bundles and revocation lists for open connections"),
    ("server/rpc/src/grpc/otlp.rs", 1, "batches spans"),
    ("server/rpc/src/grpc/otlp/retry.rs", 1, "retries an export of spans"),
];

/// Tests that `cargo test` ignores, and what runs them.
#[rustfmt::skip]
const IGNORED: &[(&str, &str, &str)] = &[
    ("tests/cluster/backup.rs", "is not run", "it needs a build of the last release: `.ci/run upgrade`"),
    ("tests/cluster/removal.rs", "is not run", "it needs a build of the last release: `.ci/run upgrade`"),
    ("tests/cluster/upgrade.rs", "is not run", "it needs a build of the last release: `.ci/run upgrade`"),
];

/// Crates with unsafe code in some file: they cannot forbid it.
const WITH_UNSAFE: &[&str] = &[
    "server/process/src/lib.rs",
    "actors/mvcc/src/lib.rs",
    "crates/command-line/src/lib.rs",
    "crates/store/src/lib.rs",
    "crates/storage/src/lib.rs",
];

/// Code that says it is not finished, and tests that do not run.
pub fn unfinished(source: &Source) -> Vec<Violation> {
    let mut found: Vec<Violation> = calls(source.tokens.clone())
        .into_iter()
        .filter(|call| ["todo!", "unimplemented!"].contains(&call.name.as_str()))
        .map(|call| source.at(call.line, format!("{} is a stub", call.name)))
        .collect();
    ignored(source.tokens.clone(), source, &mut found);
    found
}

/// `#[ignore]`, `#[ignore = ".."]`, also in `#[cfg_attr(.., ignore)]`.
fn ignored(tokens: TokenStream, source: &Source, found: &mut Vec<Violation>) {
    let tokens: Vec<_> = tokens.into_iter().collect();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else {
            continue;
        };
        let punct = |back: usize| match at.checked_sub(back).and_then(|before| tokens.get(before)) {
            Some(TokenTree::Punct(punct)) => Some(punct.as_char()),
            _ => None,
        };
        let is_attribute =
            punct(1) == Some('#') || (punct(1) == Some('!') && punct(2) == Some('#'));
        if is_attribute
            && names(group.stream())
                .iter()
                .any(|name| name.segments == ["ignore"])
        {
            found.push(source.at(group.span_open().start().line, "the test is not run"));
        }
        ignored(group.stream(), source, found);
    }
}

const WITHOUT_SLEEP: &[&str] = &["actors/", "crates/state/"];

/// Threads that sleep, in the rooms where time is a value or a message; tests too, as sleeping orders nothing.
pub fn sleeps(source: &Source) -> Vec<Violation> {
    if !WITHOUT_SLEEP.iter().any(|it| source.path.starts_with(it)) {
        return Vec::new();
    }
    source
        .names()
        .iter()
        .filter(|name| name.contains("thread::sleep") || name.contains("thread::park_timeout"))
        .map(|name| source.at(name.line, format!("{name} waits by sleeping")))
        .collect()
}

/// Sleeps, intervals and retry schedules in the server.
pub fn timers(source: &Source) -> Vec<Violation> {
    const NAMES: &[&str] = &[
        "thread::sleep",
        "time::sleep",
        "time::sleep_until",
        "time::interval",
        "time::interval_at",
        "Retries::start",
    ];
    if !source.is_server() {
        return Vec::new();
    }
    source
        .product_names()
        .iter()
        .filter(|name| NAMES.iter().any(|it| name.contains(it)))
        .map(|name| source.at(name.line, format!("{name} is a timer outside the actors")))
        .collect()
}

/// Panics in the product: a bug may end in one, what a client, a peer, a file or a clock can cause may not.
pub fn panics(source: &Source) -> Vec<Violation> {
    const NAMES: &[&str] = &[
        "panic!",
        "unreachable!",
        ".unwrap",
        ".expect",
        ".unwrap_err",
        ".expect_err",
    ];
    calls(source.product())
        .into_iter()
        .filter(|call| NAMES.contains(&call.name.as_str()))
        .map(|call| source.at(call.line, format!("{} may panic", call.name)))
        .collect()
}

/// Each place with unsafe code.
pub fn unsafe_code(source: &Source) -> Vec<Violation> {
    source
        .names()
        .iter()
        .filter(|name| name.segments == ["unsafe"] || name.segments == ["no_mangle"])
        .map(|name| source.at(name.line, "unsafe code"))
        .collect()
}

/// The first file of a crate, if it does not forbid unsafe code.
pub fn allows_unsafe(source: &Source) -> Vec<Violation> {
    let is_first = source.path.ends_with("src/lib.rs");
    if is_first && !forbids_unsafe(source) && !WITH_UNSAFE.contains(&source.path.as_str()) {
        return vec![source.at(1, "the crate does not forbid unsafe code")];
    }
    if is_first && forbids_unsafe(source) && WITH_UNSAFE.contains(&source.path.as_str()) {
        return vec![source.at(
            1,
            "the crate is listed as one with unsafe code, but forbids it",
        )];
    }
    Vec::new()
}

fn forbids_unsafe(source: &Source) -> bool {
    source.tokens.clone().into_iter().any(|token| match token {
        TokenTree::Group(group) => {
            let text: String = group.stream().to_string().split_whitespace().collect();
            group.delimiter() == Delimiter::Bracket && text == "forbid(unsafe_code)"
        }
        _ => false,
    })
}

fn is_product(source: &&Source) -> bool {
    !source.is_test() && !source.path.ends_with("build.rs") && !source.path.starts_with("tests/")
}

#[test]
fn nothing_is_unfinished() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources.iter().flat_map(unfinished).collect();
        crate::assert_only(&found, IGNORED.iter().map(|(path, what, _)| (*path, *what)));
    });
}

#[test]
fn nothing_waits_by_sleeping() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources.iter().flat_map(sleeps).collect();
        crate::assert_only(&found, []);
    });
}

#[test]
fn no_timer_in_the_server_decides_on_the_cluster() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources.iter().filter(is_product).flat_map(timers).collect();
        crate::assert_only(&found, TIMERS.iter().map(|(path, ..)| (*path, "timer")));
        let counted = TIMERS.iter().map(|&(path, listed, _)| {
            (
                path,
                listed,
                found.iter().filter(|it| it.path == path).count(),
            )
        });
        let wrong: Vec<_> = counted
            .filter(|(_, listed, count)| listed != count)
            .collect();
        assert!(
            wrong.is_empty(),
            "file, timers listed, timers found: {wrong:?}"
        );
    });
}

#[test]
fn panics_are_argued() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources.iter().filter(is_product).flat_map(panics).collect();
        crate::assert_only(&found, PANICS.iter().map(|(path, what, _)| (*path, *what)));
    });
}

#[test]
fn unsafe_code_is_argued() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources
            .iter()
            .filter(is_product)
            .flat_map(unsafe_code)
            .collect();
        crate::assert_only(&found, UNSAFE.iter().map(|(path, what, _)| (*path, *what)));
    });
}

#[test]
fn crates_without_unsafe_code_forbid_it() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources
            .iter()
            .filter(|source| !source.path.starts_with("fuzz/"))
            .flat_map(allows_unsafe)
            .collect();
        crate::assert_only(&found, []);
        for first in WITH_UNSAFE {
            let folder = first.trim_end_matches("lib.rs");
            let needs_it = UNSAFE.iter().any(|(path, ..)| path.starts_with(folder));
            assert!(
                needs_it,
                "{first} is listed as one with unsafe code, but has none"
            );
        }
    });
}

#[test]
fn bad_habits_are_reported() {
    type Rule = fn(&Source) -> Vec<Violation>;
    let cases: &[(Rule, &str, &str)] = &[
        (unfinished, "src/x.rs", "fn f() { todo!() }"),
        (
            unfinished,
            "src/x.rs",
            "fn f() { std::unimplemented!(\"later\") }",
        ),
        (unfinished, "tests/x.rs", "#[test] #[ignore] fn f() {}"),
        (
            unfinished,
            "tests/x.rs",
            "#[test] #[ignore = \"slow\"] fn f() {}",
        ),
        (
            unfinished,
            "tests/x.rs",
            "mod a { #[cfg_attr(unix, ignore)] fn f() {} }",
        ),
        (
            sleeps,
            "actors/x/src/actor.rs",
            "fn f() { std::thread::sleep(d) }",
        ),
        (
            sleeps,
            "actors/x/tests/actor.rs",
            "use std::thread::{self, sleep};",
        ),
        (
            sleeps,
            "crates/state/src/machine.rs",
            "use std::thread; fn f() { thread::sleep(d) }",
        ),
        (
            timers,
            "src/x.rs",
            "async fn f() { loop { tokio::time::sleep(d).await } }",
        ),
        (timers, "src/x.rs", "use tokio::time::{Instant, interval};"),
        (panics, "src/x.rs", "fn f() { panic!(\"no\") }"),
        (panics, "src/x.rs", "fn f() { g().unwrap() }"),
        (panics, "src/x.rs", "fn f() { g().expect(\"it is there\") }"),
        (panics, "src/x.rs", "fn f() { g().map(Option::unwrap) }"),
        (panics, "src/x.rs", "fn f() { m!(g().unwrap()) }"),
        (unsafe_code, "src/x.rs", "fn f() { unsafe { g() } }"),
        (
            unsafe_code,
            "src/x.rs",
            "#[unsafe(no_mangle)] extern \"C\" fn f() {}",
        ),
        (
            allows_unsafe,
            "actors/x/src/lib.rs",
            "//! #![forbid(unsafe_code)]\nmod a;",
        ),
    ];
    for (rule, path, text) in cases {
        assert!(
            !rule(&Source::new(path, text)).is_empty(),
            "not reported: {text}"
        );
    }
}

#[test]
fn good_habits_are_not_reported() {
    let text = "#![forbid(unsafe_code)]\n// todo!() unsafe\n\
                fn f() { g().unwrap_or_default(); \"panic!()\"; vec![ignore] }\n\
                #[cfg(test)] mod tests { fn f() { g().unwrap() } }";
    let source = Source::new("actors/x/src/lib.rs", text);
    for rule in [unfinished, sleeps, panics, unsafe_code, allows_unsafe] {
        assert_eq!(rule(&source), []);
    }
}
