//! Pages of records in order of revision, from the ring or from the engine.

use std::ops::ControlFlow;

use bytes::Bytes;
use rusd_proto::ids::Revision;

use super::ring::StoredRecord;
use super::shared::{Shared, damaged_key};
use crate::engine::{Direction, Engine, EngineError};
use crate::error::StorageResult;
use crate::record::{encode_tombstone, tombstone_event};
use crate::revision::RecordRevision;

/// Where a page may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PageEnd {
    /// Only between two revisions, as watchers need.
    Revision,
    /// Also inside a revision, so that the page has a bounded size.
    Record,
}

/// Records in order of revision.
#[derive(Debug)]
pub(super) struct Page {
    pub records: Vec<StoredRecord>,
    /// Where the next page begins.
    pub next: RecordRevision,
    bytes: usize,
}

impl Page {
    /// An empty page that reaches up to the revision `next`.
    fn before(next: Revision) -> Self {
        Self {
            records: Vec::new(),
            next: RecordRevision { main: next, sub: 0 },
            bytes: 0,
        }
    }

    /// Ends the page before `revision` if it is full and may end there.
    fn end_before(
        &mut self,
        revision: RecordRevision,
        bytes_max: usize,
        end: PageEnd,
    ) -> ControlFlow<()> {
        let may_end =
            |last: &StoredRecord| end == PageEnd::Record || last.revision.main != revision.main;
        if self.bytes > bytes_max && self.records.last().is_some_and(may_end) {
            self.next = revision;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn push(
        &mut self,
        revision: RecordRevision,
        tombstone: bool,
        event: Bytes,
        stored_bytes: usize,
    ) {
        self.bytes += stored_bytes;
        self.records.push(StoredRecord {
            revision,
            tombstone,
            event,
        });
    }
}

impl Shared {
    /// The records from `from` through the revision `through`, until about `bytes_max`.
    pub(super) fn page(
        &self,
        from: RecordRevision,
        through: Revision,
        bytes_max: usize,
        end: PageEnd,
    ) -> StorageResult<Page> {
        let ring = self.ring.read();
        let Some((listed, next)) = ring.page(from.main, through, bytes_max) else {
            // Whatever is older than the ring has been written, now and later.
            let through = through.min(ring.first_main().previous());
            drop(ring);
            return self.with_engine(|engine| scan_page(engine, from, through, bytes_max, end))?;
        };
        // A page of the ring ends with the first revision that has bulk deletes.
        let bulk_deletes = match listed.last() {
            Some(last) => ring.bulk_deletes(last.revision.main),
            None => Vec::new(),
        };
        drop(ring);
        let mut page = Page::before(next);
        if bulk_deletes.is_empty() {
            page.records = listed;
            return Ok(page);
        }
        for record in listed.into_iter().filter(|record| record.revision >= from) {
            if let Some(bulk) = bulk_deletes
                .iter()
                .find(|bulk| bulk.end() == record.revision)
            {
                let skip = (from.max(bulk.first).sub - bulk.first.sub).cast_unsigned();
                let flow = bulk.visit(skip, &mut |revision, key| {
                    page.end_before(revision, bytes_max, end)?;
                    let encoded = encode_tombstone(key, revision.main.0);
                    page.push(revision, true, encoded.event, encoded.stored_bytes);
                    ControlFlow::Continue(())
                });
                if flow.is_break() {
                    break;
                }
            }
            page.records.push(record);
        }
        Ok(page)
    }
}

/// One page straight from an engine. The outer result is the engine's, the inner one is about what it holds.
fn scan_page(
    engine: &dyn Engine,
    from: RecordRevision,
    through: Revision,
    bytes_max: usize,
    end: PageEnd,
) -> Result<StorageResult<Page>, EngineError> {
    let (start, length) = from.engine_key(false);
    let beyond = RecordRevision::engine_floor(through.next());
    let mut page = Page::before(through.next());
    let mut damage = None;
    engine.scan(
        &start[..length],
        &beyond,
        Direction::Forward,
        &mut |key, value| {
            let Some((revision, tombstone)) = RecordRevision::from_engine_key(key) else {
                damage = Some(damaged_key(key));
                return ControlFlow::Break(());
            };
            page.end_before(revision, bytes_max, end)?;
            let event = if tombstone {
                tombstone_event(value, revision.main.0)
            } else {
                Bytes::copy_from_slice(value)
            };
            page.push(revision, tombstone, event, value.len());
            ControlFlow::Continue(())
        },
    )?;
    Ok(damage.map_or(Ok(page), Err))
}
