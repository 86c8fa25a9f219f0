//! The data of one cluster becomes that of a new one (O-16).

use std::num::NonZeroU64;

use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::Revision;
use rusd_state::StateMachine;
use rusd_state::members::Roster;
use rusd_state::raise::{Mark, Restore, never_had_keys};
use rusd_storage::engine::{Tree, WriteBatch};
use rusd_storage::mvcc::Standing;
use rusd_storage::{LogPosition, RecordRevision};

use crate::{BackupError, snapshot_of};

/// Half of what a store can count to.
const BUMPED_MAX: i64 = 1 << 60;
/// The default bump of a revision that no clock has raised. It protects a cluster that must skip the raise.
const DEFAULT_BUMP: u64 = 1_000_000_000;
/// A revision from here on follows the clock. A billion would put it 2.8 hours ahead, so its default bump is 1.
const RAISED_MIN: Revision = Revision(1_000_000_000_000);

/// What a restore does to the revision. A *bump* adds an amount that is equal on all hosts, and compacts there.
/// A *mark* makes the new cluster [raise](rusd_state::raise) the revision by the clock before it serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bump {
    /// It keeps the revision and the history.
    None,
    /// The default bump, and a mark.
    Default {
        /// The highest revision that is known to have been used, or 0.
        reached: i64,
    },
    /// This bump, and a mark.
    AtLeast(NonZeroU64),
    /// This bump, and no mark, as `etcdutl` does.
    Exactly(NonZeroU64),
}

impl Bump {
    /// What it adds to `revision`.
    pub fn amount(self, revision: Revision) -> u64 {
        match self {
            Self::None => 0,
            Self::Default { .. } if revision < RAISED_MIN => DEFAULT_BUMP,
            Self::Default { .. } => 1,
            Self::AtLeast(amount) | Self::Exactly(amount) => amount.get(),
        }
    }

    fn mark(self, machine: &StateMachine) -> Option<Mark> {
        let reached = match self {
            Self::Default { reached } => reached,
            Self::AtLeast(_) => 0,
            Self::None | Self::Exactly(_) => return None,
        };
        let is_blank = never_had_keys(machine.keys());
        Some(Mark {
            log_end: 0,
            restore: Some(Restore { reached, is_blank }),
        })
    }
}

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
pub fn refound(
    machine: StateMachine,
    members: Vec<Member>,
    bump: Bump,
) -> Result<Standing, BackupError> {
    let snapshot = snapshot_of(&machine)?;
    let mut standing = snapshot.standing();
    standing.applied = start_of_log(members.len());
    let mut batch = WriteBatch::new();
    Mark::write(bump.mark(&machine), &mut batch);
    if let bump @ 1.. = bump.amount(standing.revision) {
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
