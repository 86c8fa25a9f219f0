//! The metrics of the write scheduler.

use super::Status;
use prometheus::{Gauge, Histogram, IntCounter, IntGauge};
use rusd_messages::metrics::{counters, float_gauge, gauge, histogram};
use std::sync::LazyLock;

pub(super) struct Metrics {
    window: IntGauge,
    waiting: IntGauge,
    target: Gauge,
    pub(super) waited: Histogram,
    pub(super) refused_by_queue: IntCounter,
    pub(super) refused_by_memory: IntCounter,
}

pub(super) static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let refusals = counters(
        "rusd_write_refusals_total",
        "Writes rejected because the scheduler's queue was too long, or because memory use was near the limit.",
        &["reason"],
    );
    Metrics {
        window: gauge(
            "rusd_write_window_bytes",
            "Cost of the writes that this member may have in Raft at a time.",
        ),
        waiting: gauge("rusd_writes_waiting", "Writes that wait for their turn."),
        target: float_gauge(
            "rusd_write_target_latency_seconds",
            "Commit latency that the write window aims at.",
        ),
        waited: histogram(
            "rusd_write_wait_duration_seconds",
            "Time that a write waited for its turn. Writes that did not wait are not counted.",
            (0.001, 2.0, 14),
        ),
        refused_by_queue: refusals.with_label_values(&["queue"]),
        refused_by_memory: refusals.with_label_values(&["memory"]),
    }
});

impl Metrics {
    pub(super) fn publish(&self, status: Status) {
        self.window.set(status.window.cast_signed());
        self.waiting.set(status.waiting as i64);
        self.target.set(status.target_us as f64 / 1e6);
    }
}
