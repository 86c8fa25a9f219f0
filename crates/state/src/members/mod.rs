//! The members of the cluster, and the version they have agreed on.
//!
//! Members come and go by conf-change entries, whose context is etcd's member JSON; each publishes its name and client
//! URLs by an ordinary entry. An id that was removed never comes back (C-03).
//!
//! The member tree holds, by the first byte of the key:
//!
//! ```text
//!   'm' id (u64 BE)   a member, as `etcdserverpb.Member`
//!   'r' id (u64 BE)   an id that was removed
//!   'i' id (u64 BE)   the newest incarnation of a member and its pin, as `membershippb.StartRecord`
//!   'l' id (u64 BE)   a learner that is listed as a voter
//!   'a'               the apply modes, as text; absent if the log never had another mode than the newest
//!   'v'               the cluster version
//!   'd'               the version a downgrade aims at
//! ```

mod force;
mod mode;
pub mod quorum;
mod roster;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use prost::Message;
use rusd_proto::apply_mode::{Modes, Quirk};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::MemberId;
use rusd_proto::membershippb::{
    ClusterMemberAttrSetRequest, DowngradeInfoSetRequest, Pin, StartRecord,
};
use rusd_proto::{EtcdError, Incarnation};
use rusd_storage::engine::{Direction, Engine, Tally, Tree, WriteBatch};

use crate::error::StateError;

pub(crate) use mode::{write_modes, write_unflagged};
pub use roster::Roster;
pub use rusd_proto::conf_change;
pub use rusd_proto::member_json::MemberJson;

const MEMBER: u8 = b'm';
const REMOVED: u8 = b'r';
const INCARNATION: u8 = b'i';
const UNFLAGGED: u8 = b'l';
const MODES: &[u8] = b"a";
const VERSION: &[u8] = b"v";
const DOWNGRADE: &[u8] = b"d";

/// What a conf change did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// A voter or learner joined.
    Added(MemberId),
    /// A learner became a voter.
    Promoted(MemberId),
    /// Peer URLs changed.
    Updated(MemberId),
    /// A member left for good.
    Removed(MemberId),
}

/// The replicated membership.
#[derive(Debug, Default)]
pub struct Members {
    /// In order of their ids.
    members: Vec<Member>,
    removed: BTreeSet<u64>,
    incarnations: BTreeMap<MemberId, Incarnation>,
    pins: BTreeMap<MemberId, Pin>,
    cluster_version: Option<String>,
    downgrade_target: Option<String>,
    /// Learners whose record says voter.
    unflagged: BTreeSet<u64>,
    pub(crate) modes: Modes,
    /// For changes that do not say how many learners there may be; none: any number.
    pub(crate) learners_max: Option<u32>,
}

impl Members {
    /// The members, in order of their ids.
    pub fn list(&self) -> &[Member] {
        &self.members
    }

