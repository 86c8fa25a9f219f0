//! Applying the log.
//!
//! The shell hands over committed entries in order, and for each gets what to answer and what to tell others. After a
//! run of entries it calls [`seal`](StateMachine::seal), which closes the writes of the run together with the applied
//! index, then [`publish`](StateMachine::publish), which shows them to readers, and only then sends the replies. Sealed
//! batches go to the engine on another thread.
//!
//! An entry at or below the applied index was applied before the last restart and is passed over.

mod accounts;
mod fingerprint;
pub mod intent;
mod modes;
mod policies;
pub mod raise;
pub mod sign_out;

use std::sync::Arc;

use bytes::Bytes;
use rusd_proto::apply_mode::ApplyMode;
use rusd_proto::conf_change::ConfChange;
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::ids::{Index, LeaseId, MemberId, Revision, Term};
use rusd_proto::request::{first_request_field, has_plain_password};
use rusd_proto::{ApplyReply, ApplyResult, EtcdError, admission, membershippb};
use rusd_storage::engine::Engine;
use rusd_storage::{
    Change, CompactStep, CompactionHash, LogPosition, MvccStore, ReadAt, SealedBatch, Sizes,
    StorageResult, Views,
};

use crate::alarm::Alarms;
use crate::auth::{Auth, AuthViews, TokenChange, Unsealed};
use crate::digest::{Digest, Digests};
use crate::error::{KvError, StateError};
use crate::kv::unread::{ReplyReads, Unread};
use crate::kv::{delete, header, put, quota, txn};
use crate::lease::Leases;
use crate::members::{MemberChange, Members, is_version};
use crate::policy::{Policies, PolicyView};
use crate::request;
use crate::snapshot::Pinning;

pub use modes::{ModeView, is_nested};

/// What a log entry holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// An `InternalRaftRequest`, or nothing (the entry a new leader appends).
    Request,
    /// A conf change, as [`conf_change`](rusd_proto::conf_change) says.
    ConfChange,
}

/// A committed entry.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its position in the log.
    pub index: Index,
    /// The term it was proposed in.
    pub term: Term,
    /// How to read `data`.
    pub kind: EntryKind,
    /// Its payload.
    pub data: Bytes,
    /// Whether somebody waits for the reply. If not, what the reply alone would need is not read.
    pub wanted: bool,
}

/// What applying an entry came to.
#[derive(Debug)]
pub struct Applied {
    /// The answer. Complete only if it was wanted, and nothing is unread.
    pub result: ApplyResult,
    /// What the answer still lacks, if that is too much to be read here.
    pub unread: Option<Unread>,
    /// The new revision, if keys changed or the revision was raised.
    pub revision: Option<Revision>,
    /// The changes of that revision, in order, without [those of bulk deletes](Self::unlisted_deletes).
    pub changes: Vec<Change>,
    /// What else others have to be told, in order.
    pub effects: Vec<Effect>,
}

impl Applied {
    /// How many keys were deleted [in bulk](MvccStore::enable_bulk_deletes), and are therefore not in `changes`.
    pub fn unlisted_deletes(&self) -> u64 {
        let all = self.changes.last().map_or(0, |last| last.revision.sub + 1);
        all.cast_unsigned()
            .saturating_sub(self.changes.len() as u64)
    }

    fn reply(reply: ApplyReply) -> Self {
        Self {
            result: Ok(reply),
            unread: None,
            revision: None,
            changes: Vec::new(),
            effects: Vec::new(),
        }
    }

    fn error(error: EtcdError) -> Self {
        Self {
            result: Err(error),
            ..Self::reply(ApplyReply::Done)
        }
    }

    fn with(mut self, effect: Effect) -> Self {
        self.effects.push(effect);
        self
    }
}

