//! Versions and settings that differ between members.

use super::resources::SERVE_METRICS;
use super::{Findings, Groups, names};
use crate::observed::{Cluster, Member};
use crate::report::Level;
use crate::units::quota_text;

/// Flags that should be equal on all members, and that only the command line reveals.
const FLAGS: [&str; 7] = [
    "election-timeout",
    "heartbeat-interval",
    "max-request-bytes",
    "max-txn-ops",
    "max-learners",
    "auto-compaction-mode",
    "auto-compaction-retention",
];
/// Feature gates that change replicated state.
const GATES: [&str; 2] = ["LeaseCheckpoint", "LeaseCheckpointPersist"];
const ABSENT: &str = "not on the command line";

pub fn versions(cluster: &Cluster, found: &mut Findings) {
    let version = |it: &Member| Some(it.status()?.version.clone());
    let all = Groups::by(cluster, |it| {
        Some(format!(
            "{} {}",
            it.kind().unwrap_or("version"),
            version(it)?
        ))
    });
    let minors = Groups::by(cluster, |it| {
        Some(
            version(it)?
                .split('.')
                .take(2)
                .collect::<Vec<_>>()
                .join("."),
        )
    });
    // rusd's patch number is only what it reports.
    let patches = Groups::by(cluster, |it| {
        version(it).filter(|_| it.kind() != Some("rusd"))
    });
    if minors.differ() || patches.differ() {
        let remedy =
            "Finish the upgrade or the rollback. On rusd, --report-version sets the version.";
        found.add(
            Level::Warning,
            format!("Versions differ: {}.", all.text()),
            remedy,
        );
    } else {
        found.ok(format!("{}.", all.text()));
    }
    let unknown = names(
        cluster
            .reachable()
            .map(|it| it.0)
            .filter(|it| it.kind().is_none()),
    );
    if !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!("Cannot tell rusd from etcd on {unknown}."),
            SERVE_METRICS,
        );
    }
}

pub fn differences(cluster: &Cluster, found: &mut Findings) {
    if cluster.members.len() == 1 {
        return found.ok("A single member has no other settings to compare with.");
    }
    let (mut equal, mut unseen) = (Vec::new(), Vec::new());
    let quota = |it: &Member| match it.quota()? {
        quota @ ..0 => Some(quota_text(quota)),
        quota => Some(format!("{quota} ({})", quota_text(quota))),
    };
    let quota = (
        "--quota-backend-bytes".to_owned(),
        Groups::by(cluster, quota),
    );
    let gates = GATES.map(|name| {
        (
            format!("feature gate {name}"),
            Groups::by(cluster, |it| gate(it, name)),
        )
    });
    let flags = FLAGS.map(|name| {
        (
            format!("--{name}"),
            Groups::by(cluster, |it| flag(it, name)),
        )
    });
    for (setting, groups) in [quota].into_iter().chain(gates).chain(flags) {
        let known: usize = groups
            .0
            .iter()
            .filter(|it| it.0 != ABSENT)
            .map(|it| it.1.len())
            .sum();
        if groups.differ() {
            let message = format!("Members differ in {setting}: {}.", groups.text());
            found.add(
                Level::Warning,
                message,
                "Set the same value on every member.",
            );
        } else if known > 1 && known == cluster.reachable().count() {
            equal.push(setting);
        } else {
            unseen.push(setting);
        }
    }
    if !unseen.is_empty() {
        found.add(
            Level::Unchecked,
            format!("Not every member reveals {}.", unseen.join(", ")),
            "Compare the members' configuration files and environment variables.",
        );
    }
    if !equal.is_empty() {
        found.ok(format!("Equal: {}.", equal.join(", ")));
    }
}

fn gate(member: &Member, name: &str) -> Option<String> {
    let mut gates = member.metrics()?.samples("etcd_server_feature_enabled");
    let gate = gates.find(|it| it.label("name") == Some(name))?;
    Some((gate.value != 0.0).to_string())
}

/// The last value of a flag, in any of the forms that Go accepts.
fn flag(member: &Member, name: &str) -> Option<String> {
    let words = member.probe.as_ref().ok()?.command_line.as_ref().ok()?;
    let value = words.iter().enumerate().rev().find_map(|(at, word)| {
        match word
            .strip_prefix('-')?
            .trim_start_matches('-')
            .strip_prefix(name)?
        {
            "" => words.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        }
    });
    Some(value.unwrap_or(ABSENT).to_owned())
}