    /// A member, by id.
    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id.0)
    }

    /// Panics unless members stand in order of their ids, and none has the id of one that was removed (C-03).
    pub(crate) fn check_order(&self) {
        assert!(
            self.members.is_sorted_by(|one, next| one.id < next.id),
            "members out of order"
        );
        let gone = |member: &Member| self.removed.contains(&member.id);
        assert!(
            !self.members.iter().any(gone),
            "the id of a removed member came back"
        );
    }

    /// Whether the id belonged to a member that was removed.
    pub fn was_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id.0)
    }

    /// The ids of members that were removed.
    pub fn removed(&self) -> impl Iterator<Item = MemberId> {
        self.removed.iter().copied().map(MemberId)
    }

    /// The newest start of each member, as far as they have made it known.
    pub fn incarnations(&self) -> &BTreeMap<MemberId, Incarnation> {
        &self.incarnations
    }

    /// The key that each member has published.
    pub fn pins(&self) -> &BTreeMap<MemberId, Pin> {
        &self.pins
    }

    /// The version all members have, as `major.minor.0`; None until it is decided.
    pub fn cluster_version(&self) -> Option<&str> {
        self.cluster_version.as_deref()
    }

    /// The version a downgrade under way aims at.
    pub fn downgrade_target(&self) -> Option<&str> {
        self.downgrade_target.as_deref()
    }

    /// How many have no vote.
    pub(crate) fn learners(&self) -> usize {
        let members = self.members.iter();
        members.filter(|member| member.is_learner).count()
    }

    /// How many count against `--max-learners`.
    pub fn limited_learners(&self) -> usize {
        self.members
            .iter()
            .filter(|it| it.is_limited_learner())
            .count()
    }

    /// Whether several voters have started, so that the data is in more than one place.
    pub fn has_company(&self) -> bool {
        let has_data = |member: &&Member| !member.is_learner && !member.name.is_empty();
        self.members.iter().filter(has_data).count() > 1
    }

    /// How many learners there may be after a change that does not say so itself.
    pub(crate) fn limit_learners(&mut self, learners_max: u32) {
        self.learners_max = Some(learners_max);
    }

    /// What all records add up to. The name of a member that has not published itself is left out: each founder has it
    /// from its own configuration. So are the records that a snapshot of etcd does not have.
    pub(crate) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for member in &self.members {
            let mut member = member.clone();
            if member.client_ur_ls.is_empty() {
                member.name.clear();
            }
            tally.add(&tree_key(MEMBER, member.id), &member.encode_to_vec());
        }
        for id in &self.removed {
            tally.add(&tree_key(REMOVED, *id), b"");
        }
        for (key, version) in [
            (VERSION, &self.cluster_version),
            (DOWNGRADE, &self.downgrade_target),
        ] {
            if let Some(version) = version {
                tally.add(&Tree::Member.key(key), version.as_bytes());
            }
        }
        tally
    }

    /// Whether a change of the membership may be made now. Apply asks it, so that the answer is the same
    /// everywhere; a handler may ask it before proposing.
    pub fn check(&self, id: MemberId, change: &Change) -> Result<(), EtcdError> {
        if self.was_removed(id) {
            return Err(EtcdError::MemberNotFound);
        }
        let known = self.get(id);
        match change {
            Change::Add { .. } if known.is_some() => Err(EtcdError::MemberIdExists),
            Change::Add {
                member,
                learners_max,
            } => {
                self.check_urls(id, member)?;
                let learners_max = learners_max.or(self.learners_max);
                match learners_max.filter(|_| member.is_learner) {
                    Some(max) if self.learners() >= max as usize => Err(EtcdError::TooManyLearners),
                    _ => Ok(()),
                }
            }
            Change::Promote => match known {
                None => Err(EtcdError::MemberNotFound),
                Some(member) if !member.is_learner => Err(EtcdError::MemberNotLearner),
                Some(_) => Ok(()),
            },
            Change::Update(_) | Change::Remove if known.is_none() => Err(EtcdError::MemberNotFound),
            Change::Update(member) => self.check_urls(id, member),
            // Nobody would be left to decide anything.
            Change::Remove if self.is_last_voter(id) => Err(EtcdError::NotEnoughStarted),
            Change::Remove => Ok(()),
        }
    }

    fn is_last_voter(&self, id: MemberId) -> bool {
        let has_vote =
            |member: &&Member| !member.is_learner && !self.unflagged.contains(&member.id);
        let mut voters = self.members.iter().filter(has_vote);
        voters.next().is_some_and(|voter| voter.id == id.0) && voters.next().is_none()
    }

    fn check_urls(&self, id: MemberId, member: &Member) -> Result<(), EtcdError> {
        let mut others = self
            .members
            .iter()
            .filter(|other| other.id != id.0)
            .flat_map(|other| &other.peer_ur_ls);
        if others.any(|url| member.peer_ur_ls.contains(url)) {
            return Err(EtcdError::PeerUrlsExist);
        }
        Ok(())
    }

    /// Applies a conf change, or says why not.
    pub(crate) fn apply(
        &mut self,
        change: ConfChange,
        batch: &mut WriteBatch,
    ) -> Result<MemberChange, EtcdError> {
        let ConfChange { id, change } = change;
        let verdict = self.check(id, &change);
        if let (
            Err(EtcdError::TooManyLearners),
            Change::Add {
                learners_max: None, ..
            },
        ) = (&verdict, &change)
        {
            tracing::warn!(
                learner = %id,
                "an etcd member proposed a learner that exceeds --max-learners; set the same value on all members"
            );
        }
        verdict?;
        match change {
            Change::Add { member, .. } => {
                self.insert(member, batch);
                Ok(MemberChange::Added(id))
            }
            Change::Promote => {
                self.modify(id, batch, |member| member.is_learner = false);
                Ok(MemberChange::Promoted(id))
            }
            Change::Update(update) => {
                // Peer URLs only: whether it has a vote stays as it is (C-04).
                let unflags = self.modes.current.has(Quirk::UpdateUnflagsLearner)
                    && self.get(id).is_some_and(|member| member.is_learner);
                if unflags {
                    self.unflag(id.0, batch);
                }
                self.modify(id, batch, |member| {
                    member.peer_ur_ls = update.peer_ur_ls;
                    member.is_learner &= !unflags;
                });
                Ok(MemberChange::Updated(id))
            }
            Change::Remove => {
                self.members.retain(|member| member.id != id.0);
                self.removed.insert(id.0);
                self.incarnations.remove(&id);
                self.pins.remove(&id);
                self.forget_unflagged(id.0, batch);
                batch.delete(tree_key(MEMBER, id.0));
                batch.delete(tree_key(INCARNATION, id.0));
                batch.put(tree_key(REMOVED, id.0), Vec::new());
                Ok(MemberChange::Removed(id))
            }
        }
    }

    fn insert(&mut self, member: Member, batch: &mut WriteBatch) {
        batch.put(tree_key(MEMBER, member.id), member.encode_to_vec());
        match self
            .members
            .binary_search_by_key(&member.id, |known| known.id)
        {
            Ok(at) => self.members[at] = member,
            Err(at) => self.members.insert(at, member),
        }
    }

    /// A member publishes itself. False if it is not one (any more), or has lost the data of a newer start.
    /// An admission replaces any start, because the last one may have been that of a copy.
    pub(crate) fn set_attributes(
        &mut self,
        request: ClusterMemberAttrSetRequest,
        is_admission: bool,
        batch: &mut WriteBatch,
    ) -> bool {
        let id = MemberId(request.member_id);
        let known = self.incarnations.get(&id).copied().unwrap_or_default();
        let has_lost = !is_admission && request.incarnation.is_some_and(|now| now.has_lost(known));
        if self.get(id).is_none() || has_lost {
            tracing::warn!(
                member = id.to_string(),
                "ignored attributes published by an unknown member or by a member that lost its data"
            );
            return false;
        }
        let kept = self.pins.remove(&id).filter(|_| is_admission);
        if let Some(now @ Incarnation { number, mark }) = request.incarnation {
            let pin = kept.or(request.pin);
            self.incarnations.insert(id, now);
            self.pins.extend(pin.clone().map(|it| (id, it)));
            let record = StartRecord { number, mark, pin };
            batch.put(tree_key(INCARNATION, id.0), record.encode_to_vec());
        } else if self.incarnations.remove(&id).is_some() {
            // The member runs etcd again.
            batch.delete(tree_key(INCARNATION, id.0));
        }
        let attributes = request.member_attributes.unwrap_or_default();
        self.modify(id, batch, |member| {
            member.name = attributes.name;
            member.client_ur_ls = attributes.client_urls;
        });
        true
    }

    fn modify(&mut self, id: MemberId, batch: &mut WriteBatch, modify: impl FnOnce(&mut Member)) {
        if let Some(member) = self.members.iter_mut().find(|member| member.id == id.0) {
            modify(member);
            batch.put(tree_key(MEMBER, id.0), member.encode_to_vec());
        }
    }

    pub(crate) fn set_version(&mut self, version: String, batch: &mut WriteBatch) {
        batch.put(Tree::Member.key(VERSION), version.clone().into_bytes());
        self.cluster_version = Some(version);
    }

    pub(crate) fn set_downgrade(
        &mut self,
        request: DowngradeInfoSetRequest,
        batch: &mut WriteBatch,
    ) {
        self.downgrade_target = request.enabled.then_some(request.ver);
        match &self.downgrade_target {
            Some(target) => batch.put(Tree::Member.key(DOWNGRADE), target.clone().into_bytes()),
            None => batch.delete(Tree::Member.key(DOWNGRADE)),
        }
    }

    /// Reads the membership that an engine holds.
    pub fn load(engine: &dyn Engine) -> Result<Self, StateError> {
        let mut members = Self::default();
        let mut failure = None;
        let (start, end) = Tree::Member.range();
        engine.scan(
            &start,
            &end,
            Direction::Forward,
            &mut |key, value| match members.load_record(key.get(1..).unwrap_or_default(), value) {
                Ok(()) => ControlFlow::Continue(()),
                Err(reason) => {
                    failure = Some(StateError::Damaged {
                        tree: "member",
                        reason,
                    });
                    ControlFlow::Break(())
                }
            },
        )?;
        match failure {
            Some(failure) => Err(failure),
            None => Ok(members),
        }
    }

    fn load_record(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let text = || String::from_utf8(value.to_vec()).map_err(|error| error.to_string());
        match key {
            VERSION => self.cluster_version = Some(text()?),
            DOWNGRADE => self.downgrade_target = Some(text()?),
            MODES => self.modes = text()?.parse()?,
            [kind, id @ ..] => {
                let id = id
                    .try_into()
                    .map(u64::from_be_bytes)
                    .map_err(|_| format!("key {key:02x?}"))?;
                match *kind {
                    MEMBER => {
                        let member = Member::decode(value).map_err(|error| error.to_string())?;
                        if member.id != id {
                            return Err(format!("member {:x} under key {key:02x?}", member.id));
                        }
                        // The scan is in order of ids.
                        self.members.push(member);
                    }
                    REMOVED => {
                        self.removed.insert(id);
                    }
                    UNFLAGGED => {
                        self.unflagged.insert(id);
                    }
                    INCARNATION => {
                        let StartRecord { number, mark, pin } =
                            StartRecord::decode(value).map_err(|error| error.to_string())?;
                        self.incarnations
                            .insert(MemberId(id), Incarnation { number, mark });
                        self.pins.extend(pin.map(|it| (MemberId(id), it)));
                    }
                    _ => return Err(format!("key {key:02x?}")),
                }
            }
            [] => return Err("empty key".to_owned()),
        }
        Ok(())
    }
}