/// A change outside the keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A lease exists now.
    LeaseGranted {
        /// The lease.
        id: LeaseId,
        /// Seconds granted.
        ttl_s: i64,
    },
    /// A lease is gone.
    LeaseRevoked {
        /// The lease.
        id: LeaseId,
    },
    /// The remaining time of a lease was noted.
    LeaseCheckpointed {
        /// The lease.
        id: LeaseId,
        /// Seconds that remained.
        remaining_ttl_s: i64,
    },
    /// An alarm was raised or disarmed.
    AlarmChanged {
        /// Which.
        alarm: pb::AlarmMember,
        /// Whether it was raised.
        raised: bool,
    },
    /// Members, their attributes, or the cluster version changed.
    MembersChanged,
    /// Users or roles may have changed, or whether they count.
    AuthChanged,
    /// Simple tokens begin or end.
    Tokens(TokenChange),
    /// The entry was a conf change: what it did, or None if it was turned down, so that Raft must not take it
    /// either.
    ConfApplied(Option<MemberChange>),
    /// The compacted revision moved. With `physical` the reply waits until superseded records are gone.
    Compacted {
        /// The new compacted revision.
        revision: Revision,
        /// Whether the caller wants to wait.
        physical: bool,
    },
}

/// The replicated state machine.
pub struct StateMachine {
    store: MvccStore,
    leases: Leases,
    alarms: Alarms,
    members: Members,
    auth: Arc<Auth>,
    auth_views: AuthViews,
    auth_records: Unsealed,
    mode_view: ModeView,
    policies: PolicyView,
    intent: intent::IntentView,
    raising: raise::Raising,
    digests: Digests,
    /// The last entry applied.
    applied: LogPosition,
}

impl StateMachine {
    /// Takes over a store, and reads leases, alarms, members and users from its engine.
    pub fn open(mut store: MvccStore) -> Result<Self, StateError> {
        store.enable_bulk_deletes(rusd_storage::mvcc::BULK_KEYS_MIN);
        let engine = store.engine();
        let leases = Leases::load(&*engine, store.take_leased_keys())?;
        let alarms = Alarms::load(&*engine)?;
        let members = Members::load(&*engine)?;
        let auth = Arc::new(Auth::load(&*engine)?);
        let applied = store.applied();
        let digest = Digest::of(&leases, &members, &alarms, &auth);
        let mut machine = Self {
            mode_view: Arc::new(Arc::new(members.modes).into()),
            policies: Policies::load(&*engine)?.into(),
            intent: intent::load(&*engine)?,
            raising: raise::Raising::load(&*engine)?,
            leases,
            alarms,
            members,
            auth,
            auth_views: AuthViews::default(),
            auth_records: Unsealed::default(),
            digests: Digests::new(Index(applied.index), digest),
            applied,
            store,
        };
        // The store has published itself without the leases.
        machine.publish();
        Ok(machine)
    }

    /// Applies the next entry. None if it has been applied before. An error is local to this member, which must
    /// then stop: going on would part it from the others.
    pub fn apply(&mut self, entry: Entry) -> Result<Option<Applied>, StateError> {
        let index = entry.index.0;
        let applied = self.applied.index;
        if index <= applied {
            return Ok(None);
        }
        if applied > 0 && index != applied + 1 {
            return Err(StateError::Gap { index, applied });
        }
        let outcome = match entry.kind {
            EntryKind::Request if entry.data.is_empty() => Applied::reply(ApplyReply::Done),
            EntryKind::Request => self.apply_request(index, entry.data, entry.wanted)?,
            EntryKind::ConfChange => self.apply_conf_change(index, entry.data)?,
        };
        self.applied = LogPosition {
            index,
            term: entry.term.0,
        };
        if !outcome.effects.is_empty() {
            self.note_digest(&outcome.effects);
        }
        Ok(Some(outcome))
    }

