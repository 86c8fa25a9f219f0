//! Decides when a note records how far the log has reached. Without it, an archive that has lost the end of its log
//! would look like that of a cluster which stopped earlier.

use super::{Core, State};
use rusd_backup_archive::Base;

/// Positions are a timeline and an index.
#[derive(Default)]
pub(super) struct Reach {
    /// Of this process's last note.
    noted: (u32, u64),
    /// Of its last base snapshot.
    base: (u32, u64),
    due_ms: u64,
}

impl Core {
    /// The position after which the next log object gets a note. The first object after a base snapshot gets one, then
    /// one in each heartbeat, and the last before a stop.
    pub(super) fn notes_after(&self) -> Option<(u32, u64)> {
        let Reach {
            noted,
            base,
            due_ms,
        } = self.reach;
        let is_due = noted <= base || self.now_ms >= due_ms || self.is_stopping;
        is_due.then_some(noted.max(base))
    }

    pub(super) fn take_noted(&mut self, position: (u32, u64)) {
        (self.reach.noted, self.reach.due_ms) = (position, self.now_ms + self.heartbeat_ms());
    }

    pub(super) fn note_after_base(&mut self, base: Base) {
        self.reach.base = (base.timeline, base.point.index);
        // The log may have passed the base snapshot during its upload.
        let tip = self.head.map(|it| (it.timeline, it.tip.point.index));
        let is_passed = self.notes_after().is_some_and(|after| tip > Some(after));
        if let State::Uploading(uploader) = &mut self.state {
            uploader.needs_idle |= is_passed;
        }
    }
}
