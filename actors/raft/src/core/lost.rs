//! A member that has lost data: it has forgotten whom it voted for and what it acknowledged. It may do neither again,
//! or the cluster would lose what others were promised. It says nothing more, notes why, so that the next start is
//! refused too, and ends.

use super::{Core, Effect};
use crate::log::state::FORK_NOTE;
use rusd_messages::Index;
use thiserror::Error;

/// How it is known that this member has lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LostData {
    /// Its leader knows that it had more.
    #[error(
        "this member acknowledged the committed entry {committed}, but its Raft log ends at entry {last}"
    )]
    Entries {
        /// What is committed.
        committed: Index,
        /// What there is.
        last: Index,
    },
    /// The others know an incarnation that cannot have gone before this one.
    #[error(
        "the other members recorded a run of this member that its data directory does not contain"
    )]
    Incarnation,
}

impl Core {
    /// Takes note that this member has lost data.
    pub fn lost_data(&mut self, lost: LostData) {
        if self.lost.is_none() {
            self.lost = Some(lost);
            self.collecting.lost = Some(self.loss_note(lost));
            self.collecting.must_sync = true;
            self.after_persist.clear();
            self.status.set_reads_are_local(false);
            self.status.set_lease_expiry(None);
        }
    }

    /// What the log records. A fork has its own note, because its data must not be replaced.
    pub(crate) fn loss_note(&self, lost: LostData) -> String {
        match self.status.fork() {
            Some(evidence) => format!("{FORK_NOTE}{evidence}"),
            None => lost.to_string(),
        }
    }

    /// Writes the note, and what was under way before it.
    pub(super) fn end_for_good(&mut self, lost: LostData, effects: &mut Vec<Effect>) {
        self.release_append(effects);
        if !self.is_writing() {
            effects.push(Effect::LostData(lost));
        }
    }
}
