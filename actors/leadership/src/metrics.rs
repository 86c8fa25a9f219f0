//! The metrics of health and leader priority.

use crate::health::Cause;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use rusd_messages::metrics::{counter, counters, gauge, gauges};
use std::sync::LazyLock;

static PRIORITY: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_server_leader_priority",
        "The --leader-priority of this member.",
    )
});

static PRIORITY_TRANSFERS: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_server_leader_priority_transfers_total",
        "Leadership transfers that this member has started to a member with a higher priority.",
    )
});

static SICK: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "rusd_member_sick",
        "1 while this member is sick for the cause.",
        &["cause"],
    )
});

static SICK_TRANSFERS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "rusd_server_sick_leader_transfers_total",
        "Leadership transfers that this member has started because it was sick.",
        &["cause"],
    )
});

pub(crate) fn sick(cause: Cause, is_sick: bool) {
    SICK.with_label_values(&[cause.name()]).set(is_sick.into());
}

pub(crate) fn sick_transfer(cause: Cause) {
    SICK_TRANSFERS.with_label_values(&[cause.name()]).inc();
}

pub(crate) fn priority_transfer() {
    PRIORITY_TRANSFERS.inc();
}

/// Makes them visible from the start.
pub(crate) fn init(priority: u32) {
    PRIORITY.set(priority.into());
    LazyLock::force(&PRIORITY_TRANSFERS);
    for cause in Cause::ALL {
        sick(cause, false);
        SICK_TRANSFERS.with_label_values(&[cause.name()]);
    }
}
