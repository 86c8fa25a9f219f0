//! How long requests take, under etcd's names.
//!
//! Each thread counts its watch responses, and adds them up when a stream is idle, because many streams send at once.
//! What is proposed, and what is read, is timed by [`Timed`](rusd_messages::Timed).

use prometheus::Histogram;
use prometheus::local::LocalHistogram;
use rusd_messages::metrics::histogram;
use rusd_proto::etcdserverpb::WatchResponse;
use std::sync::LazyLock;
use std::time::Instant;

/// Buckets that double from the first on: the first in seconds, the factor, how many.
type Buckets = (f64, f64, usize);

const REQUEST_BUCKETS: Buckets = (0.001, 2.0, 14);
const HASH_BUCKETS: Buckets = (0.01, 2.0, 15);

static HASH_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "etcd_mvcc_hash_duration_seconds",
        "Time of a Hash, its wait for a reader included.",
        HASH_BUCKETS,
    )
});
static HASH_KV_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "etcd_mvcc_hash_rev_duration_seconds",
        "Time of a HashKV, its wait for a reader included.",
        HASH_BUCKETS,
    )
});
static SNAPSHOT_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "etcd_disk_backend_snapshot_duration_seconds",
        "Time to make a snapshot and send it to a client.",
        (0.01, 2.0, 17),
    )
});
static CONTROL_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        "Time to send a response that creates or cancels a watch.",
        REQUEST_BUCKETS,
    )
});
static WATCH_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
        "Time to send a response of a watch, with all its events.",
        REQUEST_BUCKETS,
    )
});
static EVENT_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        "Time to send a response of a watch, divided by its events.",
        REQUEST_BUCKETS,
    )
});

/// Registers those without labels, so that they exist from the first scrape on.
pub fn init() {
    for histogram in [
        &HASH_SECONDS,
        &HASH_KV_SECONDS,
        &SNAPSHOT_SECONDS,
        &CONTROL_SECONDS,
        &WATCH_SECONDS,
        &EVENT_SECONDS,
    ] {
        LazyLock::force(histogram);
    }
}

/// Counts a Snapshot.
pub(crate) fn sent_snapshot(started: Instant) {
    SNAPSHOT_SECONDS.observe(started.elapsed().as_secs_f64());
}

/// Counts a Hash.
pub fn hashed(started: Instant) {
    HASH_SECONDS.observe(started.elapsed().as_secs_f64());
}

/// Counts a HashKV.
pub(crate) fn hashed_kv(started: Instant) {
    HASH_KV_SECONDS.observe(started.elapsed().as_secs_f64());
}

/// What a watch stream sends, timed from taking a response until the transport asks for the next one: flow
/// control is in it.
#[derive(Debug, Default)]
pub(crate) struct SendLoop {
    sending: Option<Sending>,
}

thread_local! {
    /// With histograms of its own, each stream of a fan-out would miss the processor's cache for them.
    static SENT: [LocalHistogram; 3] = [&CONTROL_SECONDS, &WATCH_SECONDS, &EVENT_SECONDS].map(|it| it.local());
}

#[derive(Debug)]
struct Sending {
    since: Instant,
    control: bool,
    events: usize,
}

impl SendLoop {
    /// The transport asks for a response, so it has taken the last one. Returns the time, if it looked at the clock.
    pub fn asked(&mut self) -> Option<Instant> {
        let sent = self.sending.take()?;
        let now = Instant::now();
        let seconds = (now - sent.since).as_secs_f64();
        SENT.with(|[control, responses, events]| {
            if sent.control {
                return control.observe(seconds);
            }
            responses.observe(seconds);
            if sent.events > 0 {
                events.observe(seconds / sent.events as f64);
            }
        });
        Some(now)
    }

    /// Hands a response to the transport; `asked` is when it wanted one.
    pub fn send(&mut self, response: &WatchResponse, asked: Option<Instant>) {
        self.sending = Some(Sending {
            since: asked.unwrap_or_else(Instant::now),
            control: response.created || response.canceled,
            events: response.events.len(),
        });
    }

    /// Adds up what this thread has counted.
    pub fn flush() {
        // A thread that exits flushes its histograms by itself.
        let _exiting = SENT.try_with(|all| all.iter().for_each(LocalHistogram::flush));
    }
}
