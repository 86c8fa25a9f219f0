//! The metrics of alarms and the cluster version.

use crate::report::kind_name;
use crate::version::ClusterVersion;
use prometheus::IntGaugeVec;
use rusd_messages::Published;
use rusd_messages::members::AlarmChange;
use rusd_messages::metrics::gauges;
use rusd_proto::etcdserverpb::Member;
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

/// Makes them visible from the start.
pub(crate) fn init() {
    LazyLock::force(&CLUSTER_VERSION);
    LazyLock::force(&ALARMS);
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
    use rusd_proto::etcdserverpb::{AlarmMember, AlarmType};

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
