//! Reads pages of history for the hub of a feed, through temporary watches on the cluster.

use super::access;
use super::feed::Feed;
use super::follow::credentials_lapsed;
use super::stream::Route;
use super::upstream::{Received, Upstream};
use crate::cluster::{RETRY_PAUSE, within};
use rusd_messages::watch::{Event, HistoryError, HistoryRevisions};
use rusd_watch::HistoryRequest;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

/// Watches that stay open for their next page, and for how long.
const CURSORS_MAX: usize = 4;
const CURSOR_IDLE_MAX: Duration = Duration::from_secs(10);
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Open watches, each with the revision at which its next page starts.
type Cursors = VecDeque<(i64, Upstream)>;
type Page = Result<HistoryRevisions, HistoryError>;

/// Runs until it is dropped.
pub async fn serve(feed: &Feed) -> Result<Infallible, Status> {
    let (mut requests, mut cursors) = (feed.history.subscribe(), Cursors::new());
    loop {
        let Some(request) = *requests.borrow_and_update() else {
            if timeout(CURSOR_IDLE_MAX, requests.changed()).await.is_err() {
                cursors = Cursors::new();
                let _never_closed = requests.changed().await;
            }
            continue;
        };
        let turn = feed.watches.history_reads.acquire().await;
        let page = Box::pin(within(PAGE_TIMEOUT, read(feed, request, &mut cursors))).await;
        drop(turn);
        if page.is_err() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        feed.update(|it| {
            feed.history
                .send_modify(|latest| *latest = latest.filter(|it| *it != request));
            match page {
                Ok(page) => it.hub.history_page(request.token, page),
                Err(_) => it.hub.history_refused(request.token),
            }
            // The hub asks again only after a tick.
            it.hub.tick(0);
        });
    }
}

async fn read(feed: &Feed, request: HistoryRequest, cursors: &mut Cursors) -> Result<Page, Status> {
    let caller = feed.subscribers.lock().caller_behind();
    let caller = caller.ok_or_else(|| Status::cancelled("nobody waits for history"))?;
    let cursor = cursors
        .iter()
        .position(|(next, _)| *next == request.from_revision);
    let page = async {
        let mut upstream = match cursor.and_then(|at| cursors.remove(at)) {
            Some((_, upstream)) => upstream,
            None => Upstream::open(feed.access(&caller), Route::Own, request.from_revision).await?,
        };
        feed.update(|it| it.accept(upstream.header, 0))?;
        let page = next_page(&mut upstream, request).await?;
        if let Ok(page) = &page
            && page.next_revision <= request.through_revision
        {
            cursors.push_front((page.next_revision, upstream));
            cursors.truncate(CURSORS_MAX);
        }
        Ok(page)
    };
    page.await.inspect_err(|error: &Status| {
        if !access::is_temporary(error) {
            let error =
                access::denial(error).map_or_else(|| error.clone(), |_| credentials_lapsed());
            feed.update(|it| {
                it.evict(&error, |hub, id, other| {
                    *other == caller && hub.needs_history(id)
                })
            });
        }
    })
}

async fn next_page(upstream: &mut Upstream, request: HistoryRequest) -> Result<Page, Status> {
    while upstream.through < request.from_revision {
        // Only progress can show that no more events follow.
        upstream.watch.request_progress(request.from_revision);
        if let Received::Compaction(compacted_revision) = upstream.receive().await? {
            return Ok(Err(HistoryError::Compacted { compacted_revision }));
        }
    }
    let (mut revisions, mut bytes) = (Vec::new(), 0);
    while bytes <= request.max_bytes
        && let Some(revision) = upstream
            .revisions
            .pop_front_if(|it| it.revision <= request.through_revision)
    {
        bytes += revision.events.iter().map(Event::held_bytes).sum::<usize>();
        revisions.push(revision);
    }
    let next_revision = upstream
        .revisions
        .front()
        .map_or(upstream.through.saturating_add(1), |it| it.revision);
    Ok(Ok(HistoryRevisions {
        revisions,
        next_revision,
    }))
}
