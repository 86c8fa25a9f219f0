//! The ring of recent records.
//!
//! Records that the engine does not have yet are served from here, and some MiB of those it has: a key that was just
//! written is likely to be read, and watchers that fell behind catch up from here without a scan.
//!
//! Every revision has at least one record, so the ring knows where each revision begins and finds a record in O(1).
//! While the ring spans the gap of a [raise](super::gaps), it uses a binary search instead.
//! The tombstones of bulk deletes are not among the records. They leave gaps in the sub revisions.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use rusd_proto::ids::Revision;

use super::BulkDelete;
use super::Change;
use super::ChangeKind;
use crate::revision::RecordRevision;

/// What an entry costs besides its record.
const ENTRY_BYTES: usize = size_of::<StoredRecord>() + 64;

/// A record as history has it.
#[derive(Clone, Debug)]
pub(super) struct StoredRecord {
    pub revision: RecordRevision,
    pub tombstone: bool,
    /// As events carry it.
    pub event: Bytes,
}

#[derive(Debug)]
pub(super) struct Ring {
    records: VecDeque<StoredRecord>,
    /// For each revision from `first_main` on, the number of its first record, counted from the first ever pushed.
    starts: VecDeque<u64>,
    first_main: Revision,
    /// The revision of the newest raise, or 0.
    raised_to: Revision,
    /// In order. Each stays only until the engine has it, because it holds an old version of the index.
    bulk_deletes: VecDeque<Arc<BulkDelete>>,
    /// How many records have left.
    popped: u64,
    bytes: usize,
    pub(super) bytes_max: usize,
    /// The engine has every record up to this revision.
    written: Revision,
}

impl Ring {
    /// An empty ring of a store whose newest revision is `revision`.
    pub(super) fn new(revision: Revision, bytes_max: usize) -> Self {
        Self {
            records: VecDeque::new(),
            starts: VecDeque::new(),
            first_main: revision.next(),
            raised_to: Revision(0),
            bulk_deletes: VecDeque::new(),
            popped: 0,
            bytes: 0,
            bytes_max,
            written: revision,
        }
    }

    /// The oldest revision in the ring; the next one if it is empty.
    pub(super) fn first_main(&self) -> Revision {
        self.first_main
    }

    /// The revision after the newest one.
    fn next_main(&self) -> Revision {
        let newest = self.records.back();
        newest.map_or(self.first_main, |it| it.revision.main.next())
    }

    /// Adds the next revision, or the record of a raise.
    pub(super) fn push(&mut self, changes: &[Change]) {
        match changes {
            [raise] if raise.record.is_empty() => {
                self.raised_to = raise.revision.main;
                if self.records.is_empty() {
                    self.first_main = self.raised_to;
                }
            }
            _ => debug_assert_eq!(
                changes.first().map(|first| first.revision.main),
                Some(self.next_main())
            ),
        }
        self.starts
            .push_back(self.popped + self.records.len() as u64);
        for change in changes {
            self.bytes += change.record.len() + ENTRY_BYTES;
            self.records.push_back(StoredRecord {
                revision: change.revision,
                tombstone: change.kind == ChangeKind::Delete,
                event: change.record.clone(),
            });
        }
    }

    /// Adds the bulk deletes of the revision that was pushed last.
    pub(super) fn push_bulk_deletes(&mut self, bulk_deletes: Vec<Arc<BulkDelete>>) {
        self.bulk_deletes.extend(bulk_deletes);
    }

    /// The bulk deletes of a revision.
    pub(super) fn bulk_deletes(&self, main: Revision) -> Vec<Arc<BulkDelete>> {
        let all = self.bulk_deletes.iter();
        all.filter(|bulk| bulk.first.main == main)
            .cloned()
            .collect()
    }