/// Notes incarnations in an engine that is about to be filled with a state that knows of none.
pub fn write_incarnations(known: &BTreeMap<MemberId, Incarnation>, batch: &mut WriteBatch) {
    for (id, newest) in known {
        batch.put(tree_key(INCARNATION, id.0), newest.encode_to_vec());
    }
}

fn tree_key(kind: u8, id: u64) -> Vec<u8> {
    let mut key = [kind; 9];
    key[1..].copy_from_slice(&id.to_be_bytes());
    Tree::Member.key(&key)
}

/// Whether `version` is `major.minor.patch`, all of them numbers, as a cluster version must be.
pub(crate) fn is_version(version: &str) -> bool {
    let mut parts = version.split('.');
    let numbers = parts
        .by_ref()
        .take(3)
        .filter(|part| part.parse::<u64>().is_ok())
        .count();
    numbers == 3 && parts.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o_07_founders_agree_whatever_each_calls_the_others() {
        let founded = |name: &str, client_ur_ls: &[&str]| Members {
            members: vec![Member {
                id: 1,
                name: name.to_owned(),
                client_ur_ls: client_ur_ls.iter().map(ToString::to_string).collect(),
                ..Member::default()
            }],
            ..Members::default()
        };
        assert_eq!(founded("a", &[]).tally(), founded("b", &[]).tally());
        let published = ["http://a:1"];
        let [a, b] = ["a", "b"].map(|name| founded(name, &published).tally());
        assert_ne!(a, b);
    }
}
