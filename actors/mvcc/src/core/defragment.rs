//! A requested defragmentation ends the holds for slow watchers. It then waits for slow readers, as a physical
//! compaction does, and for the removal of what both kept. It would otherwise copy deleted values.
//!
//! A caller often gives up long before that. Nobody is told of a success then, so no reader is ended: the copy begins
//! when the readers have finished or the wait is over.

use super::history::WAIT_MS_MAX;
use super::{Core, Effect};
use rusd_messages::Reply;
use rusd_proto::EtcdError;

/// It waits no longer than this for a removal that something else holds up, such as the compaction's hash.
const PAUSE_MS_MAX: u64 = 3_000;

type Caller = Reply<Result<(), EtcdError>>;

#[derive(Default)]
pub(super) struct Defragmentations {
    waiting: Vec<Caller>,
    /// When the first of them asked.
    since_ms: u64,
    until_ms: u64,
    /// The pause begins anew when the readers are gone.
    has_readers: bool,
}

impl Defragmentations {
    /// Whether a caller still waits, and slow readers must end for it.
    pub(super) fn is_overdue(&self, now_ms: u64) -> bool {
        now_ms >= self.since_ms + WAIT_MS_MAX && self.waiting.iter().any(Reply::is_wanted)
    }

    /// A step of the compaction has found or removed records.
    pub(super) fn note_progress(&mut self, now_ms: u64) {
        if !self.waiting.is_empty() {
            self.until_ms = now_ms + PAUSE_MS_MAX;
        }
    }
}

impl Core {
    /// Queues a caller until [`due_defragmentations`](Self::due_defragmentations) returns it.
    pub fn request_defragmentation(&mut self, caller: Caller) {
        if self.defragmentations.waiting.is_empty() {
            self.defragmentations.since_ms = self.now_ms;
        }
        caller.wait_with(&mut self.defragmentations.waiting);
        if self.release_for_defragmentation() {
            self.defragmentations.note_progress(self.now_ms);
        }
    }

    /// The callers whose defragmentation begins now, after the writes in `effects`.
    pub fn due_defragmentations(&mut self, effects: &mut Vec<Effect>) -> Vec<Caller> {
        let (this, now_ms) = (&mut self.defragmentations, self.now_ms);
        if this.waiting.is_empty() {
            return Vec::new();
        }
        let is_pending = self.machine.compaction_pending().is_some();
        let has_readers = is_pending && self.machine.store().has_slow_readers();
        if std::mem::replace(&mut this.has_readers, has_readers) && !has_readers {
            this.note_progress(now_ms);
        }
        let waits = match has_readers {
            true => now_ms < this.since_ms + WAIT_MS_MAX || this.is_overdue(now_ms),
            false => is_pending && now_ms < this.until_ms,
        };
        if waits {
            return Vec::new();
        }
        let due = std::mem::take(this).waiting;
        // Otherwise the copy would include records that a compaction has just removed.
        self.flush(effects);
        due
    }
}
