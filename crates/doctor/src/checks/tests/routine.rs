//! What a cluster on Kubernetes meets in its first minutes.

use super::*;

fn messages(report: &Report, level: Level) -> String {
    let found = report.findings.iter().filter(|it| it.level == level);
    found.map(|it| it.message.as_str()).collect()
}

#[test]
fn a_node_that_can_end_the_quorum_is_named() {
    for (nodes, warning) in [
        ("abc", ""),
        (
            "aba",
            "The voters m1, m3 share the node a. Its failure stops the cluster.",
        ),
        ("aabbc", ""),
        (
            "abbbc",
            "The voters m2, m3, m4 share the node b. Its failure stops the cluster.",
        ),
    ] {
        let cluster = healthy(nodes.len() as u64);
        let mut details = details(&cluster);
        for (details, node) in details.values_mut().zip(nodes.chars()) {
            details.node = Some(node.into());
        }
        let report = crate::diagnose(&cluster, &details);
        assert_eq!(messages(&report, Warning), warning);
        assert_eq!(
            messages(&report, Level::Ok).contains("can fail"),
            warning.is_empty()
        );
    }
}

#[test]
fn one_slow_sample_of_few_is_no_warning() {
    for bucket in [
        "etcd_disk_wal_fsync_duration_seconds_bucket{",
        "etcd_network_peer_round_trip_time_seconds_bucket{To=\"1\",",
    ] {
        for (count, is_slow) in [(10, false), (30, true)] {
            let mut cluster = healthy(3);
            add_metric(&mut cluster, 2, &format!("{bucket}le=\"1\"}} {count}"));
            let report = diagnose(&cluster);
            assert_eq!(
                messages(&report, Warning).contains("p99"),
                is_slow,
                "{bucket}"
            );
            assert_eq!(
                messages(&report, Unchecked).contains("too few samples"),
                !is_slow,
                "{bucket}"
            );
            assert_eq!(report.findings.iter().any(|it| it.lacks_samples), !is_slow);
        }
    }
}

#[test]
fn logins_fail_only_while_authentication_is_enabled() {
    for (code, is_failure) in [("FailedPrecondition", false), ("InvalidArgument", true)] {
        let mut cluster = healthy(3);
        add_calls(&mut cluster, "Authenticate", code, 9);
        assert_eq!(
            messages(&diagnose(&cluster), Warning).contains("Authenticate"),
            is_failure
        );
    }
}

fn remedy(cluster: &Cluster, check: &str) -> String {
    let findings = diagnose(cluster).findings.into_iter();
    let found = findings.filter(|it| it.check == check && it.level == Blocker);
    found.filter_map(|it| it.remedy).collect()
}

#[test]
fn the_survivor_of_a_lost_quorum_needs_no_repair() {
    let mut cluster = healthy(3);
    stop(&mut cluster, 2);
    stop(&mut cluster, 3);
    cluster.list_is_current = false;
    probe(&mut cluster, 1).health = Err("etcdserver: no leader".into());
    let remedy = remedy(&cluster, "quorum");
    assert!(remedy.contains("repair m2, m3."), "{remedy}");
}

#[test]
fn a_full_quota_names_its_runbook() {
    let mut cluster = healthy(3);
    let status = &mut probe(&mut cluster, 2).status;
    status.db_size = status.db_size_quota;
    status.db_size_in_use = status.db_size;
    status.errors.push("memberID:2 alarm:NOSPACE".into());
    for check in ["alarms", "quota"] {
        assert!(remedy(&cluster, check).contains("full-quota.md"), "{check}");
    }
}
