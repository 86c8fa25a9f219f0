//! A requested defragmentation ends the holds for slow watchers. It then waits for the removal of what they kept,
//! which it would otherwise copy.

use super::{Core, Effect};
use rusd_messages::Reply;
use rusd_proto::EtcdError;

/// It waits no longer than this for a removal that something else holds up, such as a download.
const PAUSE_MS_MAX: u64 = 3_000;

type Caller = Reply<Result<(), EtcdError>>;

#[derive(Default)]
pub(super) struct Defragmentations {
    waiting: Vec<Caller>,
    until_ms: u64,
}

impl Defragmentations {
    /// A step of the compaction has found or removed records.
    pub(super) fn note_progress(&mut self, now_ms: u64) {
        if !self.waiting.is_empty() {
            self.until_ms = now_ms + PAUSE_MS_MAX;
        }
    }
}

impl Core {
    pub(crate) fn request_defragmentation(&mut self, caller: Caller) {
        caller.wait_with(&mut self.defragmentations.waiting);
        if self.release_for_defragmentation() {
            self.defragmentations.note_progress(self.now_ms);
        }
    }

    /// The callers whose defragmentation begins now, after the writes in `effects`.
    pub(crate) fn due_defragmentations(&mut self, effects: &mut Vec<Effect>) -> Vec<Caller> {
        let Defragmentations { waiting, until_ms } = &mut self.defragmentations;
        let is_removing = self.now_ms < *until_ms && self.machine.compaction_pending().is_some();
        if waiting.is_empty() || is_removing {
            return Vec::new();
        }
        let due = std::mem::take(waiting);
        // Otherwise the copy would include records that a compaction has just removed.
        self.flush(effects);
        due
    }
}
