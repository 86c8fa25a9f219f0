//! Links that only one side can dial. They carry Raft, but rusd accepts a restarted member only after a call back.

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

/// Whether the member runs a program that confirms its callers. etcd and release 1.0.0 do not.
fn calls_back(member: &Member) -> bool {
    member.kind() == Some("rusd")
        && !member
            .rusd_version()
            .is_some_and(|it| it.starts_with("1.0."))
}

/// Why the member might not be accepted after a restart. Any voter may be the leader by then.
pub(super) fn hinders_restart(cluster: &Observed<'_>, member: &Member) -> Option<String> {
    let mut refusing = unable(cluster, member);
    refusing.retain(|it| calls_back(member) && calls_back(it) && !it.listed.is_learner);
    (!refusing.is_empty()).then(|| {
        format!(
            "{} cannot dial it, and may refuse it afterwards.",
            names(refusing)
        )
    })
}

pub(super) fn links(cluster: &Observed<'_>, found: &mut Findings) {
    let migrates = cluster
        .members
        .iter()
        .any(|it| it.kind().is_some() && !calls_back(it));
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
        let (when, before) = match migrates {
            true => ("Once they run this release of rusd", "migrate or upgrade"),
            false => ("Until that is repaired", "restart it"),
        };
        let mut remedy = format!(
            "Make {name} reachable at {} before you {before}. Check the firewall, NAT and DNS.",
            target.listed.peer_ur_ls.join(", ")
        );
        if is_only_etcd {
            remedy += &format!(
                " If it is reachable, etcd's report is stale: restart {unable}, one at a time."
            );
        }
        let message = format!(
            "{unable} cannot dial {name}, although {name} is connected. {when}, {name} may be refused after a \
             restart."
        );
        found.add(level, message, remedy);
    }
}
