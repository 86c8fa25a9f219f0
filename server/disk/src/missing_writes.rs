//! Evidence in a stopped member's files that the data which was read from them lacks acknowledged writes.

use super::{DataDir, identity};
use rusd_messages::MemberId;
use rusd_raft::Log;
use rusd_state::{Members, StateMachine};
use std::path::Path;
use thiserror::Error;

/// Why a backup of this data would be incomplete. The texts say "it": the caller names the directory.
#[derive(Clone, Debug, Error)]
pub enum MissingWrites {
    /// The log was skipped, although it continues the storage.
    #[error(
        "its storage ends at entry {applied}, and its log is readable through entry {last}. Omit --without-log"
    )]
    UnreadLog {
        /// The last entry that the storage has applied.
        applied: u64,
        /// The last entry of the log.
        last: u64,
    },
    /// The storage was unreadable, and its checkpoint has replaced it.
    #[error(
        "its storage is damaged, or was written while it was copied ({damage}). Its checkpoint ends at revision \
         {revision}, and can be as old as --checkpoint-interval (24h by default). Use another copy, or one with the \
         Raft log"
    )]
    Checkpoint {
        /// What is wrong with the storage.
        damage: String,
        /// The checkpoint's revision.
        revision: i64,
    },
    /// The member has learned of its removal.
    #[error(
        "its member {0} was removed, and the cluster has continued without it. Use a current member"
    )]
    Removed(MemberId),
    /// A peer has shown that the directory is an older copy.
    #[error(
        "its member {0} has found that it has lost data, as after a start from an older copy. Use another member"
    )]
    LostData(MemberId),
}

/// What the member has recorded about itself. A fork is no such evidence: only that side may have its writes.
pub(super) fn recorded(log: &Log, members: &Members) -> Option<MissingWrites> {
    let member = log.identity().filter(|_| !log.is_forcing())?.member;
    if log.removed_by().is_some() || members.was_removed(member) {
        return Some(MissingWrites::Removed(member));
    }
    let has_lost = log.check_promises().is_err_and(|it| !it.is_fork());
    has_lost.then_some(MissingWrites::LostData(member))
}

/// What a log shows that was not replayed. None if it is unreadable, or another member's.
pub(super) fn in_skipped_log(
    log_dir: &Path,
    store: &Path,
    machine: &StateMachine,
) -> Option<MissingWrites> {
    let log = Log::open_read_only(log_dir).ok()?;
    let dir = DataDir::unlocked(log_dir.to_owned(), store.to_owned());
    identity::check(&dir, &log).ok()?;
    let (applied, last) = (machine.applied().0.0, log.last_index());
    match (log.truncated().index..last).contains(&applied) {
        true => Some(MissingWrites::UnreadLog { applied, last }),
        false => recorded(&log, machine.members()),
    }
}
