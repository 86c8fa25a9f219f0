//! Marks a member's state for a [raise of the revision](rusd_state::raise), and keeps release 2.0.0 out of its
//! directory. That release would ignore the mark, skip the log entry, and take the gap in the history for damage.

use super::layout::{FORMAT_4, format_file};
use super::{DataDir, witness};
use rusd_messages::{Index, MemberId};
use rusd_raft::Log;
use rusd_state::StateMachine;
use rusd_storage::engine::EngineError;
use std::path::Path;

/// Raises the format of the data directory around `store` durably. It is never lowered again.
pub fn require_format(store: &Path) -> Result<(), EngineError> {
    // The store is `member/snap/db`.
    let file = format_file(store.ancestors().nth(2).unwrap_or(store));
    let raised =
        file.read().and_then(
            |copies| match copies.texts().filter(|it| *it == FORMAT_4).count() {
                2 => Ok(()),
                _ => file.write(FORMAT_4),
            },
        );
    raised.map_err(|error| EngineError::io("data directory", &file.path(), "write", &error))
}

pub(super) fn mark(store: &Path, log: &Log, machine: &mut StateMachine) -> Result<(), EngineError> {
    require_format(store)?;
    machine.mark_for_raise(Index(log.last_index()))
}

/// Whether the only voter of a cluster starts on a copy of its files. The original may have served later revisions,
/// which no learner needs to have. A member beside other voters gets those revisions from them.
///
/// The witness is the only evidence, so the mark must be durable before the member rewrites the witness.
pub(super) fn is_sole_copy(data_dir: &DataDir, log: &Log, own: MemberId) -> bool {
    witness::is_original(&data_dir.store) == Some(false) && log.is_sole_voter(own)
}
