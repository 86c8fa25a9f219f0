//! Marks a Raft log that is a copy, so that its member does not vote on old knowledge. Raft removes the mark once the
//! member's start is committed. `--vote-from-copy` removes the one mark that it names.

use super::{DataDir, witness};
use rusd_messages::MemberId;
use rusd_messages::lineage::CopyId;
use rusd_raft::{Log, LogError};
use tracing::warn;

/// The witness is the only evidence, so call this before the member rewrites the witness.
pub(super) fn update(
    dir: &DataDir,
    log: &Log,
    own: MemberId,
    overruled: &[String],
) -> Result<(), LogError> {
    // The votes are in the log. A storage that was moved alone has lost none.
    let is_original = witness::is_original(&dir.log).or_else(|| witness::is_original(&dir.store));
    let is_copy = is_original == Some(false) && log.configured_members().any(|it| it != own);
    match log.lineage()?.copy.map(CopyId) {
        Some(id) if overruled.contains(&id.to_string()) => {
            warn!(
                %id,
                "--vote-from-copy lets this member vote although its files are a copy. Writes that were acknowledged \
                 after the copy was made can be lost"
            );
            log.set_copy(None)
        }
        None if is_copy => {
            warn!(
                "the Raft log is a copy. This member does not vote until it has caught up with a leader, or until \
                 every voter has reported its last entry"
            );
            log.set_copy(Some(rand::random()))
        }
        _ => Ok(()),
    }
}
