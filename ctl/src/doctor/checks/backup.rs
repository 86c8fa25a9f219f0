//! The continuous backup. There is no finding if no member has one.

use super::Findings;
use crate::doctor::observed::{Cluster, Member};
use crate::doctor::report::Level;

/// An idle cluster records a point each minute. The alert rule in packaging/prometheus has the same bound.
const AGE_SECONDS_MAX: f64 = 300.0;

fn value(member: &Member, name: &str) -> Option<f64> {
    Some(member.metrics()?.samples(name).next()?.value)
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

pub fn continuous(cluster: &Cluster, found: &mut Findings) {
    let members = || cluster.members.iter();
    let values = |name| members().filter_map(move |member| value(member, name));
    let Some(age) = values("rusd_backup_age_seconds").reduce(f64::min) else {
        return;
    };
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
    let message = format!("The newest restorable point is {age:.0} s old.");
    if values("rusd_backup_newest_point_timestamp_seconds").all(|time| time == 0.0) {
        let remedy = "Wait for the first base snapshot, and check the members' logs.";
        found.add(
            Level::Warning,
            "The backup has no restorable point.",
            remedy,
        );
    } else if age > AGE_SECONDS_MAX + 2.0 * interval {
        found.add(
            Level::Warning,
            message,
            "Check the store and the members' logs.",
        );
    } else {
        found.ok(message);
    }
}
