//! Truncated entries that raft-engine has brought back.
//!
//! A purge copies entries to the rewrite queue, and a later truncation leaves those copies there. raft-engine forgets
//! the truncation once its segment is purged, and finds the copies again when it opens. The truncation point in the
//! log's own state decides which entries count.

use super::{Append, Log, LogError, REGION, StableEntries, Truncated};

impl Log {
    /// The last entry that continues the log after `truncated`, or that point itself.
    pub(super) fn last_index_after(&self, truncated: Truncated) -> Result<u64, LogError> {
        let Some(last) = self.engine.last_index(REGION) else {
            return Ok(truncated.index);
        };
        if !self.has_revived(truncated) {
            return Ok(last);
        }
        // An entry of an older term is from before a snapshot replaced the log.
        let next_term = self.entries().term(truncated.index.saturating_add(1))?;
        Ok(match next_term {
            Some(term) if term >= truncated.term => last,
            _ => truncated.index,
        })
    }

    /// Repeats the truncation if that is needed. raft-engine would otherwise serve the entries to the backup, and panic
    /// at an append that does not follow them.
    pub(super) fn remove_revived(&self) -> Result<(), LogError> {
        if !self.has_revived(self.truncated) {
            return Ok(());
        }
        self.writer().write(&Append {
            truncate: Some(self.truncated),
            resets: self.last_index == self.truncated.index,
            must_sync: true,
            ..Append::default()
        })
    }

    fn has_revived(&self, truncated: Truncated) -> bool {
        let first = self.engine.first_index(REGION);
        first.is_some_and(|first| first <= truncated.index)
    }
}
