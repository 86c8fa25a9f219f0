//! The records of the member tree that older etcd patches make necessary: the apply modes, and unflagged learners.
//!
//! `MemberUpdate` of such a patch clears `is_learner` in a learner's record, and leaves it a learner in Raft. The
//! member list follows the record, as etcd's does. Raft follows [`Members::configuration`].

use rusd_proto::apply_mode::Modes;
use rusd_proto::etcdserverpb::Member;
use rusd_storage::engine::{Tree, WriteBatch};
use rusd_storage::mvcc::Snapshot;

use super::{MEMBER, MODES, Members, REMOVED, Roster, UNFLAGGED, tree_key};

impl Members {
    /// The members, with `is_learner` as Raft has it.
    pub fn configuration(&self) -> Vec<Member> {
        flagged(&self.members, |id| self.unflagged.contains(&id))
    }

    /// Deletes the members and the removed ids.
    pub(crate) fn erase_roster(&self, batch: &mut WriteBatch) {
        for member in &self.members {
            batch.delete(tree_key(MEMBER, member.id));
        }
        for id in &self.removed {
            batch.delete(tree_key(REMOVED, *id));
        }
    }

    /// Lists a learner as a voter.
    pub(super) fn unflag(&mut self, member: u64, batch: &mut WriteBatch) {
        self.unflagged.insert(member);
        batch.put(tree_key(UNFLAGGED, member), Vec::new());
    }

    /// A member is gone, or has a vote.
    pub(super) fn forget_unflagged(&mut self, member: u64, batch: &mut WriteBatch) {
        if self.unflagged.remove(&member) {
            batch.delete(tree_key(UNFLAGGED, member));
        }
    }
}

impl Roster {
    /// The members, with `is_learner` as Raft has it in the snapshot that they are from.
    pub fn configuration(&self, snapshot: &Snapshot) -> Vec<Member> {
        flagged(&self.members, |id| {
            let mut records = snapshot.small_tree(Tree::Member);
            records.any(|(key, _)| Tree::Member.key(key) == tree_key(UNFLAGGED, id))
        })
    }
}

fn flagged(members: &[Member], is_unflagged: impl Fn(u64) -> bool) -> Vec<Member> {
    let flag = |member: &Member| Member {
        is_learner: member.is_learner || is_unflagged(member.id),
        ..member.clone()
    };
    members.iter().map(flag).collect()
}

/// Writes the apply modes, unless they are the default.
pub(crate) fn write_modes(modes: Modes, batch: &mut WriteBatch) {
    if modes.is_stored() {
        batch.put(Tree::Member.key(MODES), modes.to_string().into_bytes());
    }
}

/// Records the `learners` of etcd's Raft configuration that `members` lists as voters.
pub(crate) fn write_unflagged(members: &[Member], learners: &[u64], batch: &mut WriteBatch) {
    for member in members {
        if !member.is_learner && learners.contains(&member.id) {
            batch.put(tree_key(UNFLAGGED, member.id), Vec::new());
        }
    }
}
