//! Versions and settings that differ between members.

use super::resources::SERVE_METRICS;
use super::{Findings, Groups, Observed, names};
use crate::observed::Member;
use crate::report::Level;
use crate::units::quota_text;

/// Flags that should be equal on all members, with their defaults.
const FLAGS: [(&str, &str); 7] = [
    ("election-timeout", "1000"),
    ("heartbeat-interval", "100"),
    ("max-request-bytes", "1572864"),
    ("max-txn-ops", "128"),
    ("max-learners", "1"),
    (MODE, "periodic"),
    (RETENTION, "0"),
];
const MODE: &str = "auto-compaction-mode";
const RETENTION: &str = "auto-compaction-retention";
/// Feature gates that change replicated state.
const GATES: [&str; 2] = ["LeaseCheckpoint", "LeaseCheckpointPersist"];
const ABSENT: &str = "not on the command line";

pub fn versions(cluster: &Observed<'_>, found: &mut Findings) {
    let version = |it: &Member| Some(it.status()?.version.clone());
    let all = Groups::by(cluster, |it| {
        let reported = version(it)?;
        Some(match (it.kind(), it.rusd_version()) {
            (_, Some(own)) => format!("rusd {own} as {reported}"),
            (Some("rusd"), None) => format!("rusd of unknown version as {reported}"),
            (kind, None) => format!("{} {reported}", kind.unwrap_or("version")),
        })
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

pub fn differences(cluster: &Observed<'_>, found: &mut Findings) {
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
    let flags = FLAGS.map(|(name, default)| {
        let mut groups = Groups::by(cluster, |it| value(cluster, it, name));
        // An absent flag is no sign of a difference from the default.
        if groups.0.contains_key(default) {
            groups.0.remove(ABSENT);
        }
        // Nor is it one from a value that the other members also have from a file or a variable.
        if cluster.members.iter().all(|it| it.flag(name).is_none()) {
            groups.0.remove(ABSENT);
        }
        (format!("--{name}"), groups)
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

/// The value of a setting in one spelling. What the member reports comes before its command line.
fn value(cluster: &Observed<'_>, member: &Member, name: &str) -> Option<String> {
    let given = |name: &str| {
        let reported = cluster.details(member).and_then(|it| it.settings.get(name));
        reported.map(String::as_str).or(member.flag(name))
    };
    let Some(text) = given(name) else {
        return member
            .probe
            .as_ref()
            .ok()?
            .command_line
            .is_ok()
            .then(|| ABSENT.into());
    };
    let is_off = given(RETENTION)
        .is_some_and(|it| it.is_empty() || period(it).is_some_and(|it| it.is_zero()));
    let value = match name {
        MODE if is_off => Some("periodic".into()),
        RETENTION if is_off => Some("0".into()),
        RETENTION if given(MODE) == Some("revision") => {
            text.parse().ok().map(|it: u64| it.to_string())
        }
        RETENTION => period(text).map(|it| format!("{it:#}").replace(' ', "")),
        _ => integer(text).map(|it| it.to_string()),
    };
    Some(value.unwrap_or_else(|| text.into()))
}

/// A number without a unit counts hours.
fn period(text: &str) -> Option<jiff::SignedDuration> {
    text.parse().or_else(|_| format!("{text}h").parse()).ok()
}

/// As Go reads an integer flag.
fn integer(text: &str) -> Option<u64> {
    let text = text.replace('_', "").to_ascii_lowercase();
    let mut bases = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter();
    bases.find_map(|(prefix, radix)| u64::from_str_radix(text.strip_prefix(prefix)?, radix).ok())
}
