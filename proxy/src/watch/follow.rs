//! Keeps the watch of a feed open on some member, and passes its events to the hub.

use super::feed::Feed;
use super::stream::Route;
use super::subscribers::{REPLACED, has_reached};
use super::upstream::{Received, Upstream};
use super::{Access, access, history};
use crate::cluster::{Caller, RETRY_PAUSE, is_of_learner};
use crate::{metrics, wire};
use futures_util::{FutureExt, StreamExt, stream};
use rusd_messages::Seldom;
use rusd_proto::EtcdError;
use rusd_watch::limits;
use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tonic::Status;

/// Streams that require a leader end when the feed has found none for this long: three default election timeouts.
const LEADERLESS_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// What the rings of all feeds may hold.
const RINGS_BYTES: usize = 128 << 20;
/// Concurrent permission checks of one feed.
const CHECKS: usize = 16;
/// After a delivery, a feed pauses for a millisecond for each so many watchers. Events that arrive meanwhile share one
/// response, which is far cheaper for the proxy and its clients.
const WATCHERS_PER_PAUSE_MS: usize = 500;
const PAUSE_MS_MAX: usize = 20;

/// Which callers of a feed are checked, and how.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checks {
    UntilOnePasses,
    All,
    /// Without a quorum.
    AllLocally,
}

/// Clients take this as a lost connection: they log in again and resume their watches.
pub(crate) fn credentials_lapsed() -> Status {
    Status::unavailable(
        "the cluster no longer accepts the credentials of this watch stream: open a new one",
    )
}

