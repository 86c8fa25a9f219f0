//! Keeps the watch of a feed open on some member, and passes its events to the hub.

use super::feed::Feed;
use super::upstream::{Received, Upstream};
use super::{access, history};
use crate::cluster::{Caller, RETRY_PAUSE};
use crate::{metrics, wire};
use futures_util::{FutureExt, StreamExt, stream};
use rusd_messages::MemoryLimit;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::ResponseHeader;
use rusd_watch::limits;
use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// A quiet watch is asked for progress this often. That finds a silent member, and keeps the revision to resume from
/// ahead of compaction.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(15);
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

/// A caller that may watch the topic, and the cluster's header at that check.
type Checked = (Caller, ResponseHeader);

/// Clients take this as a lost connection: they log in again and resume their watches.
pub fn credentials_lapsed() -> Status {
    Status::unavailable(
        "the cluster no longer accepts the credentials of this watch stream: open a new one",
    )
}

struct Follower<'a> {
    feed: &'a Feed,
    /// Whose revisions the hub has. None if it has none.
    cluster_id: Option<u64>,
    compacted: i64,
    heard_at: Instant,
}

pub async fn run(feed: Arc<Feed>, first: Checked) {
    let mut follower = Follower {
        feed: &feed,
        cluster_id: None,
        compacted: 0,
        heard_at: Instant::now(),
    };
    let (mut first, mut pause, mut lost_at) = (Some(first), RETRY_PAUSE, Instant::now());
    loop {
        let error = match Box::pin(follower.connect(first.take())).await {
            Ok(upstream) => {
                let Err(error) = tokio::select! {
                    lost = follower.follow(upstream) => lost,
                    lost = history::serve(&feed) => lost,
                };
                (pause, lost_at) = (RETRY_PAUSE, Instant::now());
                error
            }
            Err(error) => error,
        };
        tracing::debug!(error = error.message(), "a watch on the cluster failed");
        feed.subscribers.lock().disconnected();
        if !access::is_temporary(&error) && access::denial(&error).is_none() {
            follower.reset(&error);
        } else if wire::is(&error, EtcdError::NoLeader) && lost_at.elapsed() >= LEADERLESS_MAX {
            feed.update(|it| it.evict(&error, |_, _, caller| caller.requires_leader));
        }
        tokio::time::sleep(pause).await;
        pause = RETRY_PAUSE_MAX.min(2 * pause);
    }
}

impl Follower<'_> {
    async fn connect(&mut self, checked: Option<Checked>) -> Result<Upstream, Status> {
        let (caller, now) = match checked {
            Some(checked) => checked,
            None => self.check_callers().await?,
        };
        let revision = self.feed.subscribers.lock().hub.revision();
        if self
            .cluster_id
            .is_some_and(|id| id != now.cluster_id || now.revision < revision)
        {
            let error = Status::unavailable("the cluster was replaced or restored");
            self.reset(&error);
            return Err(error);
        }
        // A member reports no progress of a watch that starts in the future. The hub drops the repeated revision.
        let start = self.cluster_id.map_or(0, |_| revision.max(self.compacted));
        let upstream = self.feed.open(&caller, start).await?;
        (self.cluster_id, self.heard_at) = (Some(now.cluster_id), Instant::now());
        self.feed.update(|it| {
            it.hub.lagged(upstream.through);
            it.connected(upstream.header);
        });
        Ok(upstream)
    }

    fn reset(&mut self, error: &Status) {
        self.feed.update(|it| it.reset(error));
        self.feed.history.send_replace(None);
        (self.cluster_id, self.compacted) = (None, 0);
    }

    /// Evicts the callers that may no longer watch, and returns one that may.
    async fn check_callers(&self) -> Result<Checked, Status> {
        let feed = self.feed;
        let callers = feed.subscribers.lock().callers();
        let checks = stream::iter(callers).map(|caller| async move {
            (
                access::check(&feed.watches.cluster, &feed.topic, &caller, 0).await,
                caller,
            )
        });
        let mut checks = checks.buffer_unordered(CHECKS);
        let (mut permitted, mut denied) = (None, HashSet::new());
        while let Some((result, caller)) = checks.next().await {
            match result {
                Ok(header) => permitted = Some((caller, header)),
                Err(error) if error.code() == tonic::Code::Unavailable => return Err(error),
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
        let mut asked_at = Instant::now();
        loop {
            let due = match &*self.feed.subscribers.lock() {
                it if it.awaits_progress() => asked_at + PROGRESS_RETRY,
                it if it.wants_progress() => asked_at,
                _ => asked_at.max(self.heard_at) + POLL_INTERVAL,
            };
            if due <= Instant::now() {
                if asked_at > self.heard_at + SILENCE_MAX - POLL_INTERVAL {
                    upstream.call.distrust();
                    return Err(wire::status(EtcdError::Timeout));
                }
                self.feed.subscribers.lock().progress_requested();
                upstream.request_progress();
                asked_at = Instant::now();
                continue;
            }
            tokio::select! {
                biased;
                received = upstream.receive() => self.deliver(&mut upstream, received?).await?,
                () = self.feed.progress.notified() => {}
                () = tokio::time::sleep_until(due) => {}
            }
        }
    }

    async fn deliver(
        &mut self,
        upstream: &mut Upstream,
        mut received: Received,
    ) -> Result<(), Status> {
        self.heard_at = Instant::now();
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
