//! The patches of the etcd members, whether rusd can adopt a member, and whether etcd could take one back.

use super::{Findings, Groups, Observed};
use crate::etcd_size::{self, RECORDS_METRIC};
use crate::observed::{Cluster, Member};
use crate::report::{Finding, Level};
use crate::units::bytes;
use rusd_proto::apply_mode::{ApplyMode, SUPPORTED};
use rusd_proto::release::Release;
use std::collections::BTreeSet;

fn etcd_version(member: &Member) -> Option<String> {
    let version = member.status()?.version.clone();
    (member.kind() == Some("etcd")).then_some(version)
}

fn mode(version: &str) -> Option<ApplyMode> {
    ApplyMode::of(version.parse().ok()?)
}

/// A problem blocks a mixed cluster. In a cluster of etcd alone it only prevents adoption.
pub(crate) fn patches(cluster: &Observed<'_>, found: &mut Findings) {
    let is_mixed = cluster.members.iter().any(|it| it.kind() == Some("rusd"));
    let level = if is_mixed {
        Level::Blocker
    } else {
        Level::Warning
    };
    let all = Groups::by(cluster, etcd_version);
    let unsupported = Groups::by(cluster, |it| {
        etcd_version(it).filter(|it| mode(it).is_none())
    });
    let modes: BTreeSet<ApplyMode> = all.0.keys().filter_map(|it| mode(it)).collect();
    if !unsupported.0.is_empty() {
        let message = format!("rusd does not mix with etcd {}.", unsupported.text());
        found.add(
            level,
            message,
            format!("Run a supported etcd first: {SUPPORTED}."),
        );
    } else if modes.len() > 1 {
        let message = format!(
            "These etcd patches apply some requests differently: {}.",
            all.text()
        );
        found.add(level, message, "Run the same patch on all etcd members.");
    } else if let Some(range) = all.0.keys().next().and_then(|it| range(it)) {
        found.ok(format!(
            "The etcd members apply requests as {range} do, and rusd can follow them."
        ));
    }
}

/// The patches that apply requests as this version does.
fn range(version: &str) -> Option<String> {
    mode(version)?.releases(version.parse::<Release>().ok()?.minor)
}

/// The likely and the largest size of a rusd member's data in etcd's format.
fn sizes_in_etcd(member: &Member) -> Option<(u64, u64)> {
    let metrics = member.metrics().filter(|_| member.kind() == Some("rusd"))?;
    let records = metrics.value(RECORDS_METRIC)? as u64;
    let size = u64::try_from(member.status()?.db_size).ok()?;
    Some((
        etcd_size::estimate(size, records),
        etcd_size::upper_bound(size, records),
    ))
}

/// Compares the data of the rusd members, in etcd's format, with the quotas.
pub fn quota(cluster: &Observed<'_>, found: &mut Findings) {
    own_quota(cluster, found);
    needed_quota(cluster, found);
}

/// If a rusd member has no quota, names the one that etcd would need. Warns of an etcd member with a smaller one.
fn needed_quota(cluster: &Observed<'_>, found: &mut Findings) {
    let members = cluster.members.iter();
    let unbounded = members.filter(|it| it.quota().is_some_and(i64::is_negative));
    let Some(most) = unbounded.filter_map(sizes_in_etcd).map(|it| it.1).max() else {
        return;
    };
    let needed = etcd_size::quota_for(most);
    let need = format!("For this data, etcd would need --quota-backend-bytes={needed}.");
    let smaller = Groups::by(cluster, |it| {
        let quota = it.quota().filter(|_| it.kind() == Some("etcd"))?;
        (u64::try_from(quota).ok()? < needed).then(|| bytes(quota))
    });
    if smaller.0.is_empty() {
        return found.ok(need);
    }
    let message = format!(
        "{need} The quota of etcd is {}. An etcd member that reaches its quota raises NOSPACE for the whole cluster.",
        smaller.text()
    );
    let remedy = "Raise the quota of those members, or delete keys, compact and defragment.";
    found.add(Level::Warning, message, remedy);
}

/// Warns if the data of a rusd member would not fit its quota in etcd's format. Otherwise there is no finding.
fn own_quota(cluster: &Observed<'_>, found: &mut Findings) {
    let excess = |member: &Member| {
        let (size, most) = sizes_in_etcd(member)?;
        let quota = member.quota()?;
        let limit = u64::try_from(quota).ok()?;
        let is_likely = !etcd_size::fits(size, limit);
        (!etcd_size::fits(most, limit)).then_some((is_likely, most, size, quota))
    };
    let Some((is_likely, most, size, quota)) = cluster.members.iter().filter_map(excess).max()
    else {
        return;
    };
    let text = |size: u64| bytes(i64::try_from(size).unwrap_or(i64::MAX));
    let (level, takes, raises) = match is_likely {
        true => (Level::Warning, format!("about {}", text(size)), "would"),
        false => (
            Level::Unchecked,
            format!("up to {}, depending on the mix of value sizes", text(most)),
            "might",
        ),
    };
    let message = format!(
        "In etcd's format the data takes {takes}, and the quota is {}. An etcd member with that quota {raises} raise \
         NOSPACE for the whole cluster.",
        bytes(quota)
    );
    let remedy = format!(
        "Before you revert a member, add an etcd member or restore a snapshot to etcd, give etcd \
         --quota-backend-bytes={}. That suffices for any mix of value sizes.",
        etcd_size::quota_for(most)
    );
    found.add(level, message, remedy);
}

/// Whether the member can be restarted with `--adopt-etcd-data` now, and why.
pub fn verdict(
    cluster: &Cluster,
    member: &Member,
    can_restart: bool,
    findings: &[Finding],
) -> (bool, String) {
    let blocker = findings.iter().find(|it| it.level == Level::Blocker);
    let has_bad_patches = findings
        .iter()
        .any(|it| it.check == "patches" && it.level != Level::Ok);
    let unknown = cluster.members.iter().find(|it| it.kind().is_none());
    let is_sole_voter = !member.listed.is_learner && cluster.voters().count() == 1;
    if member.kind() == Some("rusd") {
        (false, "It runs rusd already.".into())
    } else if let Some(unknown) = unknown {
        (
            false,
            format!(
                "It is not known whether {} runs etcd, or which patch.",
                unknown.name()
            ),
        )
    } else if has_bad_patches {
        (false, "See the patches finding.".into())
    } else if let Some(blocker) = blocker {
        (false, format!("The {} check blocks.", blocker.check))
    } else if is_sole_voter {
        (
            true,
            "It is the only voter, so clients wait until it has restarted.".into(),
        )
    } else if !can_restart {
        (false, "It cannot be restarted now.".into())
    } else if member.is_leader() {
        (true, "It is the leader: adopt it last.".into())
    } else {
        (true, "It can be restarted, and the patches agree.".into())
    }
}
