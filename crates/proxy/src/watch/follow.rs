//! Keeps the watch of a feed open on some member, and passes its events to the hub.

use super::feed::Feed;
use super::upstream::{Received, Upstream};
use super::{access, history};
use crate::cluster::{Caller, RETRY_PAUSE, is_of_learner};
use crate::{metrics, wire};
use futures_util::{FutureExt, StreamExt, stream};
use rusd_messages::MemoryLimit;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::ResponseHeader;
use rusd_watch::limits;
use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Status;

/// After this long, an unanswered request for progress is repeated.
pub const PROGRESS_RETRY: Duration = Duration::from_millis(25);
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

const REPLACED: &str = "the cluster was replaced or restored";

/// Clients take this as a lost connection: they log in again and resume their watches.
pub fn credentials_lapsed() -> Status {
    Status::unavailable(
        "the cluster no longer accepts the credentials of this watch stream: open a new one",
    )
}

struct Follower<'a> {
    feed: &'a Feed,
    compacted: i64,
}

pub async fn run(feed: Arc<Feed>, mut first: Option<Upstream>) {
    loop {
        let mut follower = Follower {
            feed: &feed,
            compacted: 0,
        };
        // History is also served while the watch cannot be opened.
        let Err(error) = tokio::select! {
            ended = follower.run(first.take()) => ended,
            ended = history::serve(&feed) => ended,
        };
        feed.update(|it| it.reset(&error));
        feed.history.send_replace(None);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

impl Follower<'_> {
    /// Ends with an error that no further attempt would mend.
    async fn run(&mut self, mut opened: Option<Upstream>) -> Result<Infallible, Status> {
        let (mut pause, mut lost_at) = (RETRY_PAUSE, Instant::now());
        loop {
            let error = match Box::pin(self.connect(opened.take())).await {
                Ok(upstream) => {
                    let Err(error) = self.follow(upstream).await;
                    (pause, lost_at) = (RETRY_PAUSE / 4, Instant::now());
                    error
                }
                Err(error) => error,
            };
            tracing::debug!(error = error.message(), "a watch on the cluster failed");
            self.feed.subscribers.lock().disconnected();
            if error.message() == REPLACED
                || !(access::is_temporary(&error) || access::denial(&error).is_some())
            {
                return Err(error);
            }
            if wire::is(&error, EtcdError::NoLeader) && lost_at.elapsed() >= LEADERLESS_MAX {
                self.feed
                    .update(|it| it.evict(&error, |_, _, caller| caller.requires_leader));
            }
            tokio::time::sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
    }

    async fn connect(&self, opened: Option<Upstream>) -> Result<Upstream, Status> {
        if let Some(upstream) = opened {
            return Ok(upstream);
        }
        let Feed {
            watches,
            topic,
            subscribers,
            ..
        } = self.feed;
        // During an outage, one feed at a time asks for all.
        if watches
            .leaderless_at
            .lock()
            .is_some_and(|at| at.elapsed() < RETRY_PAUSE)
        {
            return Err(wire::status(EtcdError::NoLeader));
        }
        let (caller, now) = self.check_callers().await.inspect_err(|error| {
            if wire::is(error, EtcdError::NoLeader) {
                *watches.leaderless_at.lock() = Some(Instant::now());
            }
        })?;
        let start = match &*subscribers.lock() {
            it if it.cluster_id.is_none() => 0,
            it if it.cluster_id != Some(now.cluster_id) || now.revision < it.hub.revision() => {
                return Err(Status::unavailable(REPLACED));
            }
            // A member reports no progress of a watch that starts in the future. The hub drops the repeated revision.
            it => it.hub.revision().max(self.compacted),
        };
        let watch = watches.streams.shared(&caller, topic.request(start));
        Upstream::open(watch, watches.namespace.clone(), start).await
    }

    /// Evicts the callers that may no longer watch, and returns one that may with the cluster's header.
    async fn check_callers(&self) -> Result<(Caller, ResponseHeader), Status> {
        let feed = self.feed;
        let callers = feed.subscribers.lock().callers();
        let checks = stream::iter(callers).map(|caller| async move {
            (
                access::check(&feed.watches.cluster, &feed.topic, &caller, 0, false).await,
                caller,
            )
        });
        let mut checks = checks.buffer_unordered(CHECKS);
        let (mut permitted, mut denied) = (None, HashSet::new());
        while let Some((result, caller)) = checks.next().await {
            match result {
                Ok(header) => permitted = Some((caller, header)),
                Err(error) if error.code() == tonic::Code::Unavailable || is_of_learner(&error) => {
                    return Err(error);
                }
                // Also a caller that is over its rate limit, which must not hold up the others.
                Err(_) => drop(denied.insert(caller)),
            }
        }
        feed.update(|it| {
            it.evict(&credentials_lapsed(), |_, _, caller| {
                denied.contains(caller)
            })
        });
        permitted.ok_or_else(credentials_lapsed)
    }

    async fn follow(&mut self, mut upstream: Upstream) -> Result<Infallible, Status> {
        self.feed
            .update(|it| it.connected(upstream.header, upstream.through));
        let mut asked_at = Instant::now();
        loop {
            let due = match &*self.feed.subscribers.lock() {
                it if it.awaits_progress() => Some(asked_at + PROGRESS_RETRY),
                it => it.wants_progress().then_some(asked_at),
            };
            if due.is_some_and(|it| it <= Instant::now()) {
                self.feed.subscribers.lock().progress_requested();
                upstream.watch.request_progress(PROGRESS_RETRY);
                asked_at = Instant::now();
                continue;
            }
            tokio::select! {
                biased;
                received = upstream.receive() => self.deliver(&mut upstream, received?).await?,
                () = self.feed.progress.notified() => {}
                () = tokio::time::sleep_until(due.unwrap_or(asked_at).into()), if due.is_some() => {}
            }
        }
    }

    async fn deliver(
        &mut self,
        upstream: &mut Upstream,
        mut received: Received,
    ) -> Result<(), Status> {
        let watchers = self.feed.subscribers.lock().hub.counts().watchers;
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
        let feeds = self.feed.watches.feeds.lock().len().max(1);
        let ring_bytes =
            limits::RING_BYTES.min(MemoryLimit::of_process().scale_usize(RINGS_BYTES) / feeds);
        self.feed.update(|it| {
            it.header = upstream.header;
            it.hub.limit_ring(ring_bytes);
            it.hub.relay(upstream.revisions.drain(..), upstream.through);
            match received {
                Received::PeriodicProgress => it.hub.relay_progress(),
                Received::RequestedProgress => it.progress_received(),
                Received::Events { .. } | Received::Compaction => {}
            }
            if let Some(compacted) = upstream.compacted {
                it.hub.lagged(compacted - 1);
                it.hub.compacted(compacted);
            }
        });
        if let Some(compacted) = upstream.compacted {
            self.compacted = compacted;
            return Err(Status::unavailable(
                "compaction has overtaken the proxy's watch",
            ));
        }
        if pause_ms > 0 && events > 0 {
            tokio::time::sleep(Duration::from_millis(pause_ms as u64)).await;
        }
        Ok(())
    }
}
