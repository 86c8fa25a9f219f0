//! Apply modes: the state machine applies each entry as the cluster's etcd members do.
//!
//! The mode is replicated state. A publication sets it for the entries that follow. A member whose state does not come
//! from a rusd member assumes a mode first, and confirms it through the log.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rusd_proto::EtcdError;
use rusd_proto::apply_mode::{ApplyMode, Modes, Quirk};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{AlarmType, InternalRaftRequest, TxnRequest};
use rusd_proto::ids::Index;
use rusd_storage::engine::WriteBatch;

use super::{Entry, EntryKind, StateMachine};
use crate::auth::Identity;
use crate::digest::{Digest, Digests};
use crate::error::StateError;
use crate::members::{self, Members, Roster};
use crate::request;

/// The published apply modes.
pub type ModeView = Arc<ArcSwap<Modes>>;

impl StateMachine {
    /// The apply modes.
    pub fn modes(&self) -> Modes {
        self.members.modes
    }

    /// Where other threads read them.
    pub fn mode_view(&self) -> ModeView {
        self.mode_view.clone()
    }

    /// Whether the mode leaves permissions unchecked now.
    pub(super) fn is_auth_suspended(&self) -> bool {
        self.modes().current.has(Quirk::AlarmSuspendsAuth) && self.has_alarm()
    }

    fn has_alarm(&self) -> bool {
        self.alarms.has(AlarmType::Nospace) || self.alarms.has(AlarmType::Corrupt)
    }

    /// Checks a request against the alarms and the permissions.
    pub(super) fn admit(&self, request: &InternalRaftRequest) -> Result<(), EtcdError> {
        let mode = self.modes().current;
        self.alarms.admit(request, mode)?;
        match self.is_auth_suspended() {
            true => Ok(()),
            false => self.auth.admit(request, &self.leases, mode),
        }
    }

    /// Applies the mode that a publication carries, if it carries one.
    pub(super) fn apply_mode(
        &mut self,
        index: u64,
        mode: Option<Result<ApplyMode, String>>,
    ) -> Result<(), StateError> {
        let unknown = |kind| StateError::UnknownRequest { index, kind };
        if let Some(mode) = mode.transpose().map_err(unknown)? {
            if mode != self.modes().current {
                tracing::info!(%mode, "first-index" = index + 1, "changed the apply mode");
            }
            self.members.modes = self.modes().switch(mode, index, false);
            members::write_modes(self.members.modes, self.store.batch());
            self.mode_view.store(Arc::new(self.members.modes));
        }
        Ok(())
    }

    /// Stores the modes of a state that came from etcd, or is empty. The engine must have every applied entry.
    pub fn assume_modes(&mut self, modes: Modes) -> Result<(), StateError> {
        let mut batch = WriteBatch::new();
        members::write_modes(modes, &mut batch);
        self.edit_members(&batch)
    }

    /// Records the learners of etcd's Raft configuration that its member table lists as voters. The engine must have
    /// every applied entry.
    pub fn mark_learners(&mut self, learners: &[u64]) -> Result<(), StateError> {
        let mut batch = WriteBatch::new();
        members::write_unflagged(self.members.list(), learners, &mut batch);
        self.edit_members(&batch)
    }

    /// Replaces the members and the removed ids, and the versions that `roster` has. The engine must have every applied
    /// entry.
    pub fn replace_roster(&mut self, roster: Roster) -> Result<(), StateError> {
        let mut batch = WriteBatch::new();
        self.members.erase_roster(&mut batch);
        self.engine().write(&batch)?;
        let mut batch = WriteBatch::new();
        roster.write(&mut batch);
        self.edit_members(&batch)
    }

    fn edit_members(&mut self, batch: &WriteBatch) -> Result<(), StateError> {
        let engine = self.engine();
        engine.write(batch)?;
        let learners_max = self.members.learners_max;
        self.members = Members::load(&*engine)?;
        self.members.learners_max = learners_max;
        let digest = Digest::of(&self.leases, &self.members, &self.alarms, &self.auth);
        self.digests = Digests::new(Index(self.applied.index), digest);
        self.mode_view.store(Arc::new(self.members.modes));
        Ok(())
    }

