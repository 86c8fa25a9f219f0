//! The membership as plain data, for a state that is not made by applying a log.

use prost::Message;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::MemberId;
use rusd_storage::engine::{Tree, WriteBatch};
use rusd_storage::mvcc::Snapshot;

use super::{DOWNGRADE, MEMBER, Members, REMOVED, VERSION, tree_key};
use crate::error::StateError;

/// What etcd, too, keeps of the membership.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Roster {
    /// Voters and learners.
    pub members: Vec<Member>,
    /// Ids that never come back.
    pub removed: Vec<MemberId>,
    /// The version all members have, once it is decided.
    pub cluster_version: Option<String>,
    /// The version a downgrade under way aims at.
    pub downgrade_target: Option<String>,
}

impl Roster {
    /// That of a snapshot.
    pub fn of(snapshot: &Snapshot) -> Result<Self, StateError> {
        let mut all = Members::default();
        for (key, value) in snapshot.small_tree(Tree::Member) {
            let tree = "member";
            all.load_record(key, value)
                .map_err(|reason| StateError::Damaged { tree, reason })?;
        }
        Ok(Self {
            removed: all.removed().collect(),
            members: all.members,
            cluster_version: all.cluster_version,
            downgrade_target: all.downgrade_target,
        })
    }

    /// Fills an empty member tree.
    pub fn write(self, batch: &mut WriteBatch) {
        for member in self.members {
            batch.put(tree_key(MEMBER, member.id), member.encode_to_vec());
        }
        for id in self.removed {
            batch.put(tree_key(REMOVED, id.0), Vec::new());
        }
        for (key, version) in [
            (VERSION, self.cluster_version),
            (DOWNGRADE, self.downgrade_target),
        ] {
            if let Some(version) = version {
                batch.put(Tree::Member.key(key), version);
            }
        }
    }
}
