//! Whether this member takes more entries from its peers. They may be etcd, or have more memory.

use super::Core;
use raft::eraftpb::{Message, MessageType};
use rusd_proto::EtcdError;

impl Core {
    /// Whether the shell should stop reading the leader's entries, because the disk or the state machine is behind.
    /// That ends without any further message.
    pub fn is_backlogged(&self) -> bool {
        let unapplied = self.gate.committed().0.saturating_sub(self.applied.0);
        self.unwritten_bytes() >= self.config.budget.write_batch
            || unapplied > self.config.budget.unapplied_entries as u64
    }

    /// Whether this message is dropped.
    pub(super) fn has_no_room_for(&self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgPropose => self.is_flooded(),
            MessageType::MsgAppend => {
                !message.entries.is_empty()
                    && (self.cells.disk.appends_paused.get() || self.outruns_engine())
            }
            _ => false,
        }
    }

    /// Whether a paused log keeps this member from campaigning. Call it once per heartbeat. When the pause begins, it
    /// fails the requests in flight, because this member would not see their outcome.
    pub(super) fn disk_is_full(&mut self) -> bool {
        let disk = &self.cells.disk;
        let is_paused =
            disk.appends_paused.get() && (!self.is_sole_voter() || disk.lacks_files.get());
        if !std::mem::replace(&mut self.was_paused, is_paused) && is_paused {
            self.proposals.fail_all(&EtcdError::Timeout);
            self.reads.fail_all(&EtcdError::Unhealthy);
        }
        is_paused
    }

    /// Whether more entries could fill the disk before the engine has persisted these. The leader sends them again.
    /// Only committed entries count, because the others may need a further append to commit.
    fn outruns_engine(&self) -> bool {
        let bytes = (self.kept_log.sizes).unpersisted_through(self.gate.committed());
        (self.cells.disk.plan().unpersisted_bytes_max).is_some_and(|bytes_max| bytes > bytes_max)
    }

    /// Whether forwarded proposals are dropped. They cannot wait, because acknowledgements follow on their stream.
    fn is_flooded(&self) -> bool {
        self.unwritten_bytes().max(self.gate.uncommitted_bytes())
            >= 2 * self.config.budget.uncommitted
    }

    /// The entries that wait for the next write.
    fn unwritten_bytes(&self) -> usize {
        self.gate.taken().1 + self.collecting.entry_bytes
    }
}
