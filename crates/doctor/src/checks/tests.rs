mod issuers;
mod links;
mod revisions;
mod routine;
mod standby;
mod trust;

use crate::facts::{Details, DetailsById, PeerFault, QuotaUse};
use crate::metrics::Metrics;
use crate::observed::{Chain, Cluster, Expiry, Exposure, Hash, Hashes, Member, Probe};
use crate::recent::Counts;
use crate::report::Level::{self, Blocker, Unchecked, Warning};
use crate::report::Report;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::rusdpb::{Quota, QuotaStatus};

const METRICS: &str = r#"rusd_port_depth 0
rusd_memory_pressure 0
rusd_client_connections 1
rusd_client_connections_limit 100
rusd_disk_free_bytes{part="storage"} 1000
rusd_disk_size_bytes{part="storage"} 9000
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"} 9
etcd_network_peer_round_trip_time_seconds_bucket{To="1",le="0.001"} 9
etcd_network_active_peers{Remote="1"} 1
etcd_network_active_peers{Remote="2"} 1
etcd_network_active_peers{Remote="3"} 1
etcd_network_active_peers{Remote="4"} 1
etcd_network_active_peers{Remote="5"} 1
"#;
const HASH: Hash = Hash::Value {
    compacted: 2,
    hash: 7,
};

/// Every count in a member's metrics is recent.
fn details(cluster: &Cluster) -> DetailsById {
    let of = |it: &Member| Details {
        recent: it.metrics().map(Counts::of),
        quotas: Some(Vec::new()),
        knows_admission: it.kind() == Some("rusd"),
        ..Details::default()
    };
    cluster
        .members
        .iter()
        .map(|it| (it.listed.id, of(it)))
        .collect()
}

fn diagnose(cluster: &Cluster) -> Report {
    super::diagnose(cluster, &details(cluster))
}

fn healthy(size: u64) -> Cluster {
    let member = |id| Member {
        listed: pb::Member {
            id,
            name: format!("m{id}"),
            ..Default::default()
        },
        probe: Ok(Probe {
            endpoint: format!("http://m{id}:2379"),
            status: pb::StatusResponse {
                version: "3.7.1".into(),
                leader: 1,
                db_size: 10,
                db_size_quota: 100,
                ..Default::default()
            },
            health: Ok(()),
            metrics: Ok(Metrics(METRICS.into())),
            command_line: Ok(Vec::new()),
            kind: None,
            exposure: Some(Exposure::default()),
        }),
    };
    Cluster {
        members: (1..=size).map(member).collect(),
        list_is_current: true,
        hashes: Some(Hashes {
            revision: 9,
            by_member: (1..=size).map(|id| (id, HASH)).collect(),
        }),
        ..Cluster::default()
    }
}

fn probe(cluster: &mut Cluster, id: usize) -> &mut Probe {
    cluster.members[id - 1].probe.as_mut().unwrap()
}

fn add_metric(cluster: &mut Cluster, id: usize, line: &str) {
    probe(cluster, id).metrics.as_mut().unwrap().0 += &format!("{line}\n");
}

fn replace_link(cluster: &mut Cluster, id: usize, remote: u64, line: &str) {
    let metrics = &mut probe(cluster, id).metrics.as_mut().unwrap().0;
    *metrics = metrics.replace(
        &format!("etcd_network_active_peers{{Remote=\"{remote}\"}} 1"),
        line,
    );
}

fn set_hash(cluster: &mut Cluster, id: u64, hash: Hash) {
    cluster.hashes.as_mut().unwrap().by_member.insert(id, hash);
}

/// The first series of a name counts.
fn set_metric(cluster: &mut Cluster, line: &str) {
    probe(cluster, 2).metrics = Ok(Metrics(format!("{line}\n{METRICS}")));
}

