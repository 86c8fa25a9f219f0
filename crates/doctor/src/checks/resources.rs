//! Quota headroom, latency and certificate expiry.

use super::{Findings, Observed, names};
use crate::observed::delays_writes;
use crate::observed::{Cluster, MALFORMED_CERTIFICATE, Member, Observer, TLS_RELOAD_FAILING};
use crate::report::Level;
use crate::units::{bytes, millis};

const QUOTA_WARNING_PERCENT: i128 = 80;
const FSYNC_SECONDS_MAX: f64 = 0.010;
const COMMIT_SECONDS_MAX: f64 = 0.025;
const ROUND_TRIP_SECONDS_MAX: f64 = 0.050;
const CERTIFICATE_WARNING_DAYS: i64 = 30;
const DAY: i64 = 24 * 60 * 60;

pub(crate) const SERVE_METRICS: &str = "Make /metrics available on the member's client URL.";

pub fn quota(cluster: &Observed<'_>, found: &mut Findings) {
    let mut highest = None;
    for (member, probe) in cluster.reachable() {
        let (name, status) = (member.name(), &probe.status);
        let Some(quota) = member.quota() else {
            found.add(
                Level::Unchecked,
                format!("The quota of {name} is unknown."),
                SERVE_METRICS,
            );
            continue;
        };
        if quota < 0 {
            continue;
        }
        let percent = i128::from(status.db_size) * 100 / i128::from(quota);
        highest = highest.max(Some(percent));
        if percent >= QUOTA_WARNING_PERCENT {
            let level = if percent >= 100 {
                Level::Blocker
            } else {
                Level::Warning
            };
            let remedy = match status.db_size_in_use < status.db_size / 2 {
                true => "Run `etcdctl defrag` on the member: most of its database is free space.",
                false => super::MAKE_ROOM,
            };
            found.add(
                level,
                format!("{name} uses {percent}% of its quota of {}.", bytes(quota)),
                remedy,
            );
        }
    }
    found.otherwise_ok(match highest {
        Some(percent) => format!("The fullest member uses {percent}% of its quota."),
        None => "The quota is disabled.".into(),
    });
}

pub fn disk(cluster: &Observed<'_>, found: &mut Findings) {
    for (member, probe) in cluster.reachable() {
        let name = member.name();
        let metrics = match &probe.metrics {
            Ok(metrics) => metrics,
            Err(error) => {
                found.add(
                    Level::Unchecked,
                    format!("Cannot read /metrics of {name}: {error}."),
                    SERVE_METRICS,
                );
                continue;
            }
        };
        let mut latencies = vec![(
            "WAL fsync",
            "etcd_disk_wal_fsync_duration_seconds",
            FSYNC_SECONDS_MAX,
        )];
        // rusd's writes do not wait for its storage engine to sync.
        if member.kind() != Some("rusd") {
            let commit = "etcd_disk_backend_commit_duration_seconds";
            latencies.push(("backend commit", commit, COMMIT_SECONDS_MAX));
        }
        for (what, metric, limit) in latencies {
            let histogram = metrics.histogram(metric, |_| true);
            match histogram.quantile(0.99) {
                None => {
                    found.lacks_samples(format!("{name} has not measured a {what} yet."));
                }
                Some(p99) if p99 > limit && histogram.is_too_small_for(limit) => {
                    found.lacks_samples(format!("{name} has too few samples for a {what} p99."));
                }
                Some(p99) if p99 > limit => found.add(
                    Level::Warning,
                    format!(
                        "The {what} p99 of {name} is {}, above {}.",
                        millis(p99),
                        millis(limit)
                    ),
                    "Give the member a faster disk, or one that nothing else uses.",
                ),
                Some(_) => {}
            }
        }
    }
    found.otherwise_ok(format!(
        "The WAL fsync p99 is at most {}.",
        millis(FSYNC_SECONDS_MAX)
    ));
}

/// Whether enough samples show a slow round trip to some peer.
fn has_slow_peer(cluster: &Observed<'_>, member: &Member) -> bool {
    let is_slow = |peer: &Member| {
        let (id, name) = (
            format!("{:x}", peer.listed.id),
            "etcd_network_peer_round_trip_time_seconds",
        );
        let histogram = member
            .metrics()?
            .histogram(name, |it| it.label("To") == Some(&id));
        Some(
            histogram.quantile(0.99)? > ROUND_TRIP_SECONDS_MAX
                && !histogram.is_too_small_for(ROUND_TRIP_SECONDS_MAX),
        )
    };
    cluster
        .members
        .iter()
        .any(|it| delays_writes(member, it) && is_slow(it) == Some(true))
}

