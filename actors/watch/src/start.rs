//! How the watch hub is started, and what it receives.

use crate::actor::{Links, Watch};
use crate::hub::{Hub, HubConfig};
use crate::{limits, metrics};
use actix::ArbiterHandle;
use rusd_messages::watch::{
    CloseStream, Committed, Compacted, FromStream, Lagged, OpenStream, SinkReady,
};
use rusd_messages::{Mailbox, MemoryBudget, Port, Stop, Tick};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Settings of the hub.
#[derive(Clone, Copy, Debug)]
pub struct WatchConfig {
    /// How often a watch without events is told its progress (`--watch-progress-notify-interval`).
    pub progress_notify_interval: Duration,
    /// `--watch-ring-bytes`: how much memory the most recent events may take.
    pub ring_bytes: usize,
}

/// No progress interval is shorter (W-15).
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// What the hub receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// New streams. To be told; a refusal is the client's.
    pub open: Port<OpenStream>,
    /// Requests. To be delivered: the stream's credits bound them.
    pub request: Port<FromStream>,
    /// Streams that have room again. To be delivered: one per stream.
    pub sink_ready: Port<SinkReady>,
    /// Ended streams. To be delivered: one per stream.
    pub close: Port<CloseStream>,
    /// New revisions. To be told; after a refusal, `lagged`.
    pub committed: Port<Committed>,
    /// Revisions that are not told one by one.
    pub lagged: Port<Lagged>,
    /// The compacted revision moved. To be delivered: rare.
    pub compacted: Port<Compacted>,
    /// Time, every 100 ms or more often, which is how exact periodic progress is.
    pub tick: Port<Tick>,
    /// Ends all streams, after what they were sent; the hub stays, and ends those that come later.
    pub stop: Port<Stop>,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox(budget: &MemoryBudget) -> (Mailbox<Watch>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        open: mailbox.port("watch_open", limits::OPEN_QUEUE),
        request: mailbox.port("watch_request", limits::REQUEST_QUEUE),
        sink_ready: mailbox.port("watch_sink_ready", limits::NOTICE_QUEUE),
        close: mailbox.port("watch_close", limits::NOTICE_QUEUE),
        committed: mailbox.port_with_bytes(
            "watch_committed",
            limits::COMMITTED_QUEUE,
            budget.store.watch_queue,
        ),
        lagged: mailbox.port("watch_lagged", limits::NEWS_QUEUE),
        compacted: mailbox.port("watch_compacted", limits::NEWS_QUEUE),
        tick: mailbox.port("watch_tick", limits::TICK_QUEUE),
        stop: mailbox.port("watch_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the hub on `arbiter`, which should be its own.
pub fn start(
    mailbox: Mailbox<Watch>,
    arbiter: &ArbiterHandle,
    config: WatchConfig,
    budget: &MemoryBudget,
    links: Links,
) {
    metrics::init();
    let random = RandomState::new();
    let WatchConfig {
        progress_notify_interval,
        ring_bytes,
    } = config;
    let interval = progress_notify_interval.max(PROGRESS_INTERVAL_MIN);
    let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX / 4);
    let mut hub = Hub::new(HubConfig {
        ring_bytes: budget.watch_ring(ring_bytes),
        batch_bytes: budget.store.watch_batch,
        page_bytes: budget.store.watch_batch,
        watches_bytes: budget.clients.watches,
        unread_bytes: budget.clients.unread_events,
        ..HubConfig::new(interval_ms.min(u64::MAX / 4), random.hash_one(0_u64))
    });
    hub.limit_queued_events(budget.clients.queued_events);
    hub.share_pages(budget.clients.shared_pages);
    hub.hold_history(links.demand.clone());
    let page = mailbox.port("watch_page", 1);
    mailbox.start(arbiter, Watch::new(hub, links, page, random));
}
