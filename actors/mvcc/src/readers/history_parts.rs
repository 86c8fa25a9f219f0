//! Reads one page of history on several threads.
//!
//! The sizes of revisions are unknown until they are read. So the last page gives an estimate of how many fit, and each
//! thread reads an equal share of those. The parts are joined up to the first gap, or until the page is full. A wrong
//! estimate wastes reads or shortens the page, but changes no event.
//!
//! A part has whole revisions with all their keys. Errors and oversized revisions are left to the sequential reader.

use crate::events::{self, event};
use bytes::Bytes;
use rusd_messages::reader::History;
use rusd_messages::watch::{Event, HistoryRevisions, RevisionEvents};
use rusd_proto::ids::Revision;
use rusd_state::kv::events::previous_of_all;
use rusd_storage::{Change, ReadAt, ReadView, RecordRevision, StorageResult};
use std::ops::Range;
use std::sync::Arc;

/// How many previous records are read together.
const PREVIOUS_BATCH: usize = 256;
/// A smaller part is not worth waking a thread.
const PART_BYTES_MIN: usize = 128 << 10;

/// The events of `changes`, which are in order of revision.
pub(super) fn events_of(
    view: &ReadView,
    changes: &[&Change],
    with_previous: bool,
) -> StorageResult<Vec<Event>> {
    let mut events = Vec::with_capacity(changes.len());
    for changes in changes.chunks(PREVIOUS_BATCH) {
        let previous = match with_previous {
            true => previous_of_all(view, changes)?,
            false => vec![None; changes.len()],
        };
        let pairs = changes.iter().zip(previous);
        events.extend(pairs.map(|(change, previous)| Event {
            // The hub may keep the page, and the change's key shares the whole record.
            key: Bytes::copy_from_slice(&change.key),
            ..event(change, previous)
        }));
    }
    Ok(events)
}

/// What a revision takes of a page: for each event, the larger of its record and the previous one.
fn page_bytes(revision: &RevisionEvents) -> usize {
    let bytes = |event: &Event| {
        let both = event
            .encoded_with_previous
            .as_ref()
            .map_or(0, |it| it.len());
        event
            .encoded
            .len()
            .max(both.saturating_sub(event.encoded.len()))
    };
    revision.events.iter().map(bytes).sum()
}

struct Part {
    view: Arc<ReadView>,
    revisions: Range<i64>,
    with_previous: bool,
    record_bytes_max: usize,
    event_bytes_max: usize,
}

impl Part {
    /// The first of its revisions, as far as they fit.
    fn read(self) -> StorageResult<HistoryRevisions> {
        let (view, with_previous) = (&*self.view, self.with_previous);
        let from = RecordRevision {
            main: Revision(self.revisions.start),
            sub: 0,
        };
        let through = Revision(self.revisions.end - 1);
        let (changes, next) =
            view.history_part(from, through, self.record_bytes_max, with_previous, &|_| {
                true
            })?;
        let mut bytes = 0;
        let excess = changes.iter().find(|change| {
            bytes += events::expected_bytes(view, change, with_previous);
            bytes > self.event_bytes_max
        });
        let next = excess.map_or(next, |change| change.revision).main;
        let changes: Vec<_> = changes
            .iter()
            .filter(|it| it.revision.main < next)
            .collect();
        let mut events = events_of(view, &changes, with_previous)?.into_iter();
        let revisions = changes.chunk_by(|left, right| left.revision.main == right.revision.main);
        let revisions = revisions.map(|changes| RevisionEvents {
            revision: changes[0].revision.main.0,
            with_previous,
            events: events.by_ref().take(changes.len()).collect(),
        });
        Ok(HistoryRevisions {
            revisions: revisions.collect(),
            next_revision: next.0,
        })
    }
}

/// A thread that reads one part at a time. It exits when this is dropped.
struct Worker {
    parts: flume::Sender<Part>,
    results: flume::Receiver<StorageResult<HistoryRevisions>>,
}

impl Worker {
    fn spawn(number: usize) -> std::io::Result<Self> {
        let ((parts, queue), (done, results)) = (flume::bounded::<Part>(1), flume::bounded(1));
        let thread = std::thread::Builder::new().name(format!("history-{number}"));
        thread.spawn(move || queue.iter().all(|part| done.send(part.read()).is_ok()))?;
        Ok(Self { parts, results })
    }
}

