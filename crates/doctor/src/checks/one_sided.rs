//! Links that only one side can dial. They carry Raft, but a restarted member needs an admission there.

use super::{Findings, Observed, names};
use crate::observed::Member;
use crate::report::Level;

/// The members that `target` is connected to, and that cannot dial it.
fn unable<'a>(cluster: &'a Observed<'_>, target: &Member) -> Vec<&'a Member> {
    let fails = |it: &&Member| {
        let has_tried = cluster
            .details(it)
            .is_some_and(|it| it.undialable.contains(&target.listed.id));
        (has_tried || it.is_disconnected_from(target))
            && target.metrics().is_some()
            && !target.is_disconnected_from(it)
    };
    cluster.members.iter().filter(fails).collect()
}

/// Whether the member runs a program that confirms its callers. etcd does not.
fn calls_back(member: &Member) -> bool {
    member.kind() == Some("rusd")
}

/// Whether every member is known to run a release that admits a member without a call back.
fn admits(cluster: &Observed<'_>) -> bool {
    cluster
        .members
        .iter()
        .all(|it| cluster.details(it).is_some_and(|it| it.knows_admission))
}

/// Whether two members can exchange Raft messages. Between members of this release, one side's connection is enough.
pub(super) fn carries_raft(cluster: &Observed<'_>, one: &Member, other: &Member) -> bool {
    match (
        one.is_disconnected_from(other),
        other.is_disconnected_from(one),
    ) {
        (false, false) => true,
        (true, true) => false,
        _ => admits(cluster) && one.metrics().is_some() && other.metrics().is_some(),
    }
}

/// Why the member might not be accepted after a restart. Any voter may be the leader by then.
pub(super) fn hinders_restart(cluster: &Observed<'_>, member: &Member) -> Option<String> {
    let mut refusing = unable(cluster, member);
    refusing.retain(|it| calls_back(member) && calls_back(it) && !it.listed.is_learner);
    (!refusing.is_empty() && !admits(cluster)).then(|| {
        format!(
            "{} cannot dial it, and may refuse it afterwards.",
            names(refusing)
        )
    })
}

/// Why the leader's restart could end leases. A follower renews them over a connection that it dials.
pub(super) fn hinders_handover(cluster: &Observed<'_>, member: &Member) -> Option<String> {
    let is_other = |it: &&Member| it.listed.id != member.listed.id;
    let mut successors = cluster.voters().filter(is_other);
    let hidden = successors.find(|it| unable(cluster, it).iter().any(is_other))?;
    (member.is_leader() && admits(cluster)).then(|| {
        format!(
            "{} may take over, and a member that cannot dial it renews no leases. Move the leader to a \
             third member first.",
            hidden.name()
        )
    })
}

pub(super) fn links(cluster: &Observed<'_>, found: &mut Findings) {
    let migrates = cluster.members.iter().any(|it| it.kind() == Some("etcd"));
    let measured = cluster
        .members
        .iter()
        .filter(|it| it.metrics().is_some())
        .count();
    for target in &cluster.members {
        let (name, unable) = (target.name(), unable(cluster, target));
        if unable.is_empty() {
            continue;
        }
        // After one failed request, etcd reports a peer as inactive until a stream is established again.
        let is_only_etcd = unable.iter().all(|it| it.kind() == Some("etcd"));
        let is_doubtful = is_only_etcd && unable.len() + 1 < measured;
        let level = if migrates && !is_doubtful {
            Level::Blocker
        } else {
            Level::Warning
        };
        let unable = names(unable);
        let (effect, advice) = match migrates {
            true => (
                "Beside etcd, rusd may refuse it after a restart.",
                "Do that before you migrate.",
            ),
            false => (
                "After a restart, it waits until a quorum of the others admits it. That link carries no snapshot and \
                 no relayed call. While it leads, a member that cannot dial it renews no leases.",
                "If the quorum needs it and no copy of its data runs, start it with --assume-no-copy.",
            ),
        };
        let mut remedy = format!(
            "Make {name} reachable at {}: check the firewall, NAT and DNS. {advice}",
            target.listed.peer_ur_ls.join(", ")
        );
        if is_only_etcd {
            remedy += &format!(
                " If it is reachable, etcd's report is stale: restart {unable}, one at a time."
            );
        }
        let message =
            format!("{unable} cannot dial {name}, although {name} is connected. {effect}");
        found.add(level, message, remedy);
    }
}