fn add_calls(cluster: &mut Cluster, method: &str, code: &str, count: u64) {
    let labels = format!(r#"grpc_code="{code}",grpc_method="{method}""#);
    add_metric(
        cluster,
        2,
        &format!("grpc_server_handled_total{{{labels}}} {count}"),
    );
}

fn exceed(cluster: &mut Cluster, kind: &str, mode: &str) {
    let line = format!(r#"rusd_policy_exceeded_total{{kind="{kind}",mode="{mode}"}} 2"#);
    (1..=2).for_each(|id| add_metric(cluster, id, &line));
}

fn set_flags(cluster: &mut Cluster, id: usize, flags: &str) {
    probe(cluster, id).command_line = Ok(flags.split(' ').map(String::from).collect());
}

fn move_peer(cluster: &mut Cluster, to: &str) {
    cluster.members[1].listed.peer_ur_ls = vec!["http://192.0.2.1:1".into()];
    set_flags(
        cluster,
        2,
        &format!("--listen-peer-urls={to} --initial-advertise-peer-urls={to}"),
    );
}

fn stop(cluster: &mut Cluster, id: u64) {
    hide(cluster, id);
    for other in 1..=cluster.members.len() {
        if cluster.members[other - 1].probe.is_ok() {
            replace_link(cluster, other, id, "");
        }
    }
}

/// Only its peers can reach the member.
fn hide(cluster: &mut Cluster, id: u64) {
    cluster.members[id as usize - 1].probe = Err("Connection refused".into());
    cluster.hashes.as_mut().unwrap().by_member.remove(&id);
}

fn add_certificate(cluster: &mut Cluster, has_leaf: bool, expiries: &[i64]) {
    let certificate = |&not_after| Expiry {
        subject: "CN=a".into(),
        not_after,
    };
    let certificates = Ok(expiries.iter().map(certificate).collect());
    cluster.certificates.push(Chain {
        place: "a port".into(),
        has_leaf,
        certificates,
    });
}

fn add_malformed_certificate(cluster: &mut Cluster) {
    add_certificate(cluster, true, &[]);
    cluster.certificates[0].certificates = crate::observed::checked_expiries(&[b"\x30\0"]);
}

fn fail_reload(cluster: &mut Cluster, file: &str) {
    let line = format!(r#"rusd_tls_reload_failing{{endpoint="peer",file="{file}"}} 1"#);
    add_metric(cluster, 2, &line);
}

fn expose(cluster: &mut Cluster, id: usize, any_origin: bool, any_host: bool) {
    probe(cluster, id).exposure = Some(Exposure {
        any_origin,
        any_host,
    });
}

/// Gives a member this much data, under a quota of 8 MiB.
fn fill(cluster: &mut Cluster, bytes: i64, records: u64) {
    let status = &mut probe(cluster, 2).status;
    (status.db_size, status.db_size_quota) = (bytes, 8 << 20);
    add_metric(cluster, 2, &format!("rusd_mvcc_records {records}"));
}

#[test]
fn a_sick_member_is_named_and_leaves_no_margin() {
    for (value, health) in [(0, "healthy"), (1, "slow-disk")] {
        let mut cluster = healthy(3);
        let line = format!(r#"rusd_member_sick{{cause="slow_disk"}} {value}"#);
        add_metric(&mut cluster, 2, &line);
        let (report, is_well) = (diagnose(&cluster), value == 0);
        let says = |words| report.findings.iter().any(|it| it.message.contains(words));
        assert_eq!((report.members[1].health, report.blocked), (health, false));
        assert_eq!([says("can fail"), !says("m2 is sick")], [is_well; 2]);
        let restarts: Vec<_> = report.members.iter().map(|it| it.can_restart).collect();
        assert_eq!(restarts, [is_well, true, is_well]);
    }
}

#[test]
fn a_fork_that_one_member_reports_blocks_and_a_copy_warns() {
    let cluster = healthy(3);
    for (fault, level, text) in [
        (
            PeerFault::Forked,
            Blocker,
            "m1 has committed other entries than m2",
        ),
        (
            PeerFault::Copied,
            Warning,
            "a copy of the data of m1 calls m2",
        ),
        (
            PeerFault::Failed("expired".into()),
            Warning,
            "m2 cannot connect to m1: expired",
        ),
    ] {
        let mut details = details(&cluster);
        details
            .get_mut(&2)
            .unwrap()
            .peer_faults
            .push(("m1".into(), fault));
        let findings = super::diagnose(&cluster, &details).findings;
        assert!(
            findings
                .iter()
                .any(|it| it.level == level && it.message.contains(text)),
            "{text}"
        );
    }
}

#[test]
fn data_that_fits_the_quota_in_etcd_has_no_finding() {
    for (bytes, records) in [(4096, 0), (1 << 20, 17_000), (6 << 20, 60)] {
        let mut cluster = healthy(3);
        fill(&mut cluster, bytes, records);
        let findings = diagnose(&cluster).findings;
        assert!(findings.iter().all(|it| it.check != "etcd-quota"));
    }
}

fn restartable(cluster: &Cluster) -> String {
    let members = diagnose(cluster).members;
    members
        .iter()
        .map(|it| if it.can_restart { 'y' } else { 'n' })
        .collect()
}

/// A change to three healthy members; the level, check and text of its finding; which members can then restart.
type Case = (
    fn(&mut Cluster),
    Level,
    &'static str,
    &'static str,
    &'static str,
);

const FULL_INDEX: &str = "rusd_memory_index_bytes 800\nrusd_memory_index_budget_bytes 1000\n\
    rusd_memory_index_free_keys 2";

#[rustfmt::skip]
const CASES: &[Case] = &[
    (|c| stop(c, 3), Blocker, "health", "m3 is unreachable", "nny"),
    (|c| add_metric(c, 3, "rusd_write_stall_seconds 5"), Blocker, "health", "stalled for 5 s", "nny"),
    (|c| probe(c, 3).status.errors.push("relaying: full_disk".into()), Blocker, "health", "m3 is relaying", "nny"),
    (|c| probe(c, 3).health = Err("timeout".into()), Blocker, "health", "m3 is unhealthy", "nny"),
    (|c| { stop(c, 2); stop(c, 3); c.list_is_current = false }, Blocker, "quorum", "1 of 3", "nnn"),
    (|c| { hide(c, 2); hide(c, 3) }, Unchecked, "quorum", "has confirmed the quorum", "nnn"),
    (|c| hide(c, 3), Unchecked, "health", "m3 is connected", "nny"),
    (|c| set_metric(c, "rusd_memory_pressure 1"), Warning, "memory", "m2 delays writes", "yyy"),
    (|c| set_metric(c, "rusd_memory_pressure 2"), Blocker, "memory", "m2 rejects writes", "yyy"),
    (|c| set_metric(c, r#"rusd_write_refusals_total{reason="memory"} 3"#), Warning, "memory", "3 requests", "yyy"),
    (|c| set_metric(c, r#"rusd_write_refusals_total{reason="queue"} 3"#), Warning, "errors", "overloaded", "yyy"),
    (|c| set_metric(c, "rusd_message_memory_evictions_total 2"), Warning, "memory", "2 stalled clients", "yyy"),
    (|c| set_metric(c, r#"rusd_refusals_total{reason="calls"} 3"#), Warning, "memory", "were open (calls)", "yyy"),
    (|c| set_metric(c, r#"rusd_refusals_total{reason="logins"} 3"#), Warning, "errors", "hashed (logins)", "yyy"),
    (|c| set_metric(c, r#"rusd_refusals_total{reason="new"} 1"#), Warning, "errors", "rejected 1 request", "yyy"),
    (|c| set_metric(c, FULL_INDEX), Warning, "memory", "about 2 more keys", "yyy"),
    (|c| set_metric(c, "rusd_client_connections 90"), Warning, "connections", "m2 has 90", "yyy"),
    (|c| set_metric(c, "rusd_client_connection_limit_reached_total 2"), Warning, "connections", "2 times", "yyy"),
    (|c| set_metric(c, r#"rusd_disk_free_bytes{part="storage"} 800"#), Warning, "space", "nearly full", "yyy"),
    (|c| exceed(c, "quota", "enforce"), Warning, "prefix-quotas", "rejected 4 requests", "yyy"),
    (|c| exceed(c, "limit", "enforce"), Warning, "rate-limits", "on m1, m2", "yyy"),
    (|c| { add_calls(c, "Range", "OK", 999); add_calls(c, "Put", "Unknown", 9) }, Warning, "errors", "9 of 9", "yyy"),
    (|c| probe(c, 2).metrics = Err("404".into()), Unchecked, "errors", "m2", "yyy"),
    (|c| probe(c, 2).metrics = Ok(Metrics(METRICS.replace("rusd_memory", "other"))), Unchecked, "memory", "m2", "yyy"),
    (|c| move_peer(c, "http://192.0.2.2:1"), Warning, "peer-urls", "listens on http://192.0.2.2:1", "yyy"),
    (|c| move_peer(c, "http://0.0.0.0:1"), Unchecked, "peer-urls", "m2", "yyy"),
    (|c| c.list_is_current = false, Unchecked, "quorum", "stale", "nnn"),
    (|c| c.members[2].listed.is_learner = true, Warning, "quorum", "2 of 2", "nny"),
    (|c| { c.members[2].listed.is_learner = true; stop(c, 3) }, Warning, "health", "m3", "nny"),
    (|c| c.members.clear(), Blocker, "endpoints", "Not checked: certificates, peer-trust, client-issuers, health", ""),
    (|c| c.foreign_endpoints.push("http://x:1".into()), Blocker, "endpoints", "http://x:1", "yyy"),
    (|c| probe(c, 1).status.errors.push("memberID:2  alarm:NOSPACE ".into()), Blocker, "alarms", "for m2", "yyy"),
    (|c| probe(c, 1).status.errors.push("alarm:CORRUPT".into()), Blocker, "alarms", "member 0", "nnn"),
    (|c| set_hash(c, 2, Hash::Value { compacted: 2, hash: 8 }), Blocker, "data", "7 on m1, m3; 8 on m2", "nnn"),
    (|c| set_hash(c, 2, Hash::Value { compacted: 3, hash: 8 }), Unchecked, "data", "compacted", "yyy"),
    (|c| set_hash(c, 2, Hash::MissingRevision), Blocker, "data", "lacks revision 9", "nnn"),
    (|c| set_hash(c, 2, Hash::Failed("permission denied".into())), Unchecked, "data", "m2", "yyy"),
    (|c| c.hashes = None, Unchecked, "data", "not compared", "yyy"),
    (|c| probe(c, 2).status.db_size = 80, Warning, "quota", "m2 uses 80%", "yyy"),
    (|c| probe(c, 2).status.db_size = i64::MAX, Blocker, "quota", "m2 uses", "yyy"),
    (|c| fill(c, 6 << 20, 105_000), Warning, "etcd-quota", "the quota is 8", "yyy"),
    (|c| fill(c, 4 << 20, 70_000), Unchecked, "etcd-quota", "up to", "yyy"),
    (|c| fill(c, 4 << 20, 2_000), Warning, "etcd-quota", "NOSPACE", "yyy"),
    (|c| probe(c, 2).status.db_size_quota = 0, Unchecked, "quota", "m2", "yyy"),
    (|c| probe(c, 2).status.db_size_quota = -1, Warning, "settings", "none on m2", "yyy"),
    (|c| probe(c, 2).command_line = Ok(vec!["-max-txn-ops".into(), "9".into()]), Warning, "settings", "9 on m2", "yyy"),
    (|c| probe(c, 2).command_line = Ok(vec!["--data-dir=/k0s/etcd".into()]), Warning, "files", "On m2", "yyy"),
    (|c| probe(c, 2).command_line = Ok(vec!["--config-file=/rke2/server/db/etcd/config".into()]), Warning, "files", "suggests RKE2", "yyy"),
    (|c| probe(c, 2).status.version = "3.6.5".into(), Warning, "versions", "as 3.6.5 on m2", "yyy"),
    (|c| probe(c, 2).metrics = Err("404".into()), Unchecked, "disk", "m2: 404", "yyy"),
    (|c| probe(c, 2).metrics = Err("404".into()), Unchecked, "network", "m2", "yyy"),
    (|c| add_metric(c, 2, r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="1"} 99"#), Warning, "disk", "m2", "yyy"),
    (|c| replace_link(c, 2, 3, r#"etcd_network_active_peers{Remote="3"} 0"#), Warning, "network", "to m3", "nyy"),
    (|c| add_metric(c, 2, "rusd_disk_short 1"), Warning, "space", "m2 is short of space", "yyy"),
    (|c| add_metric(c, 2, "rusd_disk_log_paused 1"), Blocker, "space", "m2 is full", "yyy"),
    (|c| add_metric(c, 2, "rusd_disk_full 1"), Blocker, "space", "m2 does not fit", "yyy"),
    (|c| add_metric(c, 2, "rusd_checkpoint_missing 1"), Warning, "space", "m2 has no usable checkpoint", "yyy"),
    (|c| probe(c, 2).metrics = Ok(Metrics(METRICS.replace("rusd_disk", "other"))), Unchecked, "space", "m2", "yyy"),
    (|c| replace_link(c, 2, 3, ""), Warning, "network", "to m3", "nyy"),
    (|c| add_certificate(c, true, &[86_400]), Warning, "certificates", "expires at 1970-01-02", "yyy"),
    (|c| add_certificate(c, true, &[-1]), Blocker, "certificates", "expired", "nnn"),
    (|c| add_certificate(c, true, &[1 << 30, -1]), Blocker, "certificates", "expired", "nnn"),
    (|c| add_certificate(c, false, &[-1]), Blocker, "certificates", "expired", "nnn"),
    (|c| add_certificate(c, false, &[-1, 1 << 30]), Warning, "certificates", "expired", "yyy"),
    (|c| fail_reload(c, "crl"), Blocker, "certificates", "m2 cannot load its peer CRL file", "nnn"),
    (|c| fail_reload(c, "ca"), Blocker, "certificates", "m2 cannot load its peer CA file", "nnn"),
    (add_malformed_certificate, Warning, "certificates", "a port: certificate 1 is malformed", "yyy"),
    (|c| expose(c, 2, true, true), Warning, "exposure", "--cors and --host-whitelist are open on m2.", "yyy"),
    (|c| { expose(c, 1, true, false); expose(c, 3, true, false) }, Warning, "exposure", "is open on m1, m3", "yyy"),
    (|c| expose(c, 2, false, true), Warning, "exposure", "and --host-whitelist is open", "yyy"),
    (|c| probe(c, 2).exposure = None, Unchecked, "exposure", "m2", "yyy"),
];

#[test]
fn a_snapshot_that_did_not_fit_is_reported_until_the_member_has_caught_up() {
    let mut cluster = healthy(3);
    add_metric(&mut cluster, 2, "rusd_snapshot_lacks_space 1");
    for (applied, is_reported) in [(5, true), (9, false)] {
        probe(&mut cluster, 1).status.raft_index = 9;
        probe(&mut cluster, 2).status.raft_applied_index = applied;
        let report = format!("{:?}", diagnose(&cluster));
        assert_eq!(report.contains("m2 cannot catch up"), is_reported);
    }
}

#[test]
fn a_member_has_its_lag_and_its_own_alarms() {
    let mut cluster = healthy(3);
    for (id, applied) in [(1, 9), (2, 5)] {
        let status = &mut probe(&mut cluster, id).status;
        (status.raft_index, status.raft_applied_index) = (applied, applied);
        status.errors.push("memberID:2 alarm:NOSPACE".into());
    }
    let members = diagnose(&cluster).members.into_iter();
    let shown = members.map(|it| format!("{:?} {:?}", it.lag_entries, it.alarms));
    let expected = ["Some(0) []", r#"Some(4) ["NOSPACE"]"#, "None []"];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
}

#[test]
fn each_problem_has_a_finding_with_a_remedy() {
    for (change, level, check, text, restarts) in CASES {
        let mut cluster = healthy(3);
        change(&mut cluster);
        let report = diagnose(&cluster);
        let mut findings = report.findings.iter();
        let finding = findings
            .find(|it| (it.level, it.check) == (*level, *check) && it.message.contains(text));
        assert!(
            finding.is_some_and(|it| it.remedy.is_some()),
            "{check} {text}: {report:#?}"
        );
        assert_eq!(
            report.blocked,
            *level == Blocker,
            "{check} {text}: {report:#?}"
        );
        assert_eq!(restartable(&cluster), *restarts, "{check} {text}");
    }
}

#[test]
fn a_healthy_cluster_has_only_its_hidden_settings_unchecked() {
    let mut cluster = healthy(3);
    exceed(&mut cluster, "limit", "dry-run");
    for (code, count) in [("OK", 100), ("Canceled", 100), ("Unavailable", 9)] {
        add_calls(&mut cluster, "Put", code, count);
    }
    add_calls(&mut cluster, "Status", "Unauthenticated", 100);
    let report = diagnose(&cluster);
    let open = report.findings.iter().filter(|it| it.level != Level::Ok);
    assert_eq!(
        open.map(|it| (it.level, it.check)).collect::<Vec<_>>(),
        [(Unchecked, "settings")]
    );
}

#[test]
#[rustfmt::skip]
fn settings_are_compared_by_value() {
    for (first, second, differ) in [
        ("--auto-compaction-retention=1h", "--auto-compaction-retention 60m", false),
        ("--auto-compaction-retention=1", "--auto-compaction-retention=3600s", false),
        ("--auto-compaction-retention=1.5h", "--auto-compaction-retention=1h30m0s", false),
        ("--auto-compaction-retention=0s", "", false),
        ("--auto-compaction-retention=1h", "--auto-compaction-retention=1m", true),
        ("--auto-compaction-retention=1", "--auto-compaction-retention=1 --auto-compaction-mode=revision", true),
        ("--max-txn-ops=0x100", "--max-txn-ops=256", false),
        ("--max-txn-ops=128", "", false),
    ] {
        let mut cluster = healthy(2);
        set_flags(&mut cluster, 1, first);
        set_flags(&mut cluster, 2, second);
        let mut findings = diagnose(&cluster).findings.into_iter();
        assert_eq!(findings.any(|it| (it.level, it.check) == (Warning, "settings")), differ, "{first}, {second}");
    }
}

#[test]
fn a_full_quota_is_named_unless_it_is_a_dry_run() {
    let status = |(prefix, keys, dry_run): (&'static str, _, _)| QuotaStatus {
        quota: Some(Quota {
            prefix: prefix.into(),
            max_keys: 10,
            dry_run,
            ..Quota::default()
        }),
        keys,
        ..QuotaStatus::default()
    };
    let quotas = [("/a", 8, false), ("/`b\x1b", 10, false), ("/c", 10, true)].map(status);
    let cluster = healthy(1);
    let mut details = details(&cluster);
    details.get_mut(&1).unwrap().quotas = Some(QuotaUse::fullest(quotas));
    let findings = super::diagnose(&cluster, &details).findings.into_iter();
    let found = findings
        .filter(|it| it.check == "prefix-quotas")
        .map(|it| it.message);
    assert_eq!(
        Vec::from_iter(found),
        [r#"The quota of prefix "/\x60b\u001b" is full: 10 of 10 keys."#]
    );
}

#[test]
fn the_followers_name_a_leader_that_cannot_be_examined() {
    let mut cluster = healthy(3);
    hide(&mut cluster, 1);
    let leader = &diagnose(&cluster).members[0];
    assert_eq!((leader.role, leader.health), ("leader", "unknown"));
}

#[test]
fn a_restart_must_leave_a_quorum() {
    for (size, stopped, expected) in [
        (1, 0, "n"),
        (2, 0, "nn"),
        (4, 1, "ynnn"),
        (5, 1, "yyyyy"),
        (5, 2, "yynnn"),
    ] {
        let mut cluster = healthy(size);
        (1..=stopped).for_each(|id| stop(&mut cluster, id));
        assert_eq!(restartable(&cluster), expected);
    }
}

/// A member is `rusd`, `stopped`, or a version of etcd.
fn of_kinds(kinds: &[&str]) -> Cluster {
    let mut cluster = healthy(kinds.len() as u64);
    for (kind, id) in kinds.iter().zip(1..) {
        if *kind == "stopped" {
            stop(&mut cluster, id as u64);
        } else if *kind != "rusd" {
            let metrics = METRICS
                .replace("rusd_port_depth", "etcd_server_go_version")
                .replace("rusd_", "other_");
            probe(&mut cluster, id).metrics = Ok(Metrics(metrics));
            probe(&mut cluster, id).status.version = (*kind).into();
        }
    }
    cluster
}

#[test]
fn without_a_quota_only_a_smaller_one_of_etcd_warns() {
    for (other, quota, level) in [
        ("rusd", 1 << 20, Level::Ok),
        ("3.7.1", -1, Level::Ok),
        ("3.7.1", 2 << 30, Level::Ok),
        ("3.7.1", 8 << 20, Warning),
    ] {
        let mut cluster = of_kinds(&[other, "rusd"]);
        fill(&mut cluster, 6 << 20, 105_000);
        probe(&mut cluster, 1).status.db_size_quota = quota;
        probe(&mut cluster, 2).status.db_size_quota = -1;
        let findings = diagnose(&cluster).findings;
        let found = findings.iter().find(|it| it.check == "etcd-quota").unwrap();
        assert_eq!(found.level, level, "{other} with {quota}");
        assert!(found.message.contains("need --quota-backend-bytes="));
        assert_eq!(found.message.contains("on m1"), level == Warning);
    }
}

#[test]
fn rusds_own_version_is_shown_where_it_is_known() {
    let mut cluster = healthy(3);
    add_metric(
        &mut cluster,
        2,
        r#"rusd_build_info{revision="a",version="1.2.3"} 1"#,
    );
    let findings = diagnose(&cluster).findings;
    let finding = findings.iter().find(|it| it.check == "versions");
    for text in [
        "rusd 1.2.3 as 3.7.1 on m2",
        "unknown version as 3.7.1 on m1",
    ] {
        assert!(
            finding.is_some_and(|it| it.message.contains(text)),
            "{finding:?}"
        );
    }
}

#[test]
fn a_member_is_adopted_only_among_supported_patches_that_agree() {
    let cases: &[(&[&str], Level, &str, &str)] = &[
        (
            &["3.6.5", "3.6.8", "3.6.0"],
            Level::Ok,
            "3.6.0 to 3.6.8",
            "yyy",
        ),
        (
            &["3.5.21", "rusd", "3.5.21"],
            Level::Ok,
            "3.5.21 to 3.5.27",
            "yny",
        ),
        (&["3.6.5"], Level::Ok, "3.6.0 to 3.6.8", "y"),
        (&["3.6.5", "3.6.5"], Level::Ok, "3.6.0 to 3.6.8", "nn"),
        (
            &["3.6.5", "3.6.5", "stopped"],
            Level::Ok,
            "3.6.0 to 3.6.8",
            "nnn",
        ),
        (&["3.6.5", "3.6.9", "3.6.9"], Warning, "3.6.5 on m1", "nnn"),
        (&["3.7.0", "3.7.1", "rusd"], Blocker, "3.7.0 on m1", "nnn"),
        (
            &["3.5.20", "3.5.21", "3.5.21"],
            Warning,
            "3.5.20 on m1",
            "nnn",
        ),
    ];
    for (kinds, level, text, expected) in cases {
        let report = diagnose(&of_kinds(kinds));
        let finding = report.findings.iter().find(|it| it.check == "patches");
        assert!(
            finding.is_some_and(|it| it.level == *level && it.message.contains(text)),
            "{kinds:?}: {finding:?}"
        );
        let verdicts = report
            .members
            .iter()
            .map(|it| if it.can_adopt { 'y' } else { 'n' });
        assert_eq!(verdicts.collect::<String>(), *expected, "{kinds:?}");
    }
}

#[test]
#[rustfmt::skip]
fn backup_settings_are_compared_between_members() {
    let usual = "age_seconds 1,newest_point_timestamp_seconds 5,url_fingerprint 7,retention_seconds 0";
    for (figures, level, text) in [
        (usual, Level::Ok, "The newest restorable state"),
        ("other 1", Warning, "--backup-url is missing on m2"),
        ("age_seconds 1,url_fingerprint 8", Warning, "differ in --backup-url"),
        ("age_seconds 1,url_fingerprint 7,retention_seconds 90", Warning, "1m30s on m2"),
    ] {
        let mut cluster = healthy(2);
        for (id, figures) in [(1, usual), (2, figures)] {
            figures.split(',').for_each(|it| add_metric(&mut cluster, id, &format!("rusd_backup_{it}")));
        }
        let found = diagnose(&cluster).findings.into_iter().find(|it| it.check == "backup").unwrap();
        assert!(found.level == level && found.message.contains(text), "{found:?}");
    }
}

#[test]
#[rustfmt::skip]
fn a_proof_is_ok_only_if_a_recent_restore_has_matched() {
    for (figures, level, text) in [
        ("unproven_seconds 0", Unchecked, "It is unknown"),
        ("unproven_seconds 30", Unchecked, "No restore has been tried yet"),
        ("unproven_seconds 9000", Warning, "overdue"),
        ("unproven_seconds 30,proof_timestamp_seconds 9,proof_duration_seconds 2", Level::Ok, "ago, and took 2.0 s"),
        ("unproven_seconds 9000,proof_timestamp_seconds 9", Warning, "overdue"),
        ("unproven_seconds 30,proof_timestamp_seconds 9,checksums_timestamp_seconds 10", Unchecked, "the checksums"),
        ("unproven_seconds 30,proof_timestamp_seconds 9,proof_failed 1", Warning, "failed on m2"),
    ] {
        let mut cluster = healthy(3);
        let common = ["newest_point_timestamp_seconds 5", "verify_interval_seconds 3600"];
        for figure in figures.split(',').chain(common) {
            add_metric(&mut cluster, 2, &format!("rusd_backup_{figure}"));
        }
        for figure in ["unproven_seconds 0"].into_iter().chain(common) {
            add_metric(&mut cluster, 3, &format!("rusd_backup_{figure}"));
        }
        let found = diagnose(&cluster).findings.into_iter().find(|it| it.check == "backup-proof").unwrap();
        assert!(found.level == level && found.message.contains(text), "{found:?}");
        assert!(found.remedy.iter().all(|it| it.contains("`rusdctl backup now --prove`")), "{found:?}");
    }
}

#[test]
#[rustfmt::skip]
fn a_later_proof_on_another_member_clears_a_failure() {
    for (time, level) in [(9, Warning), (10, Level::Ok)] {
        let mut cluster = healthy(2);
        for (id, own) in [(1, "proof_failed 1"), (2, &*format!("proof_timestamp_seconds {time}"))] {
            for figure in [own, "proof_timestamp_seconds 9", "unproven_seconds 1", "newest_point_timestamp_seconds 5"] {
                add_metric(&mut cluster, id, &format!("rusd_backup_{figure}"));
            }
        }
        let found = diagnose(&cluster).findings.into_iter().find(|it| it.check == "backup-proof").unwrap();
        assert_eq!(found.level, level, "{found:?}");
    }
}

#[test]
#[rustfmt::skip]
fn a_shared_archive_blocks_and_no_fork_is_told_to_delete_a_backup() {
    for (figure, level, text) in [
        (r#"other_line_in_use{timeline="2",cluster_id="abc"} 1"#, Level::Blocker, "timeline 2 of cluster abc"),
        (r#"other_line_in_use{timeline="2",cluster_id="abc"} 0"#, Warning, "timeline 2 of cluster abc"),
        ("unknown_to_this_release 1", Warning, "another timeline"),
    ] {
        let mut cluster = healthy(1);
        for figure in ["age_seconds 1", "newest_point_timestamp_seconds 5", "forks 1", "timeline 1", figure] {
            add_metric(&mut cluster, 1, &format!("rusd_backup_{figure}"));
        }
        let found = diagnose(&cluster).findings.into_iter().find(|it| it.check == "backup").unwrap();
        assert!(found.level == level && found.message.contains(text), "{found:?}");
        assert!(!found.remedy.unwrap().contains("backup remove"));
    }
}

#[test]
fn a_restore_is_advised_only_if_no_member_may_own_the_archive() {
    let mut cluster = healthy(3);
    (1..=3).for_each(|id| add_metric(&mut cluster, id, "rusd_backup_age_seconds 1"));
    for id in 1..=3 {
        add_metric(
            &mut cluster,
            id,
            r#"rusd_backup_failing{reason="foreign"} 1"#,
        );
        let found = format!("{:?}", diagnose(&cluster).findings);
        assert_eq!(found.contains("rusdutl backup restore"), id == 3, "{found}");
        assert_eq!(found.contains("Wait for the first base"), id < 3, "{found}");
    }
}

#[test]
fn a_backup_is_judged_by_the_member_that_knows_the_newest_point() {
    let findings = |cluster: &Cluster| -> Vec<_> {
        let found = diagnose(cluster).findings.into_iter();
        let found = found.filter(|it| it.check == "backup");
        found.map(|it| (it.level, it.message)).collect()
    };
    let mut cluster = healthy(3);
    assert_eq!(findings(&cluster), []);
    for id in [2, 3] {
        add_metric(&mut cluster, id, "rusd_backup_age_seconds 2");
    }
    for (id, line, level, text) in [
        (
            1,
            "rusd_backup_age_seconds 900",
            Warning,
            "cannot restore the current timeline",
        ),
        (
            1,
            "rusd_backup_newest_point_timestamp_seconds 5",
            Warning,
            "900 s old",
        ),
        // Without a point, this is the member's uptime.
        (2, "rusd_backup_age_seconds 2", Warning, "900 s old"),
        (
            2,
            "rusd_backup_newest_point_timestamp_seconds 903",
            Level::Ok,
            "2 s old",
        ),
        (
            1,
            r#"rusd_backup_failing{reason="denied"} 1"#,
            Warning,
            "on m1: the store denies",
        ),
    ] {
        add_metric(&mut cluster, id, line);
        let found = findings(&cluster);
        assert!(
            found[0].0 == level && found[0].1.contains(text),
            "{found:?}"
        );
        assert!(found.iter().all(|it| it.0 == level), "{found:?}");
    }
}
