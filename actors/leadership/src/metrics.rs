//! The metrics of health, leader priority and standbys.

use crate::health::Cause;
use prometheus::{GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts};
use rusd_messages::MemberId;
use rusd_messages::metrics::{counter, counters, gauge, gauges, registered};
use std::collections::BTreeMap;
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

static STANDBY_LAG: LazyLock<GaugeVec> = LazyLock::new(|| {
    let help = "On the leader: the time since a standby was last known to have every write.";
    registered(GaugeVec::new(
        Opts::new("rusd_standby_lag_seconds", help),
        &["member_id"],
    ))
});

/// Exports exactly these lags. `shown` has the standbys of the previous call.
pub(crate) fn standby_lags(shown: &mut Vec<MemberId>, lags_ms: &BTreeMap<MemberId, Option<u64>>) {
    for gone in shown.drain(..).filter(|it| !lags_ms.contains_key(it)) {
        drop(STANDBY_LAG.remove_label_values(&[&gone.to_string()]));
    }
    for (id, lag_ms) in lags_ms {
        STANDBY_LAG
            .with_label_values(&[&id.to_string()])
            .set(lag_ms.map_or(f64::INFINITY, |it| it as f64 / 1_000.0));
        shown.push(*id);
    }
}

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
