//! From observations to findings. Nothing here reads a clock, a file or the network.

mod adoption;
mod availability;
mod backup;
mod backup_layout;
mod client_issuers;
mod data;
mod exposure;
mod files;
mod membership;
mod one_sided;
mod peer_keys;
mod peer_trust;
mod peer_urls;
mod peers;
mod refusals;
mod requests;
mod resources;
mod revisions;
mod settings;
mod sickness;
mod space;
mod standby;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use super::facts::{Details, DetailsById};
use super::observed::{Cluster, Member, Observer};
use super::report::{Finding, Level, MemberReport, Report};
use std::collections::BTreeMap;

/// A cluster with the details of its members.
struct Observed<'a> {
    cluster: &'a Cluster,
    details: &'a DetailsById,
}

impl std::ops::Deref for Observed<'_> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        self.cluster
    }
}

impl Observed<'_> {
    fn details(&self, member: &Member) -> Option<&Details> {
        self.details.get(&member.listed.id)
    }

    fn relayed_after(&self, member: &Member) -> Option<&str> {
        self.details(member)?.relayed_after.as_deref()
    }

    /// Whether only its client URL is known to fail: nobody has tried its peer port, and a peer is connected to it.
    fn is_unknown(&self, member: &Member) -> bool {
        let was_tried = self.observer == Observer::Member || self.relayed_after(member).is_some();
        member.probe.is_err() && !was_tried && self.is_connected(member)
    }
}

/// The findings of one check.
struct Findings {
    check: &'static str,
    list: Vec<Finding>,
}

impl Findings {
    fn add(&mut self, level: Level, message: impl Into<String>, remedy: impl Into<String>) {
        let (message, remedy) = (message.into(), Some(remedy.into()));
        self.list.push(Finding {
            level,
            check: self.check,
            message,
            remedy,
            lacks_samples: false,
        });
    }

    fn lacks_samples(&mut self, message: String) {
        self.list.push(Finding {
            level: Level::Unchecked,
            check: self.check,
            message,
            remedy: Some("Run again in a few minutes, after more writes.".into()),
            lacks_samples: true,
        });
    }

    fn ok(&mut self, message: impl Into<String>) {
        let (level, message) = (Level::Ok, message.into());
        self.list.push(Finding {
            level,
            check: self.check,
            message,
            remedy: None,
            lacks_samples: false,
        });
    }

    /// Reports success, unless the check has found a problem or could not finish.
    fn otherwise_ok(&mut self, message: impl Into<String>) {
        if self.list.is_empty() {
            self.ok(message);
        }
    }
}

/// That section rules out the harmless causes before it names a forced recovery.
const NO_QUORUM: &str =
    "\"No quorum\" in docs/guides/cluster.md lists the causes and their remedies.";

const MAKE_ROOM: &str = "Delete keys and compact, or raise --quota-backend-bytes: see docs/guides/full-quota.md. \
    If a member runs etcd, also defragment it.";