/// See the module.
pub(super) struct Splitter {
    workers: Vec<Worker>,
    /// Including the caller's.
    threads_max: usize,
    /// What the events of all parts may hold together.
    event_bytes_max: usize,
    part_bytes_min: usize,
    /// The mean size of a revision in the last page.
    revision_bytes: Option<usize>,
}

impl Splitter {
    pub(super) fn new(threads_max: usize, event_bytes_max: usize) -> Self {
        Self {
            workers: Vec::new(),
            threads_max,
            event_bytes_max,
            part_bytes_min: PART_BYTES_MIN,
            revision_bytes: None,
        }
    }

    /// Takes the estimate for the next page from this one. A page of one revision may be filtered, so it gives none.
    pub(super) fn observe(&mut self, page: &HistoryRevisions) {
        let count = page.revisions.len();
        let mean = || page.revisions.iter().map(page_bytes).sum::<usize>() / count;
        self.revision_bytes = (count > 1 && self.threads_max > 1).then(mean);
    }

    /// The revisions of each part, if there are several. Starts the threads for them.
    fn plan(&mut self, from: i64, through: i64, max_bytes: usize) -> Option<Vec<Range<i64>>> {
        let revision_bytes = self.revision_bytes?.max(1);
        // What does not fit is read twice, so the page is not planned full.
        let count =
            (max_bytes / 8 * 7 / revision_bytes).min(usize::try_from(through + 1 - from).ok()?);
        let wanted = (count * revision_bytes / self.part_bytes_min)
            .min(count)
            .min(self.threads_max);
        let missing = self.workers.len() + 1..wanted;
        self.workers
            .extend(missing.map_while(|number| Worker::spawn(number).ok()));
        let parts = wanted.min(self.workers.len() + 1);
        let start = |part: usize| from + (count * part / parts) as i64;
        (parts > 1).then(|| {
            (0..parts)
                .map(|part| start(part)..start(part + 1))
                .collect()
        })
    }

    /// A page of at least two revisions. None if it has to be read sequentially.
    pub(super) fn read(
        &mut self,
        view: &Arc<ReadView>,
        request: &History,
    ) -> Option<HistoryRevisions> {
        let (from, with_previous) = (request.from_revision, request.with_previous);
        if from <= 1 {
            return None;
        }
        let plan = self.plan(
            from,
            request.through_revision.min(view.revision().0),
            request.max_bytes,
        )?;
        // The previous records of the first revision must stay too.
        let _pin = view.register(Revision(from - 1)).ok()?;
        let part = |revisions: &Range<i64>| Part {
            view: view.clone(),
            revisions: revisions.clone(),
            with_previous,
            record_bytes_max: request
                .max_bytes
                .saturating_mul(1 + usize::from(with_previous)),
            event_bytes_max: self.event_bytes_max / plan.len(),
        };
        let workers = &self.workers[..plan.len() - 1];
        for (worker, revisions) in workers.iter().zip(&plan[1..]) {
            // A worker that is gone has no result either.
            let _gone = worker.parts.send(part(revisions));
        }
        // All results are received, so that none is left for the next page.
        let mut parts = vec![part(&plan[0]).read().ok()];
        parts.extend(workers.iter().map(|it| it.results.recv().ok()?.ok()));
        let mut page = HistoryRevisions {
            revisions: Vec::new(),
            next_revision: from,
        };
        for (planned, part) in plan.iter().zip(parts) {
            let part = part?;
            page.revisions.extend(part.revisions);
            page.next_revision = part.next_revision;
            if part.next_revision != planned.end {
                break;
            }
        }
        truncate(&mut page, request.max_bytes);
        (page.next_revision > from + 1).then_some(page)
    }
}

/// Ends a page after the revision that passes `max_bytes`.
fn truncate(page: &mut HistoryRevisions, max_bytes: usize) {
    let mut bytes = 0;
    let last = page.revisions.iter().position(|revision| {
        bytes += page_bytes(revision);
        bytes > max_bytes
    });
    if let Some(last) = last {
        page.next_revision = page.revisions[last].revision + 1;
        page.revisions.truncate(last + 1);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