    /// The first of the next entries whose effect may depend on the mode. It errs on the side of naming an entry.
    pub fn first_mode_sensitive(&self, tail: impl IntoIterator<Item = Entry>) -> Option<Index> {
        let (mut has_alarm, mut auth_changed) = (self.has_alarm(), false);
        let mut has_learner = self.members.learners() > 0;
        let mut tail = tail
            .into_iter()
            .filter(|entry| entry.index.0 > self.applied.index);
        let found = tail.find(|entry| {
            if entry.kind == EntryKind::ConfChange {
                let change = ConfChange::decode(&entry.data).map(|change| change.change);
                has_learner |=
                    matches!(&change, Ok(Change::Add { member, .. }) if member.is_learner);
                return has_learner && matches!(change, Ok(Change::Update(_)));
            }
            let Ok(Some(request)) = request::read(entry.index.0, &entry.data, &self.auth) else {
                return false;
            };
            let rights = self.auth.rights(Identity::of(&request));
            // Root's stale token is refused for a range.
            let is_root = rights.root().is_ok() && rights.delete(&Default::default()).is_ok();
            let may_be_denied = auth_changed || !is_root;
            let changes_auth = self.auth.is_change(&request);
            let is_checked = changes_auth
                || request.txn.is_some()
                || request.delete_range.is_some()
                || request.lease_revoke.is_some();
            let is_sensitive = has_alarm && may_be_denied && is_checked
                || request.txn.as_ref().is_some_and(|txn| {
                    is_nested(txn) && (has_alarm || may_be_denied)
                        || may_be_denied && has_special_put(txn)
                });
            has_alarm |= request
                .alarm
                .is_some_and(|alarm| alarm.action() == AlarmAction::Activate);
            auth_changed |=
                changes_auth && (self.auth.is_enabled() || request.auth_enable.is_some());
            is_sensitive
        });
        found.map(|entry| entry.index)
    }
}

fn operations(txn: &TxnRequest) -> impl Iterator<Item = &Request> {
    let all = txn.success.iter().chain(&txn.failure);
    all.filter_map(|operation| operation.request.as_ref())
}

/// Whether a transaction contains another one.
pub fn is_nested(txn: &TxnRequest) -> bool {
    operations(txn).any(|operation| matches!(operation, Request::RequestTxn(_)))
}

fn has_special_put(txn: &TxnRequest) -> bool {
    operations(txn).any(
        |operation| matches!(operation, Request::RequestPut(put) if put.prev_kv || put.lease != 0),
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use prost::Message;
    use rusd_proto::etcdserverpb::{self as pb, RequestOp};
    use rusd_proto::ids::{MemberId, Term};
    use rusd_storage::engine::Memory;
    use rusd_storage::{MvccOptions, MvccStore};

    fn machine() -> StateMachine {
        let store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default());
        StateMachine::open(store.unwrap()).unwrap()
    }

    fn txn(request: Request) -> TxnRequest {
        let request = Some(request);
        TxnRequest {
            success: vec![RequestOp { request }],
            ..TxnRequest::default()
        }
    }

    fn entry((word, index): (&str, u64)) -> Entry {
        let put = Request::RequestPut(pb::PutRequest {
            lease: 1,
            ..Default::default()
        });
        let mut request = InternalRaftRequest::default();
        match word {
            "leased" => request.txn = Some(txn(put)),
            "nested" => request.txn = Some(txn(Request::RequestTxn(txn(put)))),
            "enable" => request.auth_enable = Some(Default::default()),
            "role" => request.auth_role_add = Some(Default::default()),
            _ => request.alarm.insert(Default::default()).action = AlarmAction::Activate as i32,
        }
        Entry {
            index: Index(index),
            term: Term(1),
            kind: EntryKind::Request,
            data: request.encode_to_vec().into(),
            wanted: false,
        }
    }

    #[test]
    fn pp_59_a_transaction_is_sensitive_only_with_auth_or_an_alarm() {
        for (tail, expected) in [
            ("leased nested role leased", None),
            ("alarm leased", None),
            ("nested alarm nested", Some(3)),
            ("enable leased", Some(2)),
            ("enable role nested", Some(3)),
            ("enable alarm role", Some(3)),
        ] {
            let entries = tail.split(' ').zip(1..).map(entry);
            assert_eq!(
                machine().first_mode_sensitive(entries),
                expected.map(Index),
                "{tail}"
            );
        }
    }

    #[test]
    fn a_replaced_roster_loses_its_zombies_and_keeps_rafts_learners() {
        let member = |id| pb::Member {
            id,
            ..Default::default()
        };
        let roster = |ids: &[u64], removed: &[u64]| Roster {
            members: ids.iter().copied().map(member).collect(),
            removed: removed.iter().copied().map(MemberId).collect(),
            ..Roster::default()
        };
        let mut machine = machine();
        machine.replace_roster(roster(&[1, 2, 3], &[4])).unwrap();
        machine.replace_roster(roster(&[1, 2], &[3])).unwrap();
        machine.mark_learners(&[2]).unwrap();
        let members = machine.members();
        assert_eq!(members.list(), [member(1), member(2)]);
        assert!(members.removed().eq([MemberId(3)]));
        let flags = members.configuration().into_iter().map(|it| it.is_learner);
        assert!(flags.eq([false, true]));
    }
}
