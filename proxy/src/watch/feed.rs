//! The feed of a topic. It runs while a stream subscribes to it.

use super::subscribers::Subscribers;
use super::upstream::Upstream;
use super::{Topic, Watches, follow};
use crate::cluster::Caller;
use crate::metrics;
use parking_lot::Mutex;
use rusd_messages::watch::{SinkLimits, SinkReader, StreamId, part_of_one, sink};
use rusd_watch::{HistoryRequest, limits};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::Waker;
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::task::AbortHandle;

/// What a subscription and a feed take, about, without keys and events.
const SUBSCRIPTION_BYTES: usize = 1 << 10;
const FEED_BYTES: usize = 8 << 10;
/// Responses in the queue of a subscription: one event for each of very many watchers.
const QUEUED_RESPONSES: usize = 16 << 10;

pub struct Feed {
    pub watches: Arc<Watches>,
    pub topic: Topic,
    pub subscribers: Mutex<Subscribers>,
    /// Notified when a stream wants progress.
    pub progress: Notify,
    /// The page that the hub waits for.
    pub history: watch::Sender<Option<HistoryRequest>>,
}

impl Feed {
    /// Changes the core, and carries out the effects.
    pub fn update<T>(&self, change: impl FnOnce(&mut Subscribers) -> T) -> T {
        let coalesced = |it: &Subscribers| it.hub.counts().watchers.saturating_sub(1) as i64;
        let mut subscribers = self.subscribers.lock();
        let before = coalesced(&subscribers);
        let result = change(&mut subscribers);
        metrics::WATCHERS_COALESCED.add(coalesced(&subscribers) - before);
        let hub = &mut subscribers.hub;
        hub.turn();
        // The ring cannot grow meanwhile, so this ends.
        while hub.has_more() {
            hub.turn();
        }
        if let request @ Some(_) = hub.history_request() {
            self.history.send_replace(request);
        }
        let wakers = hub.wakers();
        drop(subscribers);
        wakers.into_iter().for_each(Waker::wake);
        result
    }
}

/// Stops the feed when it is dropped.
pub struct Running {
    pub feed: Arc<Feed>,
    task: AbortHandle,
    _memory: OwnedSemaphorePermit,
}

impl Running {
    /// The feed of a topic. If there is none, one starts and takes `upstream`. None if memory is used up.
    pub fn of(
        watches: &Arc<Watches>,
        topic: &Topic,
        upstream: &mut Option<Upstream>,
    ) -> Option<Arc<Self>> {
        let mut feeds = watches.feeds.lock();
        if let running @ Some(_) = feeds.get(topic).and_then(Weak::upgrade) {
            return running;
        }
        let _memory = watches.reserve(FEED_BYTES + topic.key.len() + topic.range_end.len())?;
        let mut subscribers = Subscribers::new(watches.budget);
        if let Some(upstream) = upstream {
            subscribers.upstream = upstream.number;
            let _has_no_other_cluster = subscribers.follow(upstream);
        }
        let feed = Arc::new(Feed {
            watches: watches.clone(),
            topic: topic.clone(),
            subscribers: Mutex::new(subscribers),
            progress: Notify::new(),
            history: watch::Sender::new(None),
        });
        let task = rusd_messages::spawn(follow::run(feed.clone(), upstream.take())).abort_handle();
        let running = Arc::new(Self {
            feed,
            task,
            _memory,
        });
        feeds.insert(topic.clone(), Arc::downgrade(&running));
        Some(running)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
        let mut feeds = self.feed.watches.feeds.lock();
        // Another feed may have taken the place already.
        if feeds
            .get(&self.feed.topic)
            .is_some_and(|it| it.strong_count() == 0)
        {
            feeds.remove(&self.feed.topic);
        }
    }
}

/// The place of one stream in one feed.
pub(crate) struct Subscription {
    pub id: StreamId,
    /// The stream's watchers of this topic.
    pub watchers: usize,
    running: Arc<Running>,
    _memory: OwnedSemaphorePermit,
}

impl Subscription {
    /// Starts the feed if there is none. None if memory is used up.
    pub fn new(
        watches: &Arc<Watches>,
        topic: &Topic,
        caller: &Caller,
    ) -> Option<(Self, SinkReader)> {
        let key_bytes = topic.key.len() + topic.range_end.len();
        let _memory = watches.reserve(SUBSCRIPTION_BYTES + key_bytes)?;
        let id = watches.next_id();
        let bytes = part_of_one(
            watches.budget.clients.unread_events,
            limits::SINK.bytes,
            watches.subscriptions.load(Ordering::Relaxed),
        );
        let (sink, reader, _) = sink(SinkLimits {
            responses: QUEUED_RESPONSES,
            bytes,
            requests: 0,
        });
        let running = Running::of(watches, topic, &mut None)?;
        running.feed.update(|it| it.join(id, caller.clone(), sink));
        watches.subscriptions.fetch_add(1, Ordering::Relaxed);
        Some((
            Self {
                id,
                watchers: 0,
                running,
                _memory,
            },
            reader,
        ))
    }

    pub fn feed(&self) -> &Feed {
        &self.running.feed
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed().update(|it| it.leave(self.id));
        self.feed()
            .watches
            .subscriptions
            .fetch_sub(1, Ordering::Relaxed);
    }
}
