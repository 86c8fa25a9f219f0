//! Recovers a member from a copy of its files, and checks that etcd can continue from its state and log.

use super::RevertError;
use crate::recovery::{Opened, RecoveryError};
use crate::{DataDir, DiskError, check_may_start, open_storage};
use prost::Message;
use rusd_etcd_files::rusd_only::{self, Item};
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::{Index, MemberId};
use rusd_mvcc::offline;
use rusd_proto::RequestKind;
use rusd_proto::apply_mode::ApplyMode;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::raftpb::{Entry, EntryType};
use rusd_proto::release::Release;
use rusd_raft::log::Vote;
use rusd_raft::{Identity, Log, LogConfig};
use rusd_state::StateMachine;
use rusd_storage::engine::{EngineDir, EngineOptions};
use std::fmt::Display;

/// The oldest etcd that reads what a revert writes.
const OLDEST: Release = Release::v3(5, 0);

/// A member's state, and the log that continues it.
pub(super) struct Member {
    pub log: Log,
    pub machine: StateMachine,
    pub identity: Identity,
}

pub(super) fn damaged(error: impl Display) -> RevertError {
    RevertError::Damaged(error.to_string())
}

impl Member {
    /// Opens the copy as a start would, and applies the committed entries that the storage lacks.
    pub(super) fn recover(copy: &DataDir) -> Result<Self, RevertError> {
        let (log, machine) = open(copy).map_err(damaged)?;
        let identity = log.identity().ok_or(RevertError::NotMember)?;
        let mut member = Self {
            log,
            machine,
            identity,
        };
        if member.applied() < member.log.truncated().index {
            return Err(damaged(
                "the storage is older than the log. Start rusd, which fetches the state from another member",
            ));
        }
        member.replay().map_err(damaged)?;
        Ok(member)
    }

    pub(super) fn applied(&self) -> u64 {
        self.machine.applied().0.0
    }

    /// rusd applies the committed entries, because etcd may not know them all. It stops at one whose result depends on
    /// the member's flags, which only the server has.
    fn replay(&mut self) -> Result<(), DiskError> {
        let commit = self.log.vote().commit;
        let mut is_done = false;
        while !is_done && self.applied() < commit {
            for entry in self.log.entries_after(Index(self.applied()))? {
                is_done = entry.index.0 > commit || depends_on_flags(&entry, &self.machine);
                if is_done {
                    break;
                }
                offline::replay(&mut self.machine, [entry]).map_err(RecoveryError::State)?;
            }
            offline::write(&mut self.machine)?;
        }
        Ok(())
    }

    /// Calls `visit` with each entry that etcd has to apply or discard.
    pub(super) fn each_in_tail(
        &self,
        mut visit: impl FnMut(&Entry) -> Result<(), RevertError>,
    ) -> Result<(), RevertError> {
        let mut after = Index(self.applied());
        while after.0 < self.log.last_index() {
            for entry in self.log.entries_after(after).map_err(damaged)? {
                after = entry.index;
                let kind = match entry.kind {
                    EntryKind::Request => EntryType::EntryNormal,
                    EntryKind::ConfChange => EntryType::EntryConfChange,
                };
                visit(&Entry {
                    r#type: kind as i32,
                    term: entry.term.0,
                    index: entry.index.0,
                    data: entry.data,
                })?;
            }
        }
        Ok(())
    }

    /// Raft's hard state. The logged commit index may lag behind the storage, and so may the term after a snapshot.
    pub(super) fn vote(&self) -> Vote {
        let (logged, (index, term)) = (self.log.vote(), self.machine.applied());
        Vote {
            term: logged.term.max(term.0),
            vote: if term.0 > logged.term { 0 } else { logged.vote },
            commit: logged.commit.max(index.0),
            ..logged
        }
    }

    /// Checks that etcd `target` can take the member over. Returns its patches that apply the log as the cluster does.
    pub(super) fn check(&self, target: Option<Release>) -> Result<String, RevertError> {
        let members = self.machine.members();
        let version = members
            .cluster_version()
            .and_then(|text| text.parse::<Release>().ok());
        let is_member = members.get(self.identity.member).is_some();
        let mut needed = version
            .filter(|_| is_member)
            .ok_or(RevertError::NotMember)?;
        if let Some(found) = rusd_only::find_in(&*self.machine.engine()).map_err(damaged)? {
            return Err(found.into());
        }
        let mut with_auth = self.machine.auth().is_enabled();
        let mut mode = self.machine.modes().current;
        self.each_in_tail(|entry| {
            if entry.r#type == EntryType::EntryNormal as i32 {
                let request = InternalRaftRequest::decode(entry.data.clone()).unwrap_or_default();
                if request.cluster_member_attr_set.is_some() {
                    let attached = ApplyMode::attached(request.header.as_ref());
                    mode = attached.and_then(Result::ok).unwrap_or(mode);
                }
                let set = request.cluster_version_set;
                needed = needed.max(set.and_then(|set| set.ver.parse().ok()).unwrap_or(needed));
                with_auth |= request.auth_enable.is_some();
            }
            Ok(rusd_only::check(Item::Entry { entry, with_auth })?)
        })?;
        let minor = |Release { major, minor, .. }| format!("{major}.{minor}");
        let target = target.unwrap_or(needed.max(OLDEST));
        if target.cluster() < needed.cluster() {
            let (cluster, target) = (minor(needed), minor(target));
            return Err(RevertError::Version { cluster, target });
        }
        match mode.releases(target.minor) {
            Some(releases) => Ok(releases),
            None if members.list().len() == 1 => Ok(minor(target)),
            None => Err(RevertError::Mode(minor(target))),
        }
    }
}

fn open(copy: &DataDir) -> Result<(Log, StateMachine), DiskError> {
    let options = EngineOptions::new(EngineDir::kind_of(&copy.store)?.unwrap_or_default());
    let mut log = crate::log::open_with(LogConfig::new(&copy.log), copy)?;
    check_may_start(&log)?;
    let Opened { machine, .. } = open_storage(copy, options, &mut log, true)?;
    Ok((log, machine))
}

/// etcd members propose lease grants and learners without the limits that each member applies to them (PP-58).
fn depends_on_flags(entry: &CommittedEntry, machine: &StateMachine) -> bool {
    if entry.kind == EntryKind::ConfChange {
        let change = ConfChange::decode(&entry.data).map(|change| change.change);
        return matches!(change, Ok(Change::Add { member, learners_max: None }) if member.is_learner);
    }
    let members = machine.members();
    let is_etcd = |member: &pb::Member| {
        !member.client_ur_ls.is_empty()
            && !members.incarnations().contains_key(&MemberId(member.id))
    };
    RequestKind::of(&entry.data) == RequestKind::LeaseGrant && members.list().iter().any(is_etcd)
}
