//! The metrics of members, alarms, health and leader priority.

use crate::version::ClusterVersion;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use rusd_leadership::health::Cause;
use rusd_messages::Published;
use rusd_messages::members::AlarmChange;
use rusd_messages::metrics::{counter, counters, gauge, gauges};
use rusd_proto::etcdserverpb::{AlarmMember, AlarmType, Member};
use std::sync::LazyLock;

static CLUSTER_VERSION: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "etcd_cluster_version",
        "Which version is running. 1 for 'cluster_version' label with current cluster version",
        &["cluster_version"],
    )
});

static ALARMS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "etcd_debugging_server_alarms",
        "Alarms for every member in cluster. 1 for 'server_id' label with current ID. \
         2 for 'alarm_type' label with type of this alarm",
        &["server_id", "alarm_type"],
    )
});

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

pub(crate) fn priority(priority: u32) {
    PRIORITY.set(priority.into());
}

pub(crate) fn priority_transfer() {
    PRIORITY_TRANSFERS.inc();
}

/// Makes them visible from the start.
pub(crate) fn init() {
    LazyLock::force(&CLUSTER_VERSION);
    LazyLock::force(&ALARMS);
    LazyLock::force(&PRIORITY);
    LazyLock::force(&PRIORITY_TRANSFERS);
    for cause in Cause::ALL {
        sick(cause, false);
        SICK_TRANSFERS.with_label_values(&[cause.name()]);
    }
}

/// The name of an alarm's kind, as etcd prints it.
pub(crate) fn kind_name(alarm: &AlarmMember) -> &'static str {
    AlarmType::try_from(alarm.alarm).map_or("unknown", |kind| kind.as_str_name())
}

/// Shows what is published now instead of what was before.
pub(crate) fn show(before: &Published, now: &Published) {
    if before.cluster_version != now.cluster_version {
        show_version(before.cluster_version.as_deref(), 0);
        show_version(now.cluster_version.as_deref(), 1);
    }
}

/// Shows that an alarm was raised or disarmed. That of a member stays, at 0; clients may invent ids without end, so the
/// series of others go with their alarms.
pub(crate) fn alarm(change: &AlarmChange, now: &Published) {
    let member = format!("{:x}", change.alarm.member_id);
    let labels = [member.as_str(), kind_name(&change.alarm)];
    let is_member = |member: &Member| member.id == change.alarm.member_id;
    if change.raised || now.members.iter().any(is_member) {
        ALARMS.with_label_values(&labels).set(change.raised.into());
    } else {
        // One that was raised in the same batch has no series yet.
        let _absent = ALARMS.remove_label_values(&labels);
    }
}

fn show_version(version: Option<&str>, value: i64) {
    if let Some(Ok(ClusterVersion { major, minor })) = version.map(str::parse) {
        CLUSTER_VERSION
            .with_label_values(&[format!("{major}.{minor}").as_str()])
            .set(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus::core::Collector;

    #[test]
    fn alarms_of_invented_ids_leave_no_series_behind() {
        let now = Published {
            members: vec![Member {
                id: 1,
                ..Member::default()
            }],
            ..Published::default()
        };
        let series = || ALARMS.collect()[0].get_metric().len();
        let change = |member_id, raised| {
            let kind = AlarmType::Corrupt as i32;
            let alarm = AlarmMember {
                member_id,
                alarm: kind,
            };
            super::alarm(&AlarmChange { alarm, raised }, &now);
        };
        for id in 1..=100 {
            change(id, true);
        }
        assert_eq!(series(), 100);
        for id in 1..=100 {
            change(id, false);
        }
        assert_eq!(series(), 1, "that of the member");
    }
}
