//! Alarms, and whether the members have the same keys.

use super::{Findings, Groups, Observed, names};
use crate::observed::{Cluster, Hash, Hashes, Member, Observer};
use crate::report::Level;
use std::collections::BTreeSet;

const REPLACE: &str = "Save a snapshot of each member. Then remove the member that differs from the majority, delete \
                       its data directory, and add it again.";

/// The alarms in the members' statuses, as (alarm, member ID). Their text is `memberID:7 alarm:NOSPACE`, with varying
/// spaces, and without the ID if that is 0.
fn raised(cluster: &Cluster) -> BTreeSet<(&str, u64)> {
    let errors = cluster.reachable().flat_map(|it| &it.1.status.errors);
    errors
        .filter_map(|error| {
            let field = |name| error.split_once(name)?.1.split_whitespace().next();
            let id = field("memberID:").and_then(|id| id.parse().ok());
            Some((field("alarm:")?, id.unwrap_or(0)))
        })
        .collect()
}

pub(crate) fn alarms_of(cluster: &Cluster, member: &Member) -> Vec<String> {
    let own = raised(cluster)
        .into_iter()
        .filter(|it| it.1 == member.listed.id);
    own.map(|it| it.0.to_owned()).collect()
}

pub fn is_corrupt(cluster: &Cluster) -> bool {
    raised(cluster).iter().any(|it| it.0 == "CORRUPT")
}

pub fn alarms(cluster: &Observed<'_>, found: &mut Findings) {
    for (alarm, id) in raised(cluster) {
        let member = cluster.members.iter().find(|it| it.listed.id == id);
        let name = member.map_or_else(|| format!("member {id:x}"), |it| it.name());
        let remedy: &str = match alarm {
            "NOSPACE" => &format!(
                "{} If a full disk raised the alarm, make room there instead.",
                super::MAKE_ROOM
            ),
            "CORRUPT" => REPLACE,
            _ => "Find the cause in the member's log.",
        };
        let message = format!("The {alarm} alarm is raised for {name}.");
        found.add(
            Level::Blocker,
            message,
            format!("{remedy} Then run `etcdctl alarm disarm`."),
        );
    }
    if !cluster.members.iter().any(|it| it.is_healthy()) {
        found.add(
            Level::Unchecked,
            "No healthy member confirmed the alarms.",
            "Restore the quorum.",
        );
    }
    found.otherwise_ok("No alarm is raised.");
}

pub fn agreement(cluster: &Observed<'_>, found: &mut Findings) {
    super::peers::forks(cluster, found);
    let Some(hashes) = &cluster.hashes else {
        let remedy = match cluster.observer {
            Observer::Command => "Run without --skip-hash.",
            _ => {
                "Start a comparison, or run `rusdctl doctor`. Every member then reads all of its keys."
            }
        };
        return found.add(Level::Unchecked, "The data was not compared.", remedy);
    };
    let mut compactions = BTreeSet::new();
    for member in &cluster.members {
        let name = member.name();
        match hashes.by_member.get(&member.listed.id) {
            Some(Hash::Value { compacted, .. }) => drop(compactions.insert(*compacted)),
            Some(Hash::MissingRevision) => {
                let message = format!(
                    "{name} has applied the Raft log, but lacks revision {}.",
                    hashes.revision
                );
                found.add(Level::Blocker, message, REPLACE);
            }
            Some(Hash::Failed(error)) => {
                let remedy = match error {
                    _ if error.contains("permission denied") => {
                        "Set --user to a user with the root role."
                    }
                    _ if error.contains("compacted") => "Run again after the next write.",
                    _ if member.listed.is_standby() => {
                        "A learner serves no hash, so this finding stays. A drill checks its data."
                    }
                    _ if member.listed.is_learner => "Run again after promoting the learner.",
                    _ if cluster.observer == Observer::Member => "Run `rusdctl doctor`.",
                    _ => "Run again with a longer --command-timeout.",
                };
                found.add(
                    Level::Unchecked,
                    format!("The data of {name} was not compared: {error}."),
                    remedy,
                );
            }
            None => {
                let message = format!("The data of {name} was not compared.");
                let remedy = match member.is_healthy() || cluster.is_unknown(member) {
                    true => super::availability::ADD_ENDPOINT,
                    false => "Run again when the member is healthy.",
                };
                found.add(Level::Unchecked, message, remedy);
            }
        }
    }
    if compactions.len() > 1 {
        let message =
            "Members are compacted to different revisions, so not all hashes are comparable.";
        found.add(
            Level::Unchecked,
            message,
            "Run again after the next write. If this persists, check the members' logs.",
        );
    }
    for compaction in compactions {
        compare(cluster, hashes, compaction, found);
    }
    found.otherwise_ok("A single member has no other copy to compare with.");
}

/// Compares the members that are compacted to one revision.
fn compare(cluster: &Cluster, hashes: &Hashes, compaction: i64, found: &mut Findings) {
    let groups = Groups::by(cluster, |member| {
        match hashes.by_member.get(&member.listed.id)? {
            Hash::Value { compacted, hash } if *compacted == compaction => Some(hash.to_string()),
            _ => None,
        }
    });
    let revision = hashes.revision;
    if groups.differ() {
        let message = format!("HashKV differs at revision {revision}: {}.", groups.text());
        found.add(Level::Blocker, message, REPLACE);
    } else if let Some(members) = groups.0.into_values().find(|it| it.len() > 1) {
        found.ok(format!(
            "{} have the same keys at revision {revision}.",
            names(members)
        ));
    }
}
