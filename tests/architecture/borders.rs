//! What may be named in one place only, so that it can be replaced there.

use crate::tree::{Source, Violation};

/// A name that belongs to some files.
struct Border {
    /// The beginning of the name.
    name: &'static str,
    /// Where it may not stand: beginnings of paths.
    outside: &'static [&'static str],
    /// Except here: beginnings of paths, or whole paths.
    home: &'static [&'static str],
    why: &'static str,
}

const ALL: &[&str] = &[
    "src/",
    "server/",
    "proto/src/",
    "crates/storage/src/",
    "crates/state/src/",
    "crates/bbolt/src/",
    "crates/etcd-files/src/",
    "crates/backup-archive/src/",
    "actors/",
];

#[rustfmt::skip]
const BORDERS: &[Border] = &[
    Border {
        name: "sled",
        outside: ALL,
        home: &["crates/storage/src/engine/sled/"],
        why: "an engine is named by its adapter",
    },
    Border {
        name: "redb",
        outside: ALL,
        home: &["crates/storage/src/engine/redb/"],
        why: "an engine is named by its adapter",
    },
    Border {
        name: "io_uring",
        outside: &["crates/store/", "crates/store-sharded/", "crates/store-compare/"],
        home: &["crates/store/src/block/", "crates/store/src/executor/"],
        why: "the tree knows only a block device",
    },
    Border {
        name: "store",
        outside: ALL,
        home: &["crates/storage/src/engine/store/"],
        why: "an engine is named by its adapter",
    },
    Border {
        name: "std::env::args_os",
        outside: &["src/", "server/", "ctl/src/"],
        home: &["src/bin/rusdutl/"],
        why: "the secrets in it are overwritten: use rusd_command_line::original",
    },
    Border { name: "std::fs::read", outside: READS_FLAGS, home: HOSTS, why: NO_LIMIT },
    Border { name: "std::fs::read_to_string", outside: READS_FLAGS, home: &[], why: NO_LIMIT },
    Border { name: "raft_engine", outside: ALL, home: &["actors/raft/src/log/"], why: "the log hides its engine" },
    Border { name: "raft::RawNode", outside: ALL, home: GATE, why: "the gate is around raft-rs" },
    Border { name: "raft::Raft", outside: ALL, home: GATE, why: "the gate is around raft-rs" },
    Border {
        name: "tonic",
        outside: ALL,
        home: &[
            "server/rpc/src/grpc/", "server/net/src/listen/service.rs", "proto/src/lib.rs", "proto/src/codec.rs",
            "server/net/src/client.rs", "server/net/src/discovery/service.rs", "server/peer/src/visit.rs",
        ],
        why: "gRPC is one transport",
    },
    Border { name: "hyper", outside: ALL, home: HTTP, why: "HTTP is a transport" },
    Border { name: "hyper_util", outside: ALL, home: HTTP, why: "HTTP is a transport" },
    Border { name: "http", outside: ALL, home: HTTP, why: "HTTP is a transport" },
    Border { name: "http_body", outside: ALL, home: HTTP, why: "HTTP is a transport" },
    Border { name: "http_body_util", outside: ALL, home: HTTP, why: "HTTP is a transport" },
    Border { name: "tower", outside: ALL, home: HTTP, why: "services are a transport's" },
    Border { name: "actix::Addr", outside: ALL, home: PORTS, why: "actors are known by their ports" },
    Border { name: "actix::Recipient", outside: ALL, home: PORTS, why: "actors are known by their ports" },
    Border {
        name: "actix",
        outside: &["src/", "server/", "proto/", "crates/storage/", "crates/state/"],
        home: &[],
        why: "only rooms have actors",
    },
    Border {
        name: "rusd_snapshot",
        outside: SERVER,
        // A rescue starts the actor before there is a node.
        home: &["src/node/", "server/disk/src/", "server/peer/src/snapshot/handle.rs"],
        why: "only the node knows concrete actors",
    },
    Border { name: "rusd_auth", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border { name: "rusd_backup", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border {
        name: "object_store",
        outside: ALL,
        home: &["crates/backup-archive/src/store/"],
        why: "the archive hides its client",
    },
    Border { name: "rusd_raft", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border { name: "rusd_mvcc", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border { name: "rusd_watch", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border { name: "rusd_lease", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border { name: "rusd_compactor", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border {
        name: "rusd_consistency",
        outside: SERVER,
        // The second one calls pure functions only.
        home: &["src/node/", "server/peer/src/comparison.rs"],
        why: "only the node knows concrete actors",
    },
    Border { name: "rusd_members", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border { name: "rusd_leadership", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
    Border { name: "rusd_autopilot", outside: SERVER, home: WIRING, why: "only the node knows concrete actors" },
];

const SERVER: &[&str] = &["src/", "server/"];
const GATE: &[&str] = &["actors/raft/src/gate/"];
const HTTP: &[&str] = &[
    "server/net/src/client.rs",
    "server/rpc/src/grpc/",
    "server/rpc/src/http/",
    "server/net/src/listen/",
    "server/peer/src/",
    "src/server/dispatch.rs",
    "src/server/proxy/grpc.rs",
];
/// The code that opens the files which flags name.
const READS_FLAGS: &[&str] = &[
    "src/",
    "ctl/src/",
    "server/api/",
    "server/net/",
    "server/settings/",
    "crates/backup-archive/",
];
const HOSTS: &[&str] = &["server/net/src/tls/reverse_names.rs"];
const NO_LIMIT: &str = "it has no size limit: use rusd_command_line::FileKind";
const PORTS: &[&str] = &["actors/messages/src/transport/"];
/// The disk opens the log and readies the engine for the actors.
const WIRING: &[&str] = &["src/node.rs", "src/node/", "server/disk/src/"];

/// File, a part of the finding, why.
#[rustfmt::skip]
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    ("crates/backup-archive/src/store/transfer.rs", "http", "the client of S3 watches the progress of each request"),
    ("crates/backup-archive/src/store/checksum.rs", "http", "the checksum is a header of the request"),
    ("crates/backup-archive/src/lib.rs", "store::", "its own module, not the crate"),
    ("server/settings/src/auth.rs", "rusd_auth::SignMethod", "the type of a public setting, not the actor"),
    ("crates/storage/src/engine/mod.rs", "sled::Sled::open", "the adapter, not the crate"),
    ("crates/storage/src/engine/mod.rs", "redb::Redb::open", "the adapter, not the crate"),
    ("crates/storage/src/engine/mod.rs", "store::Store::open", "the adapter, not the crate"),
    ("crates/storage/src/engine/mod.rs", "store::FILE_FORMAT", "the adapter, not the crate"),
    ("crates/storage/src/engine/mod.rs", "store::Store::file", "the adapter, not the crate"),
    ("crates/storage/src/engine/mod.rs", "redb::FILE", "the adapter, not the crate"),
];

/// `actor.rs` and `start.rs` of a room are where its actor is made; a port is made of its address.
/// Crates whose names stand for nothing else in the tree, so that `use tonic as t` is seen.
const UNMISTAKABLE: &[&str] = &["tonic", "hyper"];

fn makes_an_actor(path: &str) -> bool {
    path.starts_with("actors/")
        && (path.ends_with("/src/actor.rs") || path.ends_with("/src/start.rs"))
}

/// Names that stand on the wrong side of a border.
pub fn crossings(source: &Source) -> Vec<Violation> {
    let mut found = Vec::new();
    let starts = |list: &[&str]| list.iter().any(|start| source.path.starts_with(start));
    let applies = |border: &&Border| {
        let is_actor = border.name.starts_with("actix::") && makes_an_actor(&source.path);
        starts(border.outside) && !starts(border.home) && !is_actor
    };
    for border in BORDERS.iter().filter(applies) {
        let is_unmistakable = UNMISTAKABLE.contains(&border.name);
        for name in source.product_names() {
            // A word alone may be a variable or a module of ours, unless nothing of ours has that name.
            let is_name = name.segments.len() > 1 || is_unmistakable;
            if is_name && name.reaches(border.name) {
                found.push(source.at(name.line, format!("{name}: {}", border.why)));
            }
        }
    }
    found
}

#[test]
fn borders_are_kept() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources
            .iter()
            .filter(|source| !source.is_test())
            .flat_map(crossings)
            .collect();
        crate::assert_only(
            &found,
            EXCEPTIONS.iter().map(|(path, what, _)| (*path, *what)),
        );
    });
}

#[test]
fn a_crossing_is_reported() {
    for (path, text) in [
        (
            "server/api/src/services/kv.rs",
            "use tonic as t; fn f(_: t::Status) {}",
        ),
        (
            "crates/storage/src/engine/mod.rs",
            "fn f() { ::redb::Database::create(p) }",
        ),
        (
            "crates/storage/src/engine/mod.rs",
            "mod sled; fn f() { ::sled::open(p) }",
        ),
        ("crates/state/src/machine.rs", "use sled::Db;"),
        ("server/api/src/services/kv.rs", "use tonic::Status;"),
        (
            "server/api/src/services/watch/mod.rs",
            "fn f() -> Result<(), tonic::Status> { g() }",
        ),
        (
            "server/api/src/services/kv.rs",
            "fn f(r: http::Request<()>) {}",
        ),
        (
            "server/rpc/src/grpc/kv.rs",
            "fn metrics() { rusd_raft::start(a, b) } // metrics",
        ),
        ("server/api/src/auth/login.rs", "use rusd_auth::Passwords;"),
        ("server/rpc/src/grpc/kv.rs", "use rusd_watch::{hub, wire};"),
        ("actors/lease/src/timer.rs", "use actix::{Actor, Addr};"),
        ("actors/watch/src/hub.rs", "use actix::*;"),
        (
            "src/node/graph.rs",
            "struct Graph { raft: actix::Addr<Raft> }",
        ),
    ] {
        assert!(
            !crossings(&Source::new(path, text)).is_empty(),
            "not reported: {path}: {text}"
        );
    }
}

#[test]
fn what_stands_at_home_is_not_reported() {
    for (path, text) in [
        (
            "crates/storage/src/engine/redb/mod.rs",
            "use redb::Database;",
        ),
        ("server/rpc/src/grpc/kv.rs", "use tonic::Status;"),
        ("src/node/graph.rs", "fn f() { rusd_raft::start(a, b) }"),
        (
            "server/settings/src/model.rs",
            "/// `sled::Db`\nfn f() { \"redb::Database\"; }",
        ),
        (
            "server/api/src/services/kv.rs",
            "#[cfg(test)] mod tests { use tonic::Status; }",
        ),
    ] {
        assert_eq!(crossings(&Source::new(path, text)), [], "{path}");
    }
}