type Check = fn(&Observed<'_>, &mut Findings);

const CHECKS: [(&str, Check); 28] = [
    ("endpoints", availability::endpoints),
    ("certificates", resources::certificates),
    ("peer-trust", peer_trust::handshakes),
    ("client-issuers", client_issuers::count),
    ("health", availability::health),
    ("quorum", availability::quorum),
    ("membership", membership::automatic),
    ("standby", standby::lag),
    ("alarms", data::alarms),
    ("memory", requests::memory),
    ("connections", requests::connections),
    ("prefix-quotas", requests::prefix_quotas),
    ("rate-limits", requests::rate_limits),
    ("errors", requests::errors),
    ("peer-urls", peer_urls::listening),
    ("data", |cluster, found| {
        data::agreement(cluster, found);
        revisions::may_repeat(cluster, found);
    }),
    ("versions", settings::versions),
    ("patches", adoption::patches),
    ("settings", settings::differences),
    ("quota", resources::quota),
    ("etcd-quota", adoption::quota),
    ("disk", |cluster, found| {
        resources::disk(cluster, found);
        backup_layout::shared_disk(cluster, found);
    }),
    ("space", space::disk_space),
    ("files", files::directories),
    ("network", resources::network),
    ("backup", |cluster, found| {
        backup::continuous(cluster, found);
        backup_layout::differences(cluster, found);
    }),
    ("backup-proof", backup::proof),
    ("exposure", |cluster, found| {
        peer_keys::open_names(cluster, found);
        exposure::gateway(cluster, found);
    }),
];

/// Runs every check.
pub fn diagnose(cluster: &Cluster, details: &DetailsById) -> Report {
    let cluster = &Observed { cluster, details };
    let is_reachable = cluster.reachable().next().is_some();
    let mut findings = Vec::new();
    let mut skipped = Vec::new();
    for (check, run) in CHECKS {
        if is_reachable || check == "endpoints" {
            let mut found = Findings {
                check,
                list: Vec::new(),
            };
            run(cluster, &mut found);
            findings.extend(found.list);
        } else {
            skipped.push(check);
        }
    }
    if !is_reachable {
        findings.push(Finding {
            level: Level::Blocker,
            check: "endpoints",
            message: format!(
                "No member could be examined. Not checked: {}.",
                skipped.join(", ")
            ),
            remedy: Some(format!(
                "Set --endpoints to the client URL of a running voter. {NO_QUORUM}"
            )),
            lacks_samples: false,
        });
    }
    findings.sort_by_key(|finding| finding.level);
    Report {
        blocked: findings.iter().any(|it| it.level == Level::Blocker),
        cluster_id: is_reachable.then(|| format!("{:x}", cluster.id)),
        backup_age_seconds: backup::age(cluster),
        members: cluster
            .members
            .iter()
            .map(|it| describe(cluster, it, &findings))
            .collect(),
        findings,
    }
}

fn describe(cluster: &Observed<'_>, member: &Member, findings: &[Finding]) -> MemberReport {
    let (can_restart, restart_reason) = availability::restart(cluster, member, findings);
    let (can_adopt, adopt_reason) = adoption::verdict(cluster, member, can_restart, findings);
    let follows = |it: &Member| {
        it.is_healthy() && it.status().is_some_and(|it| it.leader == member.listed.id)
    };
    let is_unseen_leader = cluster.is_unknown(member) && cluster.members.iter().any(follows);
    MemberReport {
        name: member.name(),
        id: format!("{:x}", member.listed.id),
        endpoint: member.probe.as_ref().ok().map(|it| it.endpoint.clone()),
        kind: member.kind(),
        version: member.status().map(|it| it.version.clone()),
        role: match (
            member.listed.is_learner,
            member.is_leader() || is_unseen_leader,
        ) {
            (true, _) if member.listed.is_standby() => "standby",
            (true, _) => "learner",
            (_, true) => "leader",
            _ => "voter",
        },
        health: match (member.probe.is_ok(), member.is_healthy()) {
            _ if cluster.is_unknown(member) => "unknown",
            (false, _) => "unreachable",
            _ if member.relaying_cause().is_some() => "relaying",
            (_, false) => "unhealthy",
            _ => sickness::causes(member)
                .next()
                .map_or("healthy", |it| it.health),
        },
        lag_entries: cluster.lag(member),
        lag_seconds: standby::lag_seconds(cluster, member).filter(|it| it.is_finite()),
        db_bytes: member.status().map(|it| it.db_size).filter(|it| *it > 0),
        alarms: data::alarms_of(cluster, member),
        quota_bytes: member.quota(),
        fsync_p99_seconds: member.fsync_p99(),
        peer_round_trip_p99_seconds: cluster.round_trip_p99(member),
        can_restart,
        restart_reason,
        can_adopt,
        adopt_reason,
    }
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    members
        .into_iter()
        .map(Member::name)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Members by a value that they have.
struct Groups<'a>(BTreeMap<String, Vec<&'a Member>>);

impl<'a> Groups<'a> {
    /// Leaves out the members whose value is unknown.
    fn by(cluster: &'a Cluster, value: impl Fn(&Member) -> Option<String>) -> Self {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for member in &cluster.members {
            if let Some(value) = value(member) {
                groups.entry(value).or_default().push(member);
            }
        }
        Self(groups)
    }

    fn differ(&self) -> bool {
        self.0.len() > 1
    }

    fn text(&self) -> String {
        let group =
            |(value, members): (_, &Vec<&Member>)| format!("{value} on {}", names(members.clone()));
        self.0.iter().map(group).collect::<Vec<_>>().join("; ")
    }
}