    /// Adds up again what the entry has changed.
    fn note_digest(&mut self, effects: &[Effect]) {
        let before = self.digests.newest();
        let mut digest = before;
        for effect in effects {
            match effect {
                Effect::LeaseGranted { .. }
                | Effect::LeaseRevoked { .. }
                | Effect::LeaseCheckpointed { .. } => digest.leases = self.leases.tally(),
                Effect::AlarmChanged { .. } => digest.alarms = self.alarms.tally(),
                Effect::MembersChanged => digest.members = self.members.tally(),
                Effect::AuthChanged => digest.auth = self.auth.tally(),
                Effect::Tokens(_) | Effect::ConfApplied(_) | Effect::Compacted { .. } => {}
            }
        }
        if digest != before {
            self.digests.changed(Index(self.applied.index), digest);
        }
    }

    fn apply_request(
        &mut self,
        index: u64,
        data: Bytes,
        wanted: bool,
    ) -> Result<Applied, StateError> {
        let Some(request) = request::read(index, &data, &self.auth)? else {
            return Ok(Applied::reply(ApplyReply::Done));
        };
        if request.auth_status.is_some()
            && let Some(applied) = self.apply_intent(&data).or_else(|| sign_out::apply(&data))
        {
            return Ok(applied);
        }
        if request.auth_status.is_some()
            && let Some(applied) = self.apply_raise(index, &data)
        {
            return Ok(applied);
        }
        if let Err(refused) = self.admit(&request) {
            return Ok(Applied::error(refused));
        }
        let result = if let Some(request) = &request.put {
            self.put(request, wanted)
        } else if let Some(request) = &request.txn {
            self.txn(request, wanted)
        } else if let Some(request) = &request.delete_range {
            self.delete_range(request, wanted)
        } else if let Some(request) = &request.compaction {
            self.compact(request)
        } else if let Some(request) = &request.lease_grant {
            self.lease_grant(request)
        } else if let Some(request) = &request.lease_revoke {
            self.lease_revoke(request)
        } else if let Some(request) = &request.lease_checkpoint {
            Ok(self.lease_checkpoint(request))
        } else if let Some(request) = &request.alarm {
            Ok(self.alarm(request))
        } else if let Some(request) = request.cluster_version_set {
            Ok(self.set_version(request))
        } else if let Some(publication) = request.cluster_member_attr_set {
            self.apply_mode(index, ApplyMode::attached(request.header.as_ref()))?;
            Ok(self.set_attributes(publication, admission::is_marked(request.header.as_ref())))
        } else if let Some(request) = request.downgrade_info_set {
            self.members.set_downgrade(request, self.store.batch());
            Ok(Applied::reply(ApplyReply::Done).with(Effect::MembersChanged))
        } else if has_plain_password(&request) {
            let kind = "a password that is not hashed".to_owned();
            return Err(StateError::UnknownRequest { index, kind });
        } else if let Some(applied) = self.apply_auth(index, &request) {
            Ok(applied)
        } else if let Some(applied) = self.apply_policy(&request, &data) {
            Ok(applied)
        } else {
            return Self::pass_over(index, &request, &data);
        };
        match result {
            Ok(applied) => Ok(applied),
            Err(KvError::Reply(error)) => Ok(Applied::error(error)),
            Err(KvError::Storage(error)) => Err(StateError::Storage { index, error }),
        }
    }

    /// Nothing to do, if that is certain.
    fn pass_over(
        index: u64,
        request: &InternalRaftRequest,
        data: &[u8],
    ) -> Result<Applied, StateError> {
        match first_request_field(data).filter(|_| !request::only_reads(request)) {
            Some(field) => Err(StateError::UnknownRequest {
                index,
                kind: format!("field {field}"),
            }),
            None => Ok(Applied::reply(ApplyReply::Done)),
        }
    }

    fn put(&mut self, request: &pb::PutRequest, wanted: bool) -> Result<Applied, KvError> {
        put::check_request(&self.leases, request)?;
        let mut txn = self.store.begin();
        let (response, lease) = put::execute(&mut txn, request, wanted)?;
        let end = txn.end();
        if lease.is_some() {
            self.leases.follow(&end.changes, &[(0, lease)]);
        } else {
            self.leases.follow(&end.changes, &[]);
        }
        Ok(Applied {
            revision: end.revision,
            changes: end.changes,
            ..Applied::reply(ApplyReply::Put(response))
        })
    }

