//! Frees disk space at a start, before the replay needs it.

use super::{Append, Log, LogError, Truncated};

impl Log {
    /// Removes the entries through `applied`, which the storage must hold durably.
    pub fn shed(&mut self, applied: u64) -> Result<(), LogError> {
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
        // The disk monitor does not run yet.
        let free_bytes = fs2::available_space(&writer.dir).unwrap_or(0);
        match writer.entries_fit(free_bytes / 4) {
            true => writer.purge(),
            // The replay needs the space more. The truncation after it purges.
            false => Ok(()),
        }
    }
}
