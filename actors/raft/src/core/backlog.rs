//! Whether this member takes more entries from its peers. They may be etcd, or have more memory.

use super::Core;

impl Core {
    /// Whether the shell should stop reading the leader's entries, because the disk or the state machine is behind.
    /// That ends without any further message.
    pub fn is_backlogged(&self) -> bool {
        let unapplied = self.gate.committed().0.saturating_sub(self.applied.0);
        self.unwritten_bytes() >= self.bounds.write_batch_bytes
            || unapplied > self.bounds.unapplied_entries as u64
    }

    /// Whether forwarded proposals are dropped. They cannot wait, because acknowledgements follow on their stream.
    pub(super) fn is_flooded(&self) -> bool {
        self.unwritten_bytes().max(self.gate.uncommitted_bytes())
            >= 2 * self.bounds.uncommitted_bytes
    }

    /// The entries that wait for the next write.
    fn unwritten_bytes(&self) -> usize {
        self.gate.taken().1 + self.collecting.entry_bytes
    }
}
