//! Reading ahead for entries that are about to be applied.

use super::Core;
use rusd_messages::Reply;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_state::kv::prefetch::Prefetch;

impl Core {
    /// Reads, in one batch, the records that applying these entries will read one by one. Returns how many. It decodes
    /// each entry once more, so it pays only while reads miss the engine's cache.
    pub fn prefetch(&self, entries: &[CommittedEntry]) -> usize {
        let is_watched = self.hub.wants_events() && self.hub.wants_previous();
        let mut prefetch = Prefetch::new(self.machine.keys(), is_watched);
        for entry in entries
            .iter()
            .filter(|entry| entry.kind == EntryKind::Request)
        {
            prefetch.add(
                &entry.data,
                entry.reply.as_ref().is_some_and(Reply::is_wanted),
            );
        }
        prefetch.read()
    }
}
