//! The continuous backup. There is no finding if no member has one.

use super::Findings;
use crate::observed::{Cluster, Member};
use crate::report::Level;

/// An idle cluster records a point each minute. The alert rule in packaging/prometheus has the same bound.
const AGE_SECONDS_MAX: f64 = 300.0;

fn value(member: &Member, name: &str) -> Option<f64> {
    member.metrics()?.value(name)
}

fn explain(reason: &str) -> (&'static str, &'static str) {
    match reason {
        "settings" => (
            "its settings are not usable",
            "Check --backup-url and the AWS_* variables.",
        ),
        "denied" => (
            "the store denies access",
            "Check the credentials and their permissions.",
        ),
        "missing" => (
            "the bucket or directory does not exist",
            "Create it, or correct --backup-url.",
        ),
        "unavailable" => (
            "the store fails or does not respond",
            "Check the store and --backup-url.",
        ),
        "damaged" => (
            "the archive has a damaged object",
            "Run `rusdutl backup verify`.",
        ),
        "foreign" => (
            "another cluster uses the archive",
            "Give each cluster a --backup-url of its own.",
        ),
        _ => (
            "the member cannot read its own data",
            "Check the member's disk.",
        ),
    }
}

/// The age of the newest restorable point.
pub fn age(cluster: &Cluster) -> Option<f64> {
    let values = |name| cluster.members.iter().filter_map(move |it| value(it, name));
    let has_point = values("rusd_backup_newest_point_timestamp_seconds").any(|time| time != 0.0);
    let age = values("rusd_backup_age_seconds").reduce(f64::min);
    age.filter(|_| has_point)
}

pub fn continuous(cluster: &Cluster, found: &mut Findings) {
    let members = || cluster.members.iter();
    let values = |name| members().filter_map(move |member| value(member, name));
    if values("rusd_backup_age_seconds").next().is_none() {
        return;
    }
    for member in members() {
        let samples = member
            .metrics()
            .into_iter()
            .flat_map(|it| it.samples("rusd_backup_failing"));
        for sample in samples.filter(|it| it.value > 0.0) {
            let (cause, remedy) = explain(sample.label("reason").unwrap_or_default());
            let message = format!("The backup fails on {}: {cause}.", member.name());
            found.add(
                Level::Warning,
                message,
                format!("{remedy} The member's log has the error."),
            );
        }
    }
    let interval = values("rusd_backup_interval_seconds").fold(0.0, f64::max);
    let Some(age) = age(cluster) else {
        let remedy = "Wait for the first base snapshot, and check the members' logs.";
        let message = "The backup has no restorable point of the current timeline.";
        return found.add(Level::Warning, message, remedy);
    };
    let message = format!("The newest restorable point is {age:.0} s old.");
    if age > AGE_SECONDS_MAX + 2.0 * interval {
        found.add(
            Level::Warning,
            message,
            "Check the store and the members' logs.",
        );
    } else {
        found.ok(message);
    }
}
