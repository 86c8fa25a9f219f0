//! The data of one cluster becomes that of a new one (O-16).

use std::num::NonZeroU64;

use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::Revision;
use rusd_state::StateMachine;
use rusd_state::members::Roster;
use rusd_storage::engine::{Tree, WriteBatch};
use rusd_storage::mvcc::Standing;
use rusd_storage::{LogPosition, RecordRevision};

use crate::{BackupError, snapshot_of};

/// Half of what a store can count to.
const BUMPED_MAX: i64 = 1 << 60;

/// The entry after which the log of a restored member begins.
///
/// It is one entry further than a bootstrap gets. So a member that was not restored is behind, and is sent the state.
/// Otherwise it would pass for equal, without any data. The last entry stands for the empty one of a first leader, so
/// the member can also follow an etcd that `etcdutl` restored.
pub(crate) fn start_of_log(members: usize) -> LogPosition {
    let index = members as u64 + 1;
    LogPosition { index, term: 1 }
}

/// Leaves the machine's engine with these members, at the beginning of a log.
/// `bump` raises the revision and compacts there, so that no client takes what it has cached for current.
pub fn refound(
    machine: StateMachine,
    members: Vec<Member>,
    bump: Option<NonZeroU64>,
) -> Result<Standing, BackupError> {
    let snapshot = snapshot_of(&machine)?;
    let mut standing = snapshot.standing();
    standing.applied = start_of_log(members.len());
    let mut batch = WriteBatch::new();
    if let Some(bump) = bump.map(NonZeroU64::get) {
        let bumped = standing.revision.0.saturating_add_unsigned(bump);
        if bumped > BUMPED_MAX {
            return Err(BackupError::Bump(bump));
        }
        standing.revision = Revision(bumped);
        standing.compacted = Some(standing.revision);
        // `etcdutl` writes this empty record, and it counts in every hash.
        let (main, sub) = (standing.revision, 0);
        let (key, length) = RecordRevision { main, sub }.engine_key(false);
        batch.put(key[..length].to_vec(), Vec::new());
    }
    for (key, _) in snapshot.small_tree(Tree::Member) {
        batch.delete(Tree::Member.key(key));
    }
    rusd_state::intent::erase(&mut batch);
    // `etcdutl` keeps the versions, and a leader that it restored does not set them again. A single member has no such
    // leader, and decides anew.
    let versions = match members.len() {
        1 => Roster::default(),
        _ => Roster::of(&snapshot)?,
    };
    Roster {
        members,
        removed: Vec::new(),
        ..versions
    }
    .write(&mut batch);
    standing.write(&mut batch);
    machine.engine().write(&batch)?;
    Ok(standing)
}