    /// The record of a revision.
    pub(super) fn get(&self, revision: RecordRevision) -> Option<&StoredRecord> {
        let at = self
            .start_of(revision.main)?
            .checked_add(usize::try_from(revision.sub).ok()?)?;
        match self.records.get(at) {
            Some(record) if record.revision == revision => Some(record),
            _ if self.bulk_deletes.is_empty() => None,
            _ => {
                let found = self
                    .records
                    .binary_search_by_key(&revision, |record| record.revision);
                self.records.get(found.ok()?)
            }
        }
    }

    /// Where the records of `main` begin; `None` if the ring does not have it. In a gap, where those after it begin.
    fn start_of(&self, main: Revision) -> Option<usize> {
        if self.first_main < self.raised_to {
            let at = self.records.partition_point(|it| it.revision.main < main);
            return (main >= self.first_main && at < self.records.len()).then_some(at);
        }
        let at = usize::try_from(main.0.checked_sub(self.first_main.0)?).ok()?;
        self.starts
            .get(at)
            .map(|start| (start - self.popped) as usize)
    }

    /// The records of `from..=through`, whole revisions, until `bytes_max` are exceeded, and the revision after
    /// them. The page ends with the first revision that has bulk deletes, and lacks their tombstones. `None` if the
    /// ring does not reach back to `from`.
    pub(super) fn page(
        &self,
        from: Revision,
        through: Revision,
        bytes_max: usize,
    ) -> Option<(Vec<StoredRecord>, Revision)> {
        if from < self.first_main {
            return None;
        }
        let mut bulk_mains = self.bulk_deletes.iter().map(|bulk| bulk.first.main);
        let through = through.min(bulk_mains.find(|main| *main >= from).unwrap_or(through));
        let mut page: Vec<StoredRecord> = Vec::new();
        let mut bytes = 0;
        for record in self
            .start_of(from)
            .into_iter()
            .flat_map(|start| self.records.range(start..))
        {
            let main = record.revision.main;
            let starts_revision = page.last().is_some_and(|last| last.revision.main != main);
            if main > through {
                break;
            }
            if starts_revision && bytes > bytes_max {
                return Some((page, main));
            }
            bytes += record.event.len();
            page.push(record.clone());
        }
        Some((page, through.next()))
    }

    /// The engine has everything up to `main`. Returns the bulk deletes that leave the ring.
    pub(super) fn wrote(&mut self, main: Revision) -> Vec<Arc<BulkDelete>> {
        self.written = self.written.max(main);
        let count = self
            .bulk_deletes
            .partition_point(|bulk| bulk.first.main <= main);
        let written: Vec<_> = self.bulk_deletes.drain(..count).collect();
        self.trim(written.last().map_or(Revision(0), |bulk| bulk.first.main));
        written
    }

    /// Removes the oldest written revisions while the ring is too large, and all through `through`.
    fn trim(&mut self, through: Revision) {
        while (self.bytes > self.bytes_max || self.first_main <= through)
            && self.first_main <= self.written
            && !self.starts.is_empty()
        {
            self.starts.pop_front();
            let next = self
                .starts
                .front()
                .copied()
                .unwrap_or(self.popped + self.records.len() as u64);
            while self.popped < next {
                if let Some(record) = self.records.pop_front() {
                    self.bytes -= record.event.len() + ENTRY_BYTES;
                }
                self.popped += 1;
            }
            let oldest = self.records.front().map(|it| it.revision.main);
            self.first_main = oldest.unwrap_or(self.first_main.next());
        }
    }

