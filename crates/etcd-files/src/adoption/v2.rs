//! The v2 store from which etcd 3.5 would start.
//!
//! etcd reads the newest snapshot file that is intact, and applies the WAL from there.

use std::io;

use bytes::Bytes;
use prost::Message;
use rusd_bbolt::Source;
use rusd_proto::raftpb;
use rusd_state::members::Roster;
use serde_json::Value;

use super::log::Wal;
use crate::v2_roster;
use crate::wal::{SnapFile, Snapshot};

/// A snapshot file of an unused v2 store has a few kilobytes.
const SNAP_FILE_BYTES_MAX: u64 = 64 << 20;

/// A v2 store that the WAL continues.
pub(super) struct Store {
    /// The last entry that it has applied.
    pub index: u64,
    /// Its members, if they can be read.
    pub roster: Option<Roster>,
    /// Whether it has keys of the v2 API.
    pub has_keys: bool,
}

pub(super) fn file_name(snapshot: &Snapshot) -> String {
    format!("{:016x}-{:016x}.snap", snapshot.term, snapshot.index)
}

/// None if the newest file is missing or damaged, and the WAL does not reach back to an intact one.
pub(super) fn newest<S: Source>(
    wal: &Wal,
    open_snap: &dyn Fn(&str) -> io::Result<S>,
) -> Option<Store> {
    let newest = wal.snapshot().index;
    let snapshots = wal.snapshots().rev().filter(|snapshot| snapshot.index > 0);
    let mut stores =
        snapshots.filter_map(|snapshot| read(&open_snap(&file_name(snapshot)).ok()?, snapshot));
    let store = stores.next().unwrap_or(Store {
        index: 0,
        roster: Some(Roster::default()),
        has_keys: false,
    });
    (store.index == newest || wal.covers(store.index, newest)).then_some(store)
}

/// None if the file is damaged.
fn read(file: &dyn Source, Snapshot { index, term, .. }: &Snapshot) -> Option<Store> {
    let size = file.size().ok()?;
    if size > SNAP_FILE_BYTES_MAX {
        return Some(Store {
            index: *index,
            roster: None,
            has_keys: true,
        });
    }
    let mut bytes = vec![0; size as usize];
    file.fill(&mut bytes, 0).ok()?;
    let file = SnapFile::decode(Bytes::from(bytes)).ok();
    let file = file.filter(|file| crc32c::crc32c(&file.data) == file.crc)?;
    let raftpb::Snapshot { data, metadata } = raftpb::Snapshot::decode(file.data).ok()?;
    metadata.filter(|found| (found.index, found.term) == (*index, *term))?;
    Some(Store {
        index: *index,
        roster: v2_roster(&data),
        has_keys: has_keys(&data),
    })
}

/// The v2 API keeps its keys under `/1`.
fn has_keys(store: &[u8]) -> bool {
    /// serde_json limits the depth.
    fn has_leaf(directory: &Value) -> bool {
        let mut children = directory["Children"].as_object().into_iter().flatten();
        children.any(|(_, child)| child["Children"].is_null() || has_leaf(child))
    }
    // The file's checksum holds, so JSON that cannot be parsed is nested too deeply. Only keys do that.
    let store = serde_json::from_slice(store).ok();
    store.is_none_or(|store: Value| has_leaf(&store["Root"]["Children"]["1"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_at_any_depth() {
        for depth in [0, 1, 200] {
            let mut node = r#"{"Children":null}"#.to_owned();
            for name in ["a"].repeat(depth + 1).into_iter().chain(["1"]) {
                node = format!(r#"{{"Children":{{"{name}":{node}}}}}"#);
            }
            assert!(has_keys(format!(r#"{{"Root":{node}}}"#).as_bytes()));
        }
        assert!(!has_keys(&crate::v2_store::encode(&Roster::default())));
    }
}
