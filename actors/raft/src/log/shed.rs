//! Frees disk space at a start, before the replay needs it.

use super::{Append, Log, LogError, Truncated};

impl Log {
    /// Removes the entries through `applied`, which the storage must hold durably.
    /// To free more segments, it may copy up to `copy_bytes_max` of the remaining entries.
    pub fn shed(&mut self, applied: u64, copy_bytes_max: u64) -> Result<(), LogError> {
        let index = applied.min(self.vote.commit);
        let term = self.term(index)?.filter(|_| index > self.truncated.index);
        if let Some(term) = term {
            self.writer().write(&Append {
                truncate: Some(Truncated { index, term }),
                must_sync: true,
                ..Append::default()
            })?;
            self.load()?;
        }
        let writer = self.writer();
        match writer.entries_fit(copy_bytes_max) {
            true => writer.purge(),
            // The replay needs the space more. The truncation after it purges.
            false => Ok(()),
        }
    }
}
