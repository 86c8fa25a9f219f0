//! Who the members have to be: the rules of membership once more, as simply as they can be written.

use rusd_messages::MemberId;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::Member;
use std::collections::{BTreeMap, BTreeSet};

/// The members as of an entry.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    /// Those whose addition was turned down.
    pub refused: Vec<Member>,
    /// The entry of the last change, whether it stood or not.
    pub index: u64,
    /// Who voted before it.
    pub former_voters: Vec<u64>,
}

impl Roster {
    /// What the change in an entry makes of it, and whether the change stands.
    pub fn after(&self, index: u64, change: ConfChange) -> (Self, bool) {
        let mut next = Self {
            index,
            former_voters: self.voters(),
            ..self.clone()
        };
        let (id, stands) = (change.id.0, self.allows(&change));
        match change.change {
            Change::Add { member, .. } if !stands => next.refused.push(member),
            _ if !stands => {}
            Change::Add { member, .. } => drop(next.members.insert(id, member)),
            Change::Promote => next.members.get_mut(&id).unwrap().is_learner = false,
            Change::Update(to) => next.members.get_mut(&id).unwrap().peer_ur_ls = to.peer_ur_ls,
            Change::Remove => {
                next.members.remove(&id);
                next.removed.insert(id);
            }
        }
        (next, stands)
    }

    /// What is left after a member is forced at an entry.
    pub fn forced(&self, index: u64, kept: MemberId) -> Self {
        let mut next = Self {
            index,
            former_voters: Vec::new(),
            ..self.clone()
        };
        let others = next.members.extract_if(.., |id, _| *id != kept.0);
        next.removed.extend(others.map(|(id, _)| id));
        next.members.get_mut(&kept.0).unwrap().is_learner = false;
        next
    }

    fn allows(&self, ConfChange { id, change }: &ConfChange) -> bool {
        let known = self.members.get(&id.0);
        let has_own_urls = |member: &Member| {
            let mut others = self.members.values().filter(|other| other.id != id.0);
            others.all(|other| other.peer_ur_ls != member.peer_ur_ls)
        };
        match change {
            Change::Add { member, .. } => {
                known.is_none() && !self.has_removed(*id) && has_own_urls(member)
            }
            Change::Promote => known.is_some_and(|member| member.is_learner),
            Change::Update(member) => known.is_some() && has_own_urls(member),
            Change::Remove => known.is_some() && self.voters() != [id.0],
        }
    }

    /// Who votes, in order.
    pub fn voters(&self) -> Vec<u64> {
        self.ids(false)
    }

    /// Who only receives, in order.
    pub fn learners(&self) -> Vec<u64> {
        self.ids(true)
    }

    fn ids(&self, learners: bool) -> Vec<u64> {
        let members = self
            .members
            .values()
            .filter(|member| member.is_learner == learners);
        members.map(|member| member.id).collect()
    }

    /// Whether this is the id of a member.
    pub fn has(&self, id: MemberId) -> bool {
        self.members.contains_key(&id.0)
    }

    /// Whether it was that of one.
    pub fn has_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id.0)
    }

    /// Whether a members table says the same.
    pub fn agrees_with(&self, table: &[Member]) -> bool {
        fn row(member: &Member) -> (u64, bool, &[String]) {
            (member.id, member.is_learner, &member.peer_ur_ls)
        }
        self.members.values().map(row).eq(table.iter().map(row))
    }
}