    fn delete_range(
        &mut self,
        request: &pb::DeleteRangeRequest,
        wanted: bool,
    ) -> Result<Applied, KvError> {
        let mut txn = self.store.begin();
        let mut reads = ReplyReads::new(wanted);
        let response = delete::execute(&mut txn, request, &mut reads, Vec::new)?;
        let end = txn.end();
        self.leases.follow_in(&self.store, &end, &[]);
        Ok(Applied {
            unread: reads.unread(),
            revision: end.revision,
            changes: end.changes,
            ..Applied::reply(ApplyReply::DeleteRange(response))
        })
    }

    fn txn(&mut self, request: &pb::TxnRequest, wanted: bool) -> Result<Applied, KvError> {
        let mut txn = self.store.begin();
        let outcome = txn::execute(&mut txn, &self.leases, request, wanted)?;
        let end = txn.end();
        self.leases.follow_in(&self.store, &end, &outcome.leased);
        Ok(Applied {
            unread: outcome.unread,
            revision: end.revision,
            changes: end.changes,
            ..Applied::reply(ApplyReply::Txn(outcome.response))
        })
    }

    fn compact(&mut self, request: &pb::CompactionRequest) -> Result<Applied, KvError> {
        let revision = Revision(request.revision);
        self.store.compact(revision)?;
        let response = pb::CompactionResponse {
            header: header(self.store.revision()),
        };
        Ok(
            Applied::reply(ApplyReply::Compact(response)).with(Effect::Compacted {
                revision,
                physical: request.physical,
            }),
        )
    }

    fn lease_grant(&mut self, request: &pb::LeaseGrantRequest) -> Result<Applied, KvError> {
        let id = LeaseId(request.id);
        let lease = self.leases.grant(id, request.ttl, self.store.batch())?;
        let response = pb::LeaseGrantResponse {
            header: header(self.store.revision()),
            id: id.0,
            ttl: lease.ttl_s,
            error: String::new(),
        };
        Ok(
            Applied::reply(ApplyReply::LeaseGrant(response)).with(Effect::LeaseGranted {
                id,
                ttl_s: lease.ttl_s,
            }),
        )
    }

    /// L-03: the lease's keys go in order, at one revision; without keys no revision.
    fn lease_revoke(&mut self, request: &pb::LeaseRevokeRequest) -> Result<Applied, KvError> {
        let id = LeaseId(request.id);
        let Some(keys) = self.leases.detach_all(id) else {
            return Err(EtcdError::LeaseNotFound.into());
        };
        let mut applied = Applied::reply(ApplyReply::Done).with(Effect::LeaseRevoked { id });
        if !keys.is_empty() {
            let mut txn = self.store.begin();
            txn.delete_keys(keys)?;
            let end = txn.end();
            applied.revision = end.revision;
            applied.changes = end.changes;
        }
        self.leases.remove(id, self.store.batch());
        applied.result = Ok(ApplyReply::LeaseRevoke(pb::LeaseRevokeResponse {
            header: header(self.store.revision()),
        }));
        Ok(applied)
    }

    fn lease_checkpoint(&mut self, request: &pb::LeaseCheckpointRequest) -> Applied {
        let mut applied =
            Applied::reply(ApplyReply::LeaseCheckpoint(pb::LeaseCheckpointResponse {
                header: header(self.store.revision()),
            }));
        for checkpoint in &request.checkpoints {
            let id = LeaseId(checkpoint.id);
            let remaining_ttl_s = checkpoint.remaining_ttl;
            // A lease revoked in the meantime is passed over.
            if self
                .leases
                .checkpoint(id, remaining_ttl_s, self.store.batch())
            {
                applied.effects.push(Effect::LeaseCheckpointed {
                    id,
                    remaining_ttl_s,
                });
            }
        }
        applied
    }

