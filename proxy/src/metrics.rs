//! The metrics at `/proxy/metrics`.

use prometheus::{IntCounter, IntCounterVec, IntGauge};
use rusd_messages::metrics::{counter, counters, gauge};
use std::sync::LazyLock;

const LABELS: [&str; 4] = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];

pub static STARTED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "grpc_server_started_total",
        "Calls that have started.",
        &LABELS[..3],
    )
});
pub static HANDLED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "grpc_server_handled_total",
        "Calls that have ended.",
        &LABELS,
    )
});
pub(crate) static WATCHERS_COALESCED: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "etcd_grpc_proxy_watchers_coalescing_total",
        "Watchers that need no watch of their own on the cluster.",
    )
});
pub(crate) static EVENTS_COALESCED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "etcd_grpc_proxy_events_coalescing_total",
        "Events that the cluster did not have to send again.",
    )
});
pub(crate) static RENEWALS_COALESCED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_proxy_keep_alives_coalesced_total",
        "Keep-alives that shared the renewal of another.",
    )
});

pub fn init() {
    LazyLock::force(&WATCHERS_COALESCED);
    LazyLock::force(&EVENTS_COALESCED);
    LazyLock::force(&RENEWALS_COALESCED);
}