    /// Panics unless the ring holds every change of the revisions from its first to `newest`, without a gap, and no
    /// more of what the engine has than it may.
    pub(super) fn check(&self, newest: Revision) {
        let mut expected = RecordRevision {
            main: self.first_main,
            sub: 0,
        };
        let mut starts = self.starts.iter();
        let (mut bytes, mut written_bytes) = (0, 0);
        for (at, record) in (self.popped..).zip(&self.records) {
            if record.revision.main != expected.main || at == self.popped {
                assert!(
                    record.revision.main <= expected.main.next() || record.event.is_empty(),
                    "a gap in the ring without a raise"
                );
                expected = RecordRevision {
                    main: record.revision.main.max(self.first_main),
                    sub: 0,
                };
                let start = self.start_of(expected.main);
                assert_eq!(
                    start,
                    Some((at - self.popped) as usize),
                    "where a revision begins"
                );
                assert_eq!(starts.next(), Some(&at), "a gap in the ring");
            }
            if let Some(bulk) = self.bulk_deletes.iter().find(|bulk| bulk.first == expected) {
                expected = bulk.end();
            }
            assert_eq!(record.revision, expected, "a change is missing in the ring");
            expected.sub += 1;
            bytes += record.event.len() + ENTRY_BYTES;
            if record.revision.main <= self.written {
                written_bytes = bytes;
            }
        }
        assert_eq!(
            starts.next(),
            None,
            "a revision without changes in the ring"
        );
        assert_eq!(bytes, self.bytes, "bytes of the ring");
        assert_eq!(
            self.next_main(),
            newest.next(),
            "the ring ends at the newest revision"
        );
        assert!(
            written_bytes <= self.bytes_max,
            "the ring outgrows its bound"
        );
    }

    /// The engine has every record up to this revision.
    pub(super) fn written(&self) -> Revision {
        self.written
    }

    /// Memory of the ring.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;

    fn change(main: i64, sub: i64, bytes: usize) -> Change {
        Change {
            key: Bytes::new(),
            kind: ChangeKind::Put,
            record: vec![b'x'; bytes].into(),
            revision: RecordRevision {
                main: Revision(main),
                sub,
            },
            previous: None,
        }
    }

    fn push(ring: &mut Ring, main: i64, count: i64, bytes: usize) {
        let changes: Vec<Change> = (0..count).map(|sub| change(main, sub, bytes)).collect();
        ring.push(&changes);
    }

    fn mains(page: Option<(Vec<StoredRecord>, Revision)>) -> (Vec<i64>, i64) {
        let (records, next) = page.unwrap();
        (
            records
                .iter()
                .map(|record| record.revision.main.0)
                .collect(),
            next.0,
        )
    }

    #[test]
    fn what_the_engine_lacks_never_leaves() {
        let mut ring = Ring::new(Revision(1), 2 * (10 + ENTRY_BYTES));
        for main in 2..=6 {
            push(&mut ring, main, 1, 10);
        }
        assert_eq!(ring.first_main(), Revision(2));
        ring.wrote(Revision(3));
        assert_eq!(ring.first_main(), Revision(4));
        ring.wrote(Revision(6));
        assert_eq!(ring.first_main(), Revision(5));
        assert!(
            ring.get(RecordRevision {
                main: Revision(4),
                sub: 0
            })
            .is_none()
        );
        assert!(
            ring.get(RecordRevision {
                main: Revision(5),
                sub: 0
            })
            .is_some()
        );
        assert!(
            ring.get(RecordRevision {
                main: Revision(5),
                sub: 1
            })
            .is_none()
        );
        assert!(
            ring.get(RecordRevision {
                main: Revision(7),
                sub: 0
            })
            .is_none()
        );
    }

    #[test]
    fn w_12_pages_hold_whole_revisions() {
        let mut ring = Ring::new(Revision(1), 1 << 20);
        push(&mut ring, 2, 3, 10);
        push(&mut ring, 3, 1, 10);
        push(&mut ring, 4, 2, 10);
        assert_eq!(
            mains(ring.page(Revision(2), Revision(4), 5)),
            (vec![2, 2, 2], 3)
        );
        assert_eq!(
            mains(ring.page(Revision(3), Revision(4), 15)),
            (vec![3, 4, 4], 5)
        );
        assert_eq!(
            mains(ring.page(Revision(2), Revision(3), 1000)),
            (vec![2, 2, 2, 3], 4)
        );
        assert_eq!(
            mains(ring.page(Revision(5), Revision(4), 1000)),
            (vec![], 5)
        );
        assert!(ring.page(Revision(1), Revision(4), 1000).is_none());
        assert!(ring.bytes() > 60);
    }
}
