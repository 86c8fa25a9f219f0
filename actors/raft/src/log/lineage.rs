//! The stored [`Lineage`]. Earlier releases ignore its key.

use super::state::LINEAGE_KEY;
use super::{Append, Log, LogError, REGION};
use rusd_messages::lineage::{Lineage, Span};
use rusd_messages::{Index, Term};

impl Log {
    /// The stored lineage. It is empty in a log of an earlier release.
    pub fn lineage(&self) -> Result<Lineage, LogError> {
        Lineage::from_bytes(&self.engine.get(REGION, LINEAGE_KEY).unwrap_or_default())
            .ok_or_else(|| LogError::damaged(&self.config.dir, "its term history cannot be read"))
    }

    /// Whether the log is as a restore has left it, if there is a storage with data. No member has started on it.
    pub fn is_as_restored(&self) -> Result<bool, LogError> {
        Ok(self.incarnation.number == 0 && self.term(self.last_index)? == Some(1))
    }

    /// Stores the [fingerprint](Lineage::fingerprint) of the restored data, before the first start.
    pub fn note_restore(&self, fingerprint: u64) -> Result<(), LogError> {
        let (mut lineage, last) = (Lineage::default(), self.last_index);
        lineage.extend(Span::new(1, last, last, fingerprint));
        let append = Append {
            vote: Some(self.vote),
            lineage: Some(Box::new(lineage)),
            must_sync: true,
            ..Append::default()
        };
        self.writer().write(&append)
    }

    /// Stores or removes the [mark of a copy](Lineage::copy), before Raft runs.
    pub fn set_copy(&self, copy: Option<u32>) -> Result<(), LogError> {
        let lineage = self.lineage()?;
        let append = Append {
            vote: Some(self.vote),
            lineage: Some(Box::new(Lineage { copy, ..lineage })),
            must_sync: true,
            ..Append::default()
        };
        self.writer().write(&append)
    }

    /// Prepares for a state from a peer, before Raft runs. `source` is that peer's lineage. False, and nothing changes,
    /// if the state provably lacks an entry that this member has committed.
    pub fn adopt_lineage(
        &self,
        source: &Lineage,
        index: Index,
        term: Term,
    ) -> Result<bool, LogError> {
        let (mut own, last) = (self.lineage()?, self.vote.commit);
        if let Some(term) = self.term(last)? {
            own.extend(Span::new(term, last, last, 0));
        }
        let Some(next) = own.after_snapshot(source, index, term) else {
            return Ok(false);
        };
        if self.term(index.0)? != Some(term.0) {
            let append = Append {
                lineage: Some(Box::new(next)),
                must_sync: true,
                ..Append::default()
            };
            self.writer().write(&append)?;
        }
        Ok(true)
    }
}
