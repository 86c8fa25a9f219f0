//! The lines that `etcdutl` logs to standard error. Scripts match on their messages and fields.

use crate::output::size;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{ClusterId, MemberId};
use serde_json::{Value, json};
use std::io::{Write, stderr};
use std::panic::Location;
use std::path::Path;
use std::time::Duration;

/// What `etcdutl` reports without `--initial-memory-map-size`.
const MAP_BYTES: u64 = 10 << 30;

type Fields = Vec<(&'static str, Value)>;

/// Writes a line in the console format of etcd's logger.
#[track_caller]
pub fn info(message: &str, fields: &[(&str, Value)]) {
    let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ");
    let caller = Location::caller();
    let file = caller.file().trim_start_matches("src/bin/");
    let mut line = format!("{time}\tinfo\t{file}:{}\t{message}", caller.line());
    if !fields.is_empty() {
        let fields: Vec<_> = fields
            .iter()
            .map(|(name, value)| format!("{name:?}: {value}"))
            .collect();
        line = format!("{line}\t{{{}}}", fields.join(", "));
    }
    // A closed standard error is no reason to stop the work.
    let _unwritten = writeln!(stderr(), "{line}");
}

fn path(path: &Path) -> Value {
    path.to_string_lossy().into()
}

/// The fields of the lines that begin and end a restore.
pub fn restore_fields(
    source: &Path,
    data_dir: &Path,
    wal_dir: Option<&Path>,
    map_bytes: Option<u64>,
) -> Fields {
    vec![
        ("path", path(source)),
        (
            "wal-dir",
            path(wal_dir.unwrap_or(&data_dir.join("member/wal"))),
        ),
        ("data-dir", path(data_dir)),
        ("snap-dir", path(&data_dir.join("member/snap"))),
        (
            "initial-memory-map-size",
            map_bytes.unwrap_or(MAP_BYTES).into(),
        ),
    ]
}

/// A restore has raised the revision by `amount`, to `revision`.
pub fn bumped(revision: i64, amount: u64) {
    let fields = [
        (
            "latest-revision",
            revision.saturating_sub_unsigned(amount).into(),
        ),
        ("bump-amount", amount.into()),
        ("new-latest-revision", revision.into()),
    ];
    info("bumping latest revision", &fields);
    info(
        "marking revision compacted",
        &[("revision", revision.into())],
    );
}

/// A restore has written these members.
pub fn added_members(cluster: ClusterId, mut members: Vec<Member>) {
    members.sort_by_key(|member| member.id);
    for member in members {
        let fields = [
            ("cluster-id", cluster.to_string().into()),
            // etcdutl reports no member as the local one.
            ("local-member-id", "0".into()),
            ("added-peer-id", MemberId(member.id).to_string().into()),
            ("added-peer-peer-urls", json!(member.peer_ur_ls)),
            ("added-peer-is-learner", member.is_learner.into()),
        ];
        info("added member", &fields);
    }
}

fn size_fields(store: &Path, bytes: u64, used_bytes: u64) -> Fields {
    vec![
        ("path", path(store)),
        ("current-db-size-bytes", bytes.into()),
        ("current-db-size", size(bytes).into()),
        ("current-db-size-in-use-bytes", used_bytes.into()),
        ("current-db-size-in-use", size(used_bytes).into()),
    ]
}

pub fn defragmenting(store: &Path, bytes: u64, used_bytes: u64) {
    info("defragmenting", &size_fields(store, bytes, used_bytes));
}

/// A rewrite changes the size on disk. The bytes in use stay the same.
pub fn defragmented(store: &Path, (before, after): (u64, u64), used_bytes: u64, took: Duration) {
    let mut fields = size_fields(store, after, used_bytes);
    fields.insert(3, ("current-db-size-in-use-bytes-diff", 0.into()));
    let change = after.wrapping_sub(before).cast_signed();
    fields.insert(1, ("current-db-size-bytes-diff", change.into()));
    fields.push(("took", format!("{took:?}").into()));
    info("finished defragmenting directory", &fields);
}
