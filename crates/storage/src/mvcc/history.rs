//! History, for watchers that catch up.

use rusd_proto::ids::Revision;

use super::page::{Page, PageEnd};
use super::ring::StoredRecord;
use super::view::ReadView;
use super::{Change, ChangeKind};
use crate::error::{StorageError, StorageResult};
use crate::record::Fields;
use crate::revision::{At, RecordRevision};

/// Says whether the changes of a key are wanted.
type Wanted<'a> = &'a dyn Fn(&[u8]) -> bool;

/// A page of history, whole revisions only (W-12).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryPage {
    /// Main revision and its changes, in order.
    pub changes: Vec<(Revision, Vec<Change>)>,
    /// Where the next page begins; beyond `through` when this was the last.
    pub next_revision: Revision,
}

impl ReadView {
    /// The changes of the revisions `from..=through` that this view has, until about `max_bytes` (at least one
    /// revision, whatever its size). With `with_previous` the records that were replaced count as well.
    ///
    /// [`Compacted`](StorageError::Compacted) if `from` lies below the compacted revision; that revision itself is
    /// still there (W-07). [`Superseded`](StorageError::Superseded) if compaction overtook the page. With
    /// `with_previous`, `previous` is filled where the record replaced is still retained (W-10).
    ///
    /// ```
    /// use rusd_proto::ids::{LeaseId, Revision};
    /// use rusd_storage::engine::Memory;
    /// use rusd_storage::{MvccOptions, MvccStore, RecordRevision};
    /// use std::sync::Arc;
    ///
    /// let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
    /// for value in [b"1", b"2"] {
    ///     let mut txn = store.begin();
    ///     txn.put(b"k", value, LeaseId::NONE);
    ///     txn.end();
    /// }
    /// store.publish();
    /// let page = store.views().load().history(Revision(3), Revision(3), 1 << 20, true)?;
    /// assert_eq!(page.next_revision, Revision(4));
    /// assert_eq!(page.changes[0].1[0].previous, Some(RecordRevision { main: Revision(2), sub: 0 }));
    /// # Ok::<(), rusd_storage::StorageError>(())
    /// ```
    pub fn history(
        &self,
        from: impl Into<Revision>,
        through: impl Into<Revision>,
        max_bytes: usize,
        with_previous: bool,
    ) -> StorageResult<HistoryPage> {
        self.history_from(from.into(), through.into(), max_bytes, with_previous, None)
    }

    /// As [`history`](Self::history), in memory that does not grow with the changes that nobody wants. A revision that
    /// does not fit in the page is left to the next page. If it is the first, the page has only that revision, and of
    /// it only the keys that are `wanted`. All other pages have every key.
    pub fn history_of(
        &self,
        from: Revision,
        through: Revision,
        max_bytes: usize,
        with_previous: bool,
        wanted: &dyn Fn(&[u8]) -> bool,
    ) -> StorageResult<HistoryPage> {
        self.history_from(from, through, max_bytes, with_previous, Some(wanted))
    }

    /// The `wanted` changes among about `max_bytes` of records from `from` on, and where the next part begins. Unlike a
    /// page, a part may end inside a revision. The caller has [pinned](super::Views::pin) what it reads.
    pub fn history_part(
        &self,
        from: RecordRevision,
        through: Revision,
        max_bytes: usize,
        with_previous: bool,
        wanted: &dyn Fn(&[u8]) -> bool,
    ) -> StorageResult<(Vec<Change>, RecordRevision)> {
        let page = self
            .shared
            .page(from, through, max_bytes, PageEnd::Record)?;
        let (mut changes, mut bytes) = (Vec::new(), 0);
        // The ring returns whole revisions.
        for record in page.records.into_iter().filter(|it| it.revision >= from) {
            if bytes > max_bytes {
                return Ok((changes, record.revision));
            }
            if wanted(&record.event[Fields::read(&record.event)?.key]) {
                bytes += record.event.len();
                changes.push(self.change(record, with_previous, &mut bytes)?);
            }
        }
        Ok((changes, page.next))
    }

    /// The records of a page of [`history_of`](Self::history_of).
    fn wanted_records(
        &self,
        first: RecordRevision,
        through: Revision,
        max_bytes: usize,
        wanted: Wanted<'_>,
    ) -> StorageResult<Page> {
        let read = |from, through| self.shared.page(from, through, max_bytes, PageEnd::Record);
        let mut page = read(first, through)?;
        let next = page.next.main;
        if next > first.main {
            page.records.retain(|record| record.revision.main < next);
            return Ok(page);
        }
        let mut kept = Vec::new();
        loop {
            for record in page.records.drain(..) {
                if wanted(&record.event[Fields::read(&record.event)?.key]) {
                    kept.push(record);
                }
            }
            if page.next.main > first.main {
                page.records = kept;
                return Ok(page);
            }
            page = read(page.next, first.main)?;
        }
    }

    fn history_from(
        &self,
        from: Revision,
        through: Revision,
        max_bytes: usize,
        with_previous: bool,
        wanted: Option<Wanted<'_>>,
    ) -> StorageResult<HistoryPage> {
        if from < self.compacted {
            return Err(StorageError::Compacted);
        }
        let from = from.max(Revision(1));
        let through = through.min(self.revision);
        if from > through {
            return Ok(HistoryPage {
                changes: Vec::new(),
                next_revision: from,
            });
        }
        let first = RecordRevision { main: from, sub: 0 };
        let found = match wanted {
            Some(wanted) => self.wanted_records(first, through, max_bytes, wanted)?,
            None => self
                .shared
                .page(first, through, max_bytes, PageEnd::Revision)?,
        };
        let mut page = HistoryPage {
            changes: Vec::new(),
            next_revision: found.next.main,
        };
        let mut previous_bytes = 0;
        for record in found.records {
            let main = record.revision.main;
            let is_next = page.changes.last().is_some_and(|(last, _)| *last != main);
            if is_next && previous_bytes > max_bytes {
                page.next_revision = main;
                break;
            }
            let change = self.change(record, with_previous, &mut previous_bytes)?;
            match page.changes.last_mut() {
                Some((last, changes)) if *last == main => changes.push(change),
                _ => page.changes.push((main, vec![change])),
            }
        }
        let floor = self.shared.pins.floor();
        if from < floor {
            return Err(StorageError::Superseded);
        }
        // What was looked up below the floor may have been gone already. Only the first revision can be affected.
        for (main, changes) in page
            .changes
            .iter_mut()
            .take_while(|(main, _)| *main <= floor)
        {
            debug_assert_eq!(*main, floor);
            changes.iter_mut().for_each(|change| change.previous = None);
        }
        Ok(page)
    }

    /// Adds the size of the record that was replaced to `previous_bytes`.
    fn change(
        &self,
        record: StoredRecord,
        with_previous: bool,
        previous_bytes: &mut usize,
    ) -> StorageResult<Change> {
        let key = record.event.slice(Fields::read(&record.event)?.key);
        let before = record.revision.main.previous();
        let previous = if with_previous && before >= self.compacted {
            self.index.get(&key, At::from(before)).map(|meta| {
                *previous_bytes += meta.record_bytes as usize;
                meta.mod_revision
            })
        } else {
            None
        };
        let kind = if record.tombstone {
            ChangeKind::Delete
        } else {
            ChangeKind::Put
        };
        Ok(Change {
            key,
            kind,
            record: record.event,
            revision: record.revision,
            previous,
        })
    }
}
