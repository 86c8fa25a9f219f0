//! The membership as of the applied entry.
//!
//! etcd keeps it in three places. Raft's configuration decides who votes. The members table of the backend is what etcd
//! 3.6 and later read. etcd 3.5 reads the v2 store instead: the last snapshot file, and the WAL since. Its table may be
//! stale, with a promoted learner still a learner, or with members that were forced out.
//!
//! rusd derives Raft's configuration from its table, so only a table that agrees with that configuration is adopted.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use prost::Message;
use rusd_bbolt::Source;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{Index, Revision, Term};
use rusd_proto::raftpb::{self, ConfState};
use rusd_state::members::Roster;
use rusd_state::{Entry, EntryKind};
use rusd_storage::engine::WriteBatch;
use rusd_storage::mvcc::Standing;
use serde_json::Value;

use super::log::Wal;
use super::{Refusal, machine_of};
use crate::schema::{SmallTrees, conf_state};
use crate::v2_roster;
use crate::wal::{SnapFile, Snapshot};

/// A snapshot file of an unused v2 store has a few kilobytes.
const SNAP_FILE_BYTES_MAX: u64 = 64 << 20;

/// The members table, and the members that are learners to Raft.
pub(super) fn resolve<S: Source>(
    backend: &SmallTrees,
    wal: &Wal,
    open_snap: &dyn Fn(&str) -> io::Result<S>,
) -> Result<(Roster, Vec<u64>), Refusal> {
    let (table, snapshot) = (backend.roster.clone(), wal.snapshot());
    let is_3_5 = table.cluster_version.as_deref() == Some("3.5.0");
    let file = open_snap(&format!(
        "{:016x}-{:016x}.snap",
        snapshot.term, snapshot.index
    ))
    .ok();
    let size = file.as_ref().and_then(|file| file.size().ok());
    let store = file.and_then(|file| read_v2_store(&file));
    let has_v2_keys = size > Some(SNAP_FILE_BYTES_MAX)
        || store.as_deref().is_some_and(has_keys)
        || wal.v2_write > snapshot.index;
    if is_3_5 && has_v2_keys {
        return Err(Refusal::V2Keys);
    }
    let v2 = match snapshot.index {
        0 => Some(Roster::default()),
        _ => store.and_then(|store| v2_roster(&store)),
    };
    let v2 = v2.and_then(|v2| replay(v2, wal, is_3_5));
    let v2 = v2.map(|v2| merge(v2, &table));
    let conf = raft_conf(snapshot, wal, backend);
    let fits = |roster: &Roster| {
        !roster.members.is_empty() && conf.as_ref().is_none_or(|conf| agrees(roster, conf, wal))
    };
    let roster = match v2.filter(fits) {
        Some(v2) if is_3_5 || !fits(&table) => v2,
        _ if fits(&table) => table,
        _ => {
            return Err(Refusal::Membership {
                backend: describe(&conf_state(&table.members)),
                raft: describe(&conf.unwrap_or_default()),
            });
        }
    };
    let conf = conf.unwrap_or_else(|| conf_state(&roster.members));
    Ok((roster, conf.learners))
}

/// Whether a table has Raft's voters and learners. Before 3.5.31 and 3.6.12, an update of a learner's URLs lists it as
/// a voter while Raft keeps it a learner. After a promotion the same difference means that `conf` is stale.
fn agrees(roster: &Roster, conf: &ConfState, wal: &Wal) -> bool {
    let was_promoted = |id: u64| {
        let changes = wal.changes.iter();
        let mut changes = changes.filter_map(|(_, data)| ConfChange::decode(data).ok());
        changes.any(|change| change.id.0 == id && matches!(change.change, Change::Promote))
    };
    let mut members = roster.members.clone();
    for member in &mut members {
        member.is_learner |= conf.learners.contains(&member.id) && !was_promoted(member.id);
    }
    describe(&conf_state(&members)) == describe(conf)
}

/// Raft's configuration at the applied entry, if etcd has noted it. A restored backend has that of the old cluster
/// until the next change, so the snapshot record goes first.
fn raft_conf(snapshot: Snapshot, wal: &Wal, backend: &SmallTrees) -> Option<ConfState> {
    let is_current = |conf: &ConfState| wal.changes.is_empty() && !conf.voters.is_empty();
    snapshot.conf.filter(is_current).or(backend.conf.clone())
}

fn describe(conf: &ConfState) -> String {
    let list = |ids: &[u64]| {
        let sorted: BTreeSet<u64> = ids.iter().copied().collect();
        let ids: Vec<_> = sorted.iter().map(|id| format!("{id:x}")).collect();
        ids.join(" ")
    };
    let (voters, learners) = (list(&conf.voters), list(&conf.learners));
    format!("the voters [{voters}] and the learners [{learners}]")
}

/// The JSON of the v2 store in a snapshot file. None if the file is damaged.
fn read_v2_store(file: &dyn Source) -> Option<Bytes> {
    let size = file
        .size()
        .ok()
        .filter(|size| *size <= SNAP_FILE_BYTES_MAX)?;
    let mut bytes = vec![0; size as usize];
    file.fill(&mut bytes, 0).ok()?;
    let file = SnapFile::decode(Bytes::from(bytes)).ok();
    let file = file.filter(|file| crc32c::crc32c(&file.data) == file.crc)?;
    Some(raftpb::Snapshot::decode(file.data).ok()?.data)
}

/// The v2 API keeps its keys under `/1`.
fn has_keys(store: &[u8]) -> bool {
    /// serde_json limits the depth.
    fn has_leaf(directory: &Value) -> bool {
        let mut children = directory["Children"].as_object().into_iter().flatten();
        children.any(|(_, child)| child["Children"].is_null() || has_leaf(child))
    }
    serde_json::from_slice(store)
        .is_ok_and(|store: Value| has_leaf(&store["Root"]["Children"]["1"]))
}

/// Applies the membership changes since the snapshot, and rejects those that etcd rejected.
fn replay(roster: Roster, wal: &Wal, is_3_5: bool) -> Option<Roster> {
    let mut state = WriteBatch::new();
    let standing = Standing {
        revision: Revision(1),
        ..Standing::default()
    };
    standing.write(&mut state);
    roster.write(&mut state);
    let mut machine = machine_of(&state).ok()?;
    machine.limit_learners(if is_3_5 { 1 } else { u32::MAX });
    for ((_, data), index) in wal.changes.iter().zip(1..) {
        let entry = Entry {
            index: Index(index),
            term: Term(1),
            kind: EntryKind::ConfChange,
            data: data.clone(),
            wanted: false,
        };
        machine.apply(entry).ok()?;
    }
    Some(Roster {
        members: machine.members().list().to_vec(),
        removed: machine.members().removed().collect(),
        ..Roster::default()
    })
}

/// Adds what the table knows better: the versions, what members have published since the snapshot, and the learners
/// that etcd lists as voters.
fn merge(v2: Roster, table: &Roster) -> Roster {
    let published = |mut member: Member| {
        if let Some(row) = table.members.iter().find(|row| row.id == member.id) {
            member.is_learner &= row.is_learner;
            if !row.client_ur_ls.is_empty() {
                member.name.clone_from(&row.name);
                member.client_ur_ls.clone_from(&row.client_ur_ls);
            }
        }
        member
    };
    Roster {
        members: v2.members.into_iter().map(published).collect(),
        removed: v2.removed,
        ..table.clone()
    }
}
