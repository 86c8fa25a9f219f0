//! The membership as of the applied entry.
//!
//! etcd keeps it in three places. Raft's configuration decides who votes. The members table of the backend is what etcd
//! 3.6 and later read. etcd 3.5 reads the v2 store instead: the last snapshot file, and the WAL since. Its table may be
//! stale, with a promoted learner still a learner, or with members that were forced out.
//!
//! rusd derives Raft's configuration from its table, so only a table that agrees with that configuration is adopted.

use std::collections::BTreeSet;
use std::io;

use rusd_bbolt::Source;
use rusd_proto::conf_change::Change;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{Index, Revision, Term};
use rusd_proto::raftpb::ConfState;
use rusd_state::members::Roster;
use rusd_state::{Entry, EntryKind};
use rusd_storage::engine::WriteBatch;
use rusd_storage::mvcc::Standing;

use super::log::Wal;
use super::{Refusal, machine_of, v2};
use crate::schema::{SmallTrees, conf_state};

/// The members table, and the members that are learners to Raft.
pub(super) fn resolve<S: Source>(
    backend: &SmallTrees,
    wal: &Wal,
    open_snap: &dyn Fn(&str) -> io::Result<S>,
) -> Result<(Roster, Vec<u64>), Refusal> {
    let table = backend.roster.clone();
    let is_3_5 = table.cluster_version.as_deref() == Some("3.5.0");
    let store = v2::newest(wal, open_snap);
    if is_3_5 {
        refuse_v2_keys(store.as_ref(), wal)?;
    }
    let v2 = store.and_then(|store| replay(store, wal, is_3_5));
    let v2 = v2.map(|v2| merge(v2, &table));
    let conf = raft_conf(wal, backend);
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
        let mut changes = wal.changes_after(wal.snapshot().index);
        changes.any(|change| change.id.0 == id && matches!(change.change, Change::Promote))
    };
    let mut members = roster.members.clone();
    for member in &mut members {
        member.is_learner |= conf.learners.contains(&member.id) && !was_promoted(member.id);
    }
    describe(&conf_state(&members)) == describe(conf)
}

/// Raft's configuration at the applied entry, if etcd has noted it.
///
/// A restored backend keeps that of the old cluster until etcd accepts a change. So the backend's counts only if the
/// changes since the snapshot can have led to it. Otherwise etcd has rejected all of them.
fn raft_conf(wal: &Wal, backend: &SmallTrees) -> Option<ConfState> {
    let snapshot = wal.snapshot();
    let Some(before) = snapshot.conf.filter(|conf| !conf.voters.is_empty()) else {
        return backend.conf.clone();
    };
    let changes: Vec<_> = wal.changes_after(snapshot.index).collect();
    if changes.is_empty() {
        return Some(before);
    }
    let after = backend.conf.clone()?;
    let role = |conf: &ConfState, id: &u64| (conf.voters.contains(id), conf.learners.contains(id));
    let role_after = |change: &Change| match change {
        Change::Add { member, .. } => Some((!member.is_learner, member.is_learner)),
        Change::Promote => Some((true, false)),
        Change::Remove => Some((false, false)),
        Change::Update(_) => None,
    };
    let is_explained = |id: &u64| {
        let mut own = changes.iter().filter(|change| change.id.0 == *id);
        let now = role(&after, id);
        now == role(&before, id) || own.any(|change| role_after(&change.change) == Some(now))
    };
    let lists = [
        &before.voters,
        &before.learners,
        &after.voters,
        &after.learners,
    ];
    let is_current = lists.into_iter().flatten().all(is_explained);
    Some(if is_current { after } else { before })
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

/// Refuses a member of etcd 3.5 unless it is certain to have no keys of the v2 API.
fn refuse_v2_keys(store: Option<&v2::Store>, wal: &Wal) -> Result<(), Refusal> {
    match store {
        Some(store) if store.has_keys || wal.v2_write > store.index => Err(Refusal::V2Keys),
        Some(_) => Ok(()),
        None => Err(Refusal::Wal(format!(
            "continues from snap/{}, which is missing or damaged and may have held keys of the v2 API. Remove the \
             member from the cluster and add it again, or import the directory without such keys with `rusdutl \
             snapshot restore`",
            v2::file_name(&wal.snapshot())
        ))),
    }
}

/// Applies the membership changes since the store was saved, and rejects those that etcd rejected.
fn replay(store: v2::Store, wal: &Wal, is_3_5: bool) -> Option<Roster> {
    let mut state = WriteBatch::new();
    let standing = Standing {
        revision: Revision(1),
        ..Standing::default()
    };
    standing.write(&mut state);
    store.roster?.write(&mut state);
    let mut machine = machine_of(&state).ok()?;
    machine.limit_learners(if is_3_5 { 1 } else { u32::MAX });
    let changes = wal.changes.iter().filter(|(at, _)| *at > store.index);
    for ((_, data), index) in changes.zip(1..) {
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
