//! Raises of the revision, and the gaps that they leave in the history.
//!
//! A raise writes an empty record at the new revision, as `etcdutl snapshot restore --bump-revision` does. That record
//! is the only trace of the gap, which reaches down to the record before it. So snapshots, checkpoints and backups
//! carry a gap without a format of their own.
//!
//! The store treats a revision in a gap as etcd does: it has the keys of the revision before the gap. Only a handler
//! that answers a client asks for [`ReadView::gap_end`]. The result of a log entry thus never depends on a gap.

use bytes::Bytes;
use rusd_proto::ids::Revision;

use super::{COUNT_MAX, Change, ChangeKind, FIRST_REVISION, MvccStore, ReadView};
use crate::revision::RecordRevision;

/// The revisions between `after` and `end`, without both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    after: Revision,
    end: Revision,
}

/// Finds the gaps among the records of a store that is opened.
pub(super) struct GapFinder {
    compacted: Revision,
    /// A gap that is found next begins after this revision.
    newest: Revision,
    pub(super) found: Vec<Gap>,
}

impl GapFinder {
    pub(super) fn new(compacted: Revision) -> Self {
        Self {
            compacted,
            // The compacted revision has a record, unless it lies in a gap itself.
            newest: compacted.previous().max(FIRST_REVISION),
            found: Vec::new(),
        }
    }

    /// Takes the records in order of revision, or in order of key, where the empty ones come first.
    pub(super) fn note(&mut self, main: Revision, is_empty: bool) {
        if is_empty && main > self.compacted {
            let (after, end) = (self.newest, main);
            self.found.push(Gap { after, end });
        } else if let Some(gap) = self.found.iter_mut().find(|it| main < it.end) {
            gap.after = gap.after.max(main);
        }
        self.newest = self.newest.max(main);
    }
}

impl MvccStore {
    /// Moves the revision up to `to`, and changes no key. False, and nothing changes, if `to` is not above the revision
    /// or is beyond what a store can count to.
    #[must_use]
    pub fn raise(&mut self, to: Revision) -> bool {
        if to <= self.revision || to.0 > COUNT_MAX {
            return false;
        }
        let revision = RecordRevision { main: to, sub: 0 };
        let change = Change {
            key: Bytes::new(),
            kind: ChangeKind::Put,
            record: Bytes::new(),
            revision,
            previous: self.index.put_record(b"", revision, false, |_, _| 0),
        };
        self.write_record(&change);
        self.shared.ring.write().push(&[change]);
        let after = std::mem::replace(&mut self.revision, to);
        let mut gaps = self.shared.gaps.write();
        gaps.retain(|it| it.end > self.compacted);
        gaps.push(Gap { after, end: to });
        true
    }
}

impl ReadView {
    /// If a raise has skipped `revision`, the revision to which it has raised the store.
    pub fn gap_end(&self, revision: Revision) -> Option<Revision> {
        if revision <= FIRST_REVISION || revision >= self.revision {
            return None;
        }
        let gaps = self.shared.gaps.read();
        let around = gaps.iter().find(|it| revision < it.end);
        around.filter(|it| it.after < revision).map(|it| it.end)
    }

    /// Whether the history has a raise that no compaction has reached.
    pub fn has_gaps(&self) -> bool {
        let gaps = self.shared.gaps.read();
        gaps.iter().any(|it| it.end > self.compacted)
    }
}