pub async fn run(feed: Arc<Feed>, mut first: Option<Upstream>) {
    static WARNED: LazyLock<Seldom> = LazyLock::new(Seldom::default);
    loop {
        // History is also served while the watch cannot be opened.
        let Err(error) = tokio::select! {
            ended = feed.stay_connected(first.take()) => ended,
            ended = history::serve(&feed) => ended,
        };
        if error.message() == REPLACED
            && let Some(times) = WARNED.due(REPLACED, 1)
        {
            tracing::warn!(times, "{REPLACED}");
        }
        feed.update(|it| it.reset(&error));
        feed.history.send_replace(None);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

impl Feed {
    /// Ends with an error that no further attempt would mend.
    async fn stay_connected(&self, mut opened: Option<Upstream>) -> Result<Infallible, Status> {
        let (mut pause, mut lost_at, mut compacted) = (RETRY_PAUSE, Instant::now(), 0);
        loop {
            let error = match Box::pin(self.connect(opened.take(), compacted)).await {
                Ok(upstream) => {
                    let Err(error) = self.follow(upstream, &mut compacted).await;
                    (pause, lost_at) = (RETRY_PAUSE / 4, Instant::now());
                    error
                }
                Err(error) => error,
            };
            tracing::debug!(error = error.message(), "a watch on the cluster failed");
            if error.message() == REPLACED
                || !(access::is_temporary(&error) || access::denial(&error).is_some())
            {
                return Err(error);
            }
            if wire::is(&error, EtcdError::NoLeader) && lost_at.elapsed() >= LEADERLESS_MAX {
                self.update(|it| it.evict(&error, |_, _, caller| caller.requires_leader));
            }
            tokio::time::sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
    }

    async fn connect(&self, opened: Option<Upstream>, compacted: i64) -> Result<Upstream, Status> {
        if let Some(upstream) = opened {
            return Ok(upstream);
        }
        let _turn = self.watches.reconnects.acquire().await;
        // During an outage, one feed at a time asks for all.
        let leaderless_at = *self.watches.leaderless_at.lock();
        if leaderless_at.is_some_and(|at| at.elapsed() < RETRY_PAUSE) {
            return Err(wire::status(EtcdError::NoLeader));
        }
        let resumed = self.resume(compacted).await;
        resumed.inspect_err(|error| {
            if wire::is(error, EtcdError::NoLeader) {
                *self.watches.leaderless_at.lock() = Some(Instant::now());
            }
        })
    }

    /// Opens the watch as one subscriber, and then checks the others. The member reports any withdrawal after that.
    async fn resume(&self, compacted: i64) -> Result<Upstream, Status> {
        let (position, callers) = {
            let subscribers = self.subscribers.lock();
            (subscribers.position(), subscribers.callers())
        };
        let opener = self.check_callers(callers, Checks::UntilOnePasses).await?;
        let opener = opener.ok_or_else(credentials_lapsed)?;
        // A member reports no progress of a watch that starts in the future. The hub drops the repeated revision.
        let start = position.map_or(0, |it| it.revision.max(compacted));
        let upstream = Upstream::open(self.access(&opener), Route::Shared, start).await?;
        let mut others = self.update(|it| {
            it.upstream = upstream.number;
            // Another proxy must check its own subscribers.
            it.evict(&credentials_lapsed(), |_, _, caller| caller.shares_events);
            it.callers()
        });
        others.remove(&opener);
        self.check_callers(others, Checks::All).await?;
        Ok(upstream)
    }

    pub(super) fn access<'a>(&'a self, caller: &'a Caller) -> Access<'a> {
        Access::new(&self.watches, &self.topic, caller)
    }

    /// Evicts the callers that may no longer watch, and returns one that may.
    pub(super) async fn check_callers(
        &self,
        callers: HashSet<Caller>,
        kind: Checks,
    ) -> Result<Option<Caller>, Status> {
        let position = self.subscribers.lock().position();
        let is_local = kind == Checks::AllLocally;
        let check =
            |caller| async move { (self.access(&caller).check_again(is_local).await, caller) };
        let mut checks = stream::iter(callers).map(check).buffer_unordered(CHECKS);
        let (mut permitted, mut denied) = (None, HashSet::new());
        while let Some((result, caller)) = checks.next().await {
            match result {
                Ok(header) => permitted = has_reached(header, position).map(|()| Some(caller))?,
                Err(error) if error.code() == tonic::Code::Unavailable || is_of_learner(&error) => {
                    return Err(error);
                }
                // Also a caller that is over its rate limit, which must not hold up the others.
                Err(_) => drop(denied.insert(caller)),
            }
            if kind == Checks::UntilOnePasses && permitted.is_some() {
                break;
            }
        }
        let lapsed = credentials_lapsed();
        self.update(|it| it.evict(&lapsed, |_, _, caller| denied.contains(caller)));
        Ok(permitted)
    }

    async fn follow(
        &self,
        mut upstream: Upstream,
        compacted: &mut i64,
    ) -> Result<Infallible, Status> {
        self.update(|it| it.follow(&upstream))?;
        self.progress.notify_one();
        loop {
            tokio::select! {
                received = upstream.receive() => match self.deliver(&mut upstream, received?).await? {
                    Received::Compaction(revision) => {
                        *compacted = revision;
                        return Err(Status::unavailable("compaction has overtaken the proxy's watch"));
                    }
                    // Some streams may want a later revision.
                    Received::RequestedProgress => self.progress.notify_one(),
                    Received::Events { .. } | Received::PeriodicProgress | Received::SignOuts(_) => {}
                },
                () = self.progress.notified() => {
                    if let Some(lowest) = self.subscribers.lock().progress_wanted.values().min() {
                        upstream.watch.request_progress(*lowest);
                    }
                }
            }
        }
    }

    /// Passes a response to the hub, with those that are batched with it. Returns the last one.
    async fn deliver(
        &self,
        upstream: &mut Upstream,
        mut received: Received,
    ) -> Result<Received, Status> {
        let watchers = self.subscribers.lock().hub.counts().watchers;
        let pause_ms = (watchers / WATCHERS_PER_PAUSE_MS).min(PAUSE_MS_MAX);
        let mut batch_bytes = 0;
        while let Received::Events { bytes } = received {
            batch_bytes += bytes;
            let has_room = pause_ms > 0 && batch_bytes < limits::BATCH_BYTES;
            match has_room
                .then(|| upstream.receive().now_or_never())
                .flatten()
            {
                Some(next) => received = next?,
                None => break,
            }
        }
        let events: usize = upstream.revisions.iter().map(|it| it.events.len()).sum();
        metrics::EVENTS_COALESCED.inc_by((events * watchers.saturating_sub(1)) as u64);
        let feeds = self.watches.feeds.lock().len().max(1);
        let ring_bytes =
            limits::RING_BYTES.min(self.watches.budget.limit.scale_usize(RINGS_BYTES) / feeds);
        self.update(|it| {
            (it.header, it.cursor.taken) = (Some(upstream.header), upstream.watch.taken);
            it.hub.limit_ring(ring_bytes);
            it.hub.relay(upstream.revisions.drain(..), upstream.through);
            match received {
                Received::PeriodicProgress => it.hub.relay_progress(),
                Received::RequestedProgress => it.progress_received(),
                Received::Events { .. } => {}
                Received::Compaction(revision) => {
                    it.hub.lagged(revision - 1);
                    it.hub.compacted(revision);
                }
                Received::SignOuts(ref numbers) => {
                    // A new subscriber's check may have passed before the sign-out, so it is repeated.
                    it.upstream = self.watches.created.fetch_add(1, Ordering::SeqCst) + 1;
                    it.evict(&credentials_lapsed(), |_, _, caller| {
                        caller.shares_events || caller.has_token_among(numbers)
                    });
                }
            }
        });
        if pause_ms > 0 && events > 0 {
            tokio::time::sleep(Duration::from_millis(pause_ms as u64)).await;
        }
        Ok(received)
    }
}
