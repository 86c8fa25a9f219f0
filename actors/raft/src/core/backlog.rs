//! Whether this member takes more entries from its peers. They may be etcd, or have more memory.

use super::Core;
use raft::eraftpb::{Message, MessageType};

impl Core {
    /// Whether the shell should stop reading the leader's entries, because the disk or the state machine is behind.
    /// That ends without any further message.
    pub fn is_backlogged(&self) -> bool {
        let unapplied = self.gate.committed().0.saturating_sub(self.applied.0);
        self.unwritten_bytes() >= self.bounds.write_batch_bytes
            || unapplied > self.bounds.unapplied_entries as u64
    }

    /// Whether this message is dropped.
    pub(super) fn has_no_room_for(&self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgPropose => self.is_flooded(),
            MessageType::MsgAppend => !message.entries.is_empty() && self.outruns_engine(),
            _ => false,
        }
    }

    /// Whether more entries could fill the disk before the engine has persisted these. The leader sends them again.
    /// Only committed entries count, because the others may need a further append to commit.
    fn outruns_engine(&self) -> bool {
        let bytes = self.unpersisted.bytes_through(self.gate.committed());
        (self.status.unpersisted_bytes_max()).is_some_and(|bytes_max| bytes > bytes_max)
    }

    /// Whether forwarded proposals are dropped. They cannot wait, because acknowledgements follow on their stream.
    fn is_flooded(&self) -> bool {
        self.unwritten_bytes().max(self.gate.uncommitted_bytes())
            >= 2 * self.bounds.uncommitted_bytes
    }

    /// The entries that wait for the next write.
    fn unwritten_bytes(&self) -> usize {
        self.gate.taken().1 + self.collecting.entry_bytes
    }
}
