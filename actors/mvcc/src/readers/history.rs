//! Past events for the watch hub, a page at a time.

use super::history_parts::{Splitter, events_of};
use crate::events;
use rusd_messages::cells::key_set::KeySet;
use rusd_messages::reader::History;
use rusd_messages::watch::{
    Event, HistoryError, HistoryPage, HistoryRevisions, RevisionEvents, WatchDemand,
};
use rusd_messages::{Delivery, MemoryBudget, Port, fatal};
use rusd_proto::ids::Revision;
use rusd_storage::engine::EngineError;
use rusd_storage::{Change, ReadAt, ReadView, StorageError, StorageResult, Views};
use std::cell::Cell;
use std::io;
use std::sync::Arc;

/// The hub has one page outstanding at a time.
const HISTORY_QUEUE: usize = 16;

/// Starts the reader of history. Of a revision that is larger than a page, it keeps only the keys that the hub names in
/// `demand`. Up to `threads` read the parts of one page, and all but the first start on demand. An error if the
/// operating system gives no thread.
pub fn spawn_history(
    views: &Views,
    demand: Arc<WatchDemand>,
    threads: usize,
    budget: &MemoryBudget,
) -> io::Result<Port<History>> {
    let bytes_max = budget.store.events;
    let mut splitter = Splitter::new(threads, bytes_max);
    let (port, queue) = Port::<History>::to_thread("history", HISTORY_QUEUE);
    let views = views.clone();
    std::thread::Builder::new()
        .name("history".to_owned())
        .spawn(move || {
            for request in queue {
                let request = Delivery::open(request);
                let keys = demand.history_keys();
                let split = splitter.read(&views.load_for_watches(), &request).map(Ok);
                let Some(result) =
                    split.or_else(|| history_of(&views, &request, keys.as_deref(), bytes_max))
                else {
                    return;
                };
                if let Ok(page) = &result {
                    splitter.observe(page);
                }
                let page = HistoryPage {
                    token: request.token,
                    result,
                };
                if request.reply.deliver(page).is_err() {
                    return;
                }
            }
        })?;
    Ok(port)
}

/// A page of past events, from the newest view; None if the member is stopping. Compaction is the only error: an engine
/// that fails otherwise ends the process.
pub fn history(views: &Views, request: &History) -> Option<Result<HistoryRevisions, HistoryError>> {
    history_of(views, request, None, usize::MAX)
}

fn history_of(
    views: &Views,
    request: &History,
    keys: Option<&KeySet>,
    bytes_max: usize,
) -> Option<Result<HistoryRevisions, HistoryError>> {
    let view = views.load_for_watches();
    // Only a hub that names its keys knows what to do with an oversized revision.
    let bytes_max = keys.map_or(usize::MAX, |_| bytes_max);
    match history_page(&view, request, keys, bytes_max) {
        Ok(page) => Some(Ok(page)),
        // A view that compaction has overtaken cannot read what it promised; neither can a newer one.
        Err(StorageError::Compacted | StorageError::Superseded) => {
            Some(Err(HistoryError::Compacted {
                compacted_revision: views.load().compacted_revision().0,
            }))
        }
        Err(StorageError::Engine(EngineError::Closed { .. })) => None,
        Err(error) => fatal("reading history", &error),
    }
}

/// The changes of a page. It ends before a revision whose events would hold more than `bytes_max`. If that is the first
/// one, the page has only that revision, without changes.
fn bounded_changes(
    view: &ReadView,
    request: &History,
    keys: Option<&KeySet>,
    bytes_max: usize,
) -> StorageResult<rusd_storage::HistoryPage> {
    let from = Revision(request.from_revision);
    let kept_bytes = Cell::new(0_usize);
    let keeps = |key: &[u8]| {
        let is_wanted = keys.is_none_or(|keys| keys.contains(key));
        if is_wanted {
            kept_bytes.update(|bytes| bytes + 2 * (Event::OVERHEAD_BYTES + key.len()));
        }
        is_wanted && kept_bytes.get() <= bytes_max
    };
    let through = Revision(request.through_revision);
    let mut page = view.history_of(
        from,
        through,
        request.max_bytes,
        request.with_previous,
        &keeps,
    )?;
    let is_oversized = |changes: &[Change]| {
        let bytes = |change| events::expected_bytes(view, change, request.with_previous);
        changes.iter().map(bytes).sum::<usize>() > bytes_max
    };
    if let Some(at) = page.changes.iter().position(|(_, it)| is_oversized(it)) {
        page.next_revision = page.changes[at].0.max(from.next());
        page.changes
            .retain(|(revision, _)| *revision < page.next_revision);
    }
    if page.next_revision == from.next() {
        let mut changes = page.changes.pop().map_or(Vec::new(), |(_, it)| it);
        changes.retain(|change| keys.is_none_or(|keys| keys.contains(&change.key)));
        if kept_bytes.get() > bytes_max || is_oversized(&changes) {
            page.changes.push((from, Vec::new()));
        } else if !changes.is_empty() {
            page.changes.push((from, changes));
        }
    }
    Ok(page)
}

fn history_page(
    view: &ReadView,
    request: &History,
    keys: Option<&KeySet>,
    bytes_max: usize,
) -> StorageResult<HistoryRevisions> {
    let page = bounded_changes(view, request, keys, bytes_max)?;
    let changes = page.changes.iter().flat_map(|(_, changes)| changes);
    let changes: Vec<&Change> = changes.collect();
    let mut events = events_of(view, &changes, request.with_previous)?.into_iter();
    let revisions = page
        .changes
        .iter()
        .map(|(revision, changes)| RevisionEvents {
            revision: revision.0,
            with_previous: request.with_previous,
            events: events.by_ref().take(changes.len()).collect(),
        });
    Ok(HistoryRevisions {
        revisions: revisions.collect(),
        next_revision: page.next_revision.0,
    })
}
