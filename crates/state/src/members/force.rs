//! The membership after `--force-new-cluster`.

use prost::Message;
use rusd_proto::etcdserverpb::Member;
use rusd_storage::engine::WriteBatch;

use super::{INCARNATION, MEMBER, Members, REMOVED, tree_key};

impl Members {
    /// Whether `id` is the only member, and a voter.
    pub fn is_only(&self, id: u64) -> bool {
        matches!(&self.members[..], [only] if only.id == id && !only.is_learner)
    }

    /// Removes every other member and makes `own` a voter, even if it was a learner, removed or not yet added. Its
    /// stored record is kept if there is one. No log entry can do this, so the caller truncates the log behind it.
    pub(crate) fn force(&mut self, own: Member, batch: &mut WriteBatch) {
        let id = own.id;
        let mut sole = own;
        for member in std::mem::take(&mut self.members) {
            self.forget_unflagged(member.id, batch);
            if member.id == id {
                sole = member;
            } else {
                self.removed.insert(member.id);
                batch.delete(tree_key(MEMBER, member.id));
                batch.put(tree_key(REMOVED, member.id), Vec::new());
            }
        }
        // Its own record goes too: whatever data it has lost, no other member is left to have more.
        for member in std::mem::take(&mut self.incarnations).into_keys() {
            batch.delete(tree_key(INCARNATION, member.0));
        }
        self.pins.clear();
        if self.removed.remove(&id) {
            batch.delete(tree_key(REMOVED, id));
        }
        sole.is_learner = false;
        batch.put(tree_key(MEMBER, id), sole.encode_to_vec());
        self.members = vec![sole];
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::conf_change::{Change, ConfChange};
    use rusd_proto::ids::MemberId;
    use rusd_storage::engine::{Engine, Memory};

    fn member(id: u64, is_learner: bool) -> Member {
        Member {
            id,
            peer_ur_ls: vec![format!("http://m{id}:2380")],
            is_learner,
            ..Member::default()
        }
    }

    #[test]
    fn o_16_a_forced_member_is_the_only_voter_whatever_it_was() {
        let add = |is_learner| Change::add(member(1, is_learner));
        for own_history in [
            vec![add(false)],
            vec![add(true)],
            vec![add(false), Change::Remove],
            vec![],
        ] {
            let (mut members, mut batch) = (Members::default(), WriteBatch::new());
            let others = [2, 3].map(|id| (id, Change::add(member(id, false))));
            let own = own_history.into_iter().map(|change| (1, change));
            for (id, change) in others.into_iter().chain(own) {
                let id = MemberId(id);
                members
                    .apply(ConfChange { id, change }, &mut batch)
                    .unwrap();
            }
            assert!(!members.is_only(1));
            members.force(member(1, false), &mut batch);

            let engine = Memory::new();
            engine.write(&batch).unwrap();
            for members in [members, Members::load(&engine).unwrap()] {
                assert_eq!(members.list(), [member(1, false)]);
                assert!(members.is_only(1));
                assert!(members.removed().eq([MemberId(2), MemberId(3)]));
            }
        }
    }
}