    fn alarm(&mut self, request: &pb::AlarmRequest) -> Applied {
        let (alarms, changed) = self.alarms.apply(request, self.store.batch());
        let applied = Applied::reply(ApplyReply::Alarm(pb::AlarmResponse {
            header: header(self.store.revision()),
            alarms,
        }));
        if !changed {
            return applied;
        }
        applied.with(Effect::AlarmChanged {
            alarm: pb::AlarmMember {
                member_id: request.member_id,
                alarm: request.alarm,
            },
            raised: request.action == AlarmAction::Activate as i32,
        })
    }

    fn set_version(&mut self, request: membershippb::ClusterVersionSetRequest) -> Applied {
        let applied = Applied::reply(ApplyReply::Done);
        if !is_version(&request.ver) {
            tracing::warn!(version = request.ver, "ignored an invalid cluster version");
            return applied;
        }
        self.members.set_version(request.ver, self.store.batch());
        applied.with(Effect::MembersChanged)
    }

    fn set_attributes(
        &mut self,
        request: membershippb::ClusterMemberAttrSetRequest,
        is_admission: bool,
    ) -> Applied {
        let applied = Applied::reply(ApplyReply::Done);
        let batch = self.store.batch();
        if self.members.set_attributes(request, is_admission, batch) {
            return applied.with(Effect::MembersChanged);
        }
        applied
    }

    fn apply_conf_change(&mut self, index: u64, data: Bytes) -> Result<Applied, StateError> {
        let change = ConfChange::decode(&data).map_err(|error| StateError::Undecodable {
            index,
            reason: error.to_string(),
        })?;
        Ok(match self.members.apply(change, self.store.batch()) {
            Ok(change) => Applied::reply(ApplyReply::Done)
                .with(Effect::ConfApplied(Some(change)))
                .with(Effect::MembersChanged),
            Err(refused) => Applied::error(refused).with(Effect::ConfApplied(None)),
        })
    }

    /// `--force-new-cluster`: makes `own` the only member, as part of the last entry applied. Other members cannot
    /// reach this state by replaying the log, so the caller must truncate the log through that entry.
    pub fn force_sole_member(&mut self, own: pb::Member) {
        self.members.force(own, self.store.batch());
        self.forget_intent();
        self.note_digest(&[Effect::MembersChanged]);
    }

    /// Closes the writes of the entries applied since the last call together with the applied index.
    pub fn seal(&mut self) {
        if !self.auth_records.is_empty() {
            self.auth_records.write(self.store.batch());
        }
        self.store.seal(self.applied);
    }

    /// Shows readers everything applied. Seal first, so that the view carries the applied index.
    pub fn publish(&mut self) {
        if !Arc::ptr_eq(&self.auth_views.load(), &self.auth) {
            self.auth_views.store(self.auth.clone());
        }
        self.store
            .count_others(quota::leases_cost(self.leases.len()));
        self.store.publish();
        self.raising.publish();
    }

    /// Everything sealed and not yet taken, for the engine.
    pub fn take_sealed(&mut self) -> Option<SealedBatch> {
        self.store.take_sealed()
    }

    /// The engine has every batch through this one.
    pub fn wrote(&mut self, seq: u64) {
        self.store.wrote(seq);
    }

    /// Bytes the engine does not have yet: what the shell holds back on.
    pub fn unwritten_bytes(&self) -> usize {
        self.store.unwritten_bytes()
    }

    /// Whether the next [`compact_step`](Self::compact_step) costs the engine nothing.
    pub fn compaction_only_looks(&self) -> bool {
        self.store.compaction_only_looks()
    }

    /// Removes up to about `max_records` superseded records. Not replicated: it changes nothing readable.
    pub fn compact_step(&mut self, max_records: usize) -> StorageResult<CompactStep> {
        self.store.compact_step(max_records)
    }