pub fn network(cluster: &Observed<'_>, found: &mut Findings) {
    super::peers::links(cluster, found);
    super::one_sided::links(cluster, found);
    if cluster.members.len() == 1 {
        return found.ok("A single member has no peers.");
    }
    let (mut unmeasured, mut unknown) = (Vec::new(), Vec::new());
    for (member, _) in cluster.reachable() {
        let name = member.name();
        let lost = names(
            cluster
                .reachable()
                .map(|it| it.0)
                .filter(|it| member.is_disconnected_from(it)),
        );
        if !lost.is_empty() {
            let remedy = "Check the peer URLs, the peer certificates and the firewall.";
            found.add(
                Level::Warning,
                format!("{name} has no peer connection to {lost}."),
                remedy,
            );
        }
        match cluster.round_trip_p99(member) {
            _ if !cluster.members.iter().any(|it| delays_writes(member, it)) => {}
            None if member.metrics().is_none() => unknown.push(member),
            None => unmeasured.push(member),
            Some(p99) if p99 > ROUND_TRIP_SECONDS_MAX && !has_slow_peer(cluster, member) => {
                found.lacks_samples(format!("{name} has too few samples for a peer round trip p99."));
            }
            Some(p99) if p99 > ROUND_TRIP_SECONDS_MAX => found.add(
                Level::Warning,
                format!("The peer round trip p99 of {name} is {}.", millis(p99)),
                "Check the network and the CPU load. Keep --election-timeout above ten round trips.",
            ),
            Some(_) => {}
        }
    }
    let message = |members| format!("No peer round trip is known for {}.", names(members));
    if !unmeasured.is_empty() {
        found.lacks_samples(message(unmeasured));
    }
    if !unknown.is_empty() {
        found.add(Level::Unchecked, message(unknown), SERVE_METRICS);
    }
    found.otherwise_ok(format!(
        "The peer round trip p99 is at most {}.",
        millis(ROUND_TRIP_SECONDS_MAX)
    ));
}

/// A member keeps the last valid version of a TLS file only until it stops. It does not start with an invalid one.
fn failing_reloads(cluster: &Cluster, found: &mut Findings) {
    for member in &cluster.members {
        let metrics = member.metrics().into_iter();
        let samples = metrics.flat_map(|it| it.samples(TLS_RELOAD_FAILING));
        for sample in samples.filter(|it| it.value > 0.0) {
            let (file, effect) = match sample.label("file") {
                Some("crl") => ("CRL file", "New revocations do not apply"),
                Some("ca") => ("CA file", "Changes to it do not apply"),
                _ => ("certificate or key", "The previous one stays in use"),
            };
            let (name, endpoint) = (member.name(), sample.label("endpoint").unwrap_or_default());
            found.add(
                Level::Blocker,
                format!("{name} cannot load its {endpoint} {file}. {effect}, and a restart would fail."),
                "Repair the file. The line `cannot reload` in the member's log has its path and the error.",
            );
        }
    }
}

pub fn certificates(cluster: &Observed<'_>, found: &mut Findings) {
    failing_reloads(cluster, found);
    let mut first: Option<(i64, &str)> = None;
    for chain in &cluster.certificates {
        let place = chain.place.as_str();
        if let Err(error) = &chain.certificates {
            let message = format!("Cannot read the certificate of {place}: {error}.");
            let (level, remedy) = match cluster.observer {
                _ if error.contains(MALFORMED_CERTIFICATE) => {
                    (Level::Warning, "Reissue the certificate: rusd rejects it.")
                }
                Observer::Member => (Level::Unchecked, "Run `rusdctl doctor`."),
                _ => (
                    Level::Unchecked,
                    "Run from a host that can reach that port.",
                ),
            };
            found.add(level, message, remedy);
        }
        let all = || chain.certificates.iter().flatten();
        let is_needed = chain.has_leaf || all().all(|it| it.not_after < cluster.now);
        for certificate in all() {
            let left = certificate.not_after.saturating_sub(cluster.now);
            first = first.filter(|it| it.0 <= left).or(Some((left, place)));
            let date = jiff::Timestamp::from_second(certificate.not_after).unwrap_or_default();
            let (level, verb) = match left {
                ..0 if is_needed => (Level::Blocker, "expired"),
                ..0 => (Level::Warning, "expired"),
                _ if left < CERTIFICATE_WARNING_DAYS * DAY => (Level::Warning, "expires"),
                _ => continue,
            };
            let message = format!(
                "The certificate \"{}\" of {place} {verb} at {date}.",
                certificate.subject
            );
            let remedy = match chain.has_leaf {
                true => "Renew the certificate and replace its file.",
                false => "Renew the CA and replace its file. Remove it if it is no longer used.",
            };
            found.add(level, message, remedy);
        }
    }
    found.otherwise_ok(match first {
        Some((left, place)) => format!(
            "The first certificate expires in {} days: that of {place}.",
            left / DAY
        ),
        None => "The examined URLs do not use TLS.".into(),
    });
}
