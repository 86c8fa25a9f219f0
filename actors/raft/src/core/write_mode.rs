//! Which thread writes an append batch.
//!
//! A sole voter's batches are written and synced by the Raft thread itself: it saves the two hops to the writer thread
//! and back, and while it blocks the mailbox collects the next batch just as well. Measured on two cores and ext4,
//! callers in a closed loop, writer thread against Raft thread, median latency in microseconds: 1 caller 192 to 165, 16
//! callers 305 to 226, 64 callers 380 to 300, 256 and 1000 callers alike; CPU per proposal 123 to 103 at 1 caller, 4.7
//! to 3.9 at 64. Large batches take long enough for their encoding to be worth a second thread.
//!
//! With other voters, the writer thread writes every batch, so that a stalled disk cannot block Raft. A follower waits
//! for a very fast disk (`log/brief_wait.rs`). A leader does not, because its messages are in flight meanwhile.

use super::Core;
use crate::limits;
use crate::log::Append;

/// See the module.
pub(crate) enum WriteMode {
    /// The Raft thread writes it.
    Inline,
    /// The writer thread writes it, and the Raft thread waits briefly.
    Awaited,
    /// The writer thread writes it, and reports that in a message.
    Queued,
}

impl Core {
    pub(crate) fn write_mode(&self, append: &Append) -> WriteMode {
        let bytes_max = match self.config.inline_append {
            true => limits::INLINE_BYTES_MAX,
            false => 0,
        };
        // Only the writer thread can have segments removed.
        let fits = append.entry_bytes <= bytes_max && append.truncate.is_none();
        match self.is_sole_voter() {
            true if fits => WriteMode::Inline,
            false if fits && !self.gate.leads() => WriteMode::Awaited,
            _ => WriteMode::Queued,
        }
    }
}