    /// The compaction just applied, to be hashed on another thread before the first step; `None` if it has no hash.
    pub fn take_compaction_hash(&mut self) -> Option<CompactionHash> {
        self.store.take_compaction_hash()
    }

    /// The compacted revision whose superseded records are not all removed yet.
    pub fn compaction_pending(&self) -> Option<Revision> {
        self.store.compaction_pending()
    }

    /// The last entry applied.
    pub fn applied(&self) -> (Index, Term) {
        (Index(self.applied.index), Term(self.applied.term))
    }

    /// The keys as of the last entry applied; published views may be older.
    pub fn keys(&self) -> &impl ReadAt {
        &self.store
    }

    /// The leases.
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// Users and roles.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Where handlers find the latest published users and roles.
    pub fn auth_views(&self) -> AuthViews {
        self.auth_views.clone()
    }

    /// The alarms.
    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// The members, the cluster version and a downgrade under way.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Sets how many learners there may be after a change that does not say so itself, as those of members of etcd. It
    /// has to be the same on all members.
    pub fn limit_learners(&mut self, learners_max: u32) {
        self.members.limit_learners(learners_max);
    }

    /// Sets the seconds to which shorter leases are raised. Members of etcd propose them as they were asked for, and
    /// each raises them as it applies them (PP-58).
    pub fn raise_leases_to(&mut self, ttl_min_s: i64) {
        self.leases.ttl_min_s = ttl_min_s;
    }

    /// What the state beside the keys added up to once an entry had been applied; None if it is not applied yet, or was
    /// too long ago.
    pub fn digest_at(&self, index: Index) -> Option<Digest> {
        let is_applied = index.0 <= self.applied.index;
        is_applied.then(|| self.digests.at(index))?
    }

    /// Where readers find the latest published view.
    pub fn views(&self) -> Views {
        self.store.views()
    }

    /// Logical sizes.
    pub fn sizes(&self) -> Sizes {
        self.store.sizes()
    }

    /// The engine in use.
    pub fn engine(&self) -> Arc<dyn Engine> {
        self.store.engine()
    }

    /// The store, to be read.
    pub fn store(&self) -> &MvccStore {
        &self.store
    }

    #[cfg(test)]
    pub(crate) fn leases_mut(&mut self) -> &mut Leases {
        &mut self.leases
    }

    /// The store, for work that changes nothing replicated: rewriting it, switching its engine.
    pub fn store_mut(&mut self) -> &mut MvccStore {
        &mut self.store
    }

    /// The state as it was last sealed, for another member.
    pub fn pin(&self) -> StorageResult<Pinning> {
        let members = self.members.list().iter();
        Ok(Pinning {
            view: self.store.pin_history()?,
            digest: self.digests.newest(),
            members: members.map(|member| MemberId(member.id)).collect(),
        })
    }

    /// Whether the state came from another member, and nothing has been applied since: the log may not know of it.
    pub fn is_as_installed(&self) -> StorageResult<bool> {
        self.store.is_as_installed()
    }

    /// Replaces the whole state with the one that `engine` holds. Existing views see the new state.
    pub fn reopen(&mut self, engine: Arc<dyn Engine>) -> Result<(), StateError> {
        let mut opened = Self::open(MvccStore::open(engine, self.store.options().clone())?)?;
        opened.succeed(self, Box::new(()));
        *self = opened;
        Ok(())
    }

    /// Takes the place of `older`, as [`MvccStore::succeed`] says.
    pub fn succeed(&mut self, older: &Self, last_read: Box<dyn Send + Sync>) {
        self.members.learners_max = older.members.learners_max;
        self.leases.ttl_min_s = older.leases.ttl_min_s;
        self.auth_views = older.auth_views();
        self.auth.succeed(&self.auth_views);
        self.mode_view = older.mode_view();
        self.mode_view.store(Arc::new(self.members.modes));
        self.succeed_policies(older);
        self.succeed_intent(older);
        self.store.succeed(&older.store, last_read);
        self.raising.succeed(&older.raising);
    }
}
