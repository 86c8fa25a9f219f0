//! The continuous backup. There is no finding if no member has one.

use super::{Findings, Observed};
use crate::observed::{Cluster, Member};
use crate::report::Level;

/// An idle cluster records a point each minute. The alert rule in packaging/prometheus has the same bound.
const AGE_SECONDS_MAX: f64 = 300.0;
const RECIPIENTS: &str = "rusd_backup_recipients_fingerprint";

fn value(member: &Member, name: &str) -> Option<f64> {
    member.metrics()?.value(name)
}

fn explain(reason: &str) -> (&'static str, &'static str) {
    match reason {
        "settings" => (
            "its settings are not usable, or the store lacks a feature",
            "Check --backup-url, --backup-recipient and the store's credentials.",
        ),
        "denied" => (
            "the store denies access",
            "Check the credentials and their permissions.",
        ),
        "missing" => (
            "the bucket or directory does not exist, or no longer has the archive",
            "Mount or create it, or correct --backup-url. If the archive is lost for good, start a new one with \
             `rusdctl backup now --take-over`.",
        ),
        "unavailable" => (
            "the store fails or does not respond",
            "Check the store and --backup-url.",
        ),
        "damaged" => (
            "an object of the archive is damaged or lost",
            "Run `rusdctl backup now`, which uploads a new base snapshot. `rusdutl backup verify URL` shows which \
             earlier times can no longer be restored.",
        ),
        "foreign" => (
            "the archive may have writes that the cluster lacks, so this cluster has no backup",
            "If the cluster's data is right, give it a --backup-url of its own, or run `rusdctl backup now \
             --take-over`, which deletes nothing. If it has lost its data, stop it and run `rusdutl backup restore`.",
        ),
        _ => (
            "the member cannot read its own data, or has no room for a base snapshot",
            "Check the member's disk and its free space.",
        ),
    }
}

/// The age of the newest restorable point.
pub fn age(cluster: &Cluster) -> Option<f64> {
    let has_point = |it: &&Member| is_set(it, "rusd_backup_newest_point_timestamp_seconds");
    let members = cluster.members.iter().filter(has_point);
    members
        .filter_map(|it| value(it, "rusd_backup_age_seconds"))
        .reduce(f64::min)
}

fn is_set(member: &Member, name: &str) -> bool {
    value(member, name).is_some_and(|it| it != 0.0)
}

/// The values of the label `reason` for which a gauge is set.
fn reasons(member: &Member, name: &str) -> Vec<String> {
    let samples = member.metrics().into_iter().flat_map(|it| it.samples(name));
    let set = samples.filter(|it| it.value > 0.0);
    set.map(|it| it.label("reason").unwrap_or_default().to_owned())
        .collect()
}

/// Whether the member has a backup, and has not been refused by the archive.
fn may_own(member: &Member) -> bool {
    value(member, "rusd_backup_age_seconds").is_some()
        && !reasons(member, "rusd_backup_failing")
            .iter()
            .any(|it| it == "foreign")
}

/// It advises no deletion: either line may be the one with the data that matters.
fn forks(cluster: &Cluster, found: &mut Findings) {
    let forked = || {
        let members = cluster.members.iter();
        members.filter(|it| is_set(it, "rusd_backup_forks"))
    };
    let timelines = forked().filter_map(|it| value(it, "rusd_backup_timeline"));
    let Some(own) = timelines.reduce(f64::max) else {
        return;
    };
    let other = forked()
        .filter_map(Member::metrics)
        .flat_map(|it| it.samples("rusd_backup_other_line_in_use"))
        .max_by(|one, other| one.value.total_cmp(&other.value));
    let name = other.as_ref().and_then(|it| {
        let (timeline, id) = (it.label("timeline")?, it.label("cluster_id")?);
        Some(format!("timeline {timeline} of cluster {id}"))
    });
    let name = name.as_deref().unwrap_or("another timeline");
    let restore = format!("A restore of this cluster needs --timeline {own}.");
    if other.is_some_and(|it| it.value > 0.0) {
        found.add(
            Level::Blocker,
            format!("The backup's archive has forked, and a second cluster uploads to it: {name}. {restore}"),
            "Find out which cluster the clients should use, because both may accept writes. Stop the other one, or \
             give it a --backup-url of its own. Both timelines stay restorable: `rusdutl backup list URL` shows them.",
        );
    } else {
        found.add(
            Level::Warning,
            format!("The backup's archive has forked: it has {name} beside this cluster's own. {restore}"),
            "Find out which cluster wrote the other timeline: it may have writes that this one lacks. If this \
             cluster's data is right, run `rusdctl backup now --take-over`, which deletes nothing.",
        );
    }
}

/// What is wrong on one member.
fn examine(member: &Member, cluster: &Cluster, found: &mut Findings) {
    let name = member.name();
    let is_plain =
        value(member, RECIPIENTS) == Some(0.0) && is_set(member, "rusd_backup_encrypted");
    for reason in reasons(member, "rusd_backup_failing") {
        let (cause, remedy) = match reason.as_str() {
            "settings" if is_plain => (
                "the archive is encrypted, and the member has no --backup-recipient",
                "Give it the recipients of the other members, or run `rusdctl backup now --end-encryption`.",
            ),
            "local" if super::backup_layout::shares_disk(member) => (
                "the archive is on the data disk, which is short of space or fails",
                "Move --backup-url to another disk or to a bucket, or free space.",
            ),
            "foreign" if cluster.members.iter().any(may_own) => (
                "the archive may have writes that this member lacks, but another member may have them",
                "Check that all members have the same --backup-url and mounts.",
            ),
            reason => explain(reason),
        };
        let message = format!("The backup fails on {name}: {cause}.");
        found.add(
            Level::Warning,
            message,
            format!("{remedy} The member's log has the error."),
        );
    }
    for reason in reasons(member, "rusd_backup_restore_obstacle") {
        let cause = match reason.as_str() {
            "identity" => "--backup-identity is unreadable, or does not match --backup-recipient",
            "members" => "--restore-if-empty needs a new single-member cluster",
            _ => "the archive is inside the data directory",
        };
        let message = format!("A restore from the backup would fail on {name}: {cause}.");
        found.add(
            Level::Warning,
            message,
            "Correct that setting, and restart the member.",
        );
    }
    if is_set(member, "rusd_backup_clock_in_doubt") {
        let message = format!(
            "The clock of {name} has stepped, or disagrees with the backup's store or the other members. A restore to \
             a time may be refused."
        );
        found.add(
            Level::Warning,
            message,
            "Check NTP on the members and the store.",
        );
    }
}

pub(crate) fn continuous(cluster: &Observed<'_>, found: &mut Findings) {
    let members = || cluster.members.iter();
    let values = |name| members().filter_map(move |member| value(member, name));
    if values("rusd_backup_age_seconds").next().is_none() {
        return;
    }
    members().for_each(|member| examine(member, cluster, found));
    forks(cluster, found);
    if values(RECIPIENTS).reduce(f64::min) != values(RECIPIENTS).reduce(f64::max) {
        let message = "The members encrypt the backup to different recipients, so a restore may need several keys.";
        found.add(
            Level::Warning,
            message,
            "Give all members the same --backup-recipient.",
        );
    }
    let interval = values("rusd_backup_interval_seconds").fold(0.0, f64::max);
    let Some(age) = age(cluster) else {
        // If the archive has refused all members, no base snapshot will come. That finding has the remedy.
        if !members().any(may_own) {
            return;
        }
        let remedy = "Wait for the first base snapshot, and check the members' logs.";
        let message = "The backup cannot restore the current timeline yet.";
        return found.add(Level::Warning, message, remedy);
    };
    let message = format!("The newest restorable state is {age:.0} s old.");
    if age > AGE_SECONDS_MAX + 2.0 * interval {
        found.add(
            Level::Warning,
            message,
            "Check the store and the members' logs.",
        );
    } else {
        found.otherwise_ok(message);
    }
}

fn span(seconds: f64) -> String {
    match seconds {
        ..10.0 => format!("{seconds:.1} s"),
        ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.0} h", seconds / 3_600.0),
    }
}

/// When the backup was last proven. There is no finding without a restorable point, or if no member has proofs.
pub fn proof(cluster: &Observed<'_>, found: &mut Findings) {
    let of = |member, name| value(member, name).unwrap_or(0.0);
    let times = |it| {
        let replayed = of(it, "rusd_backup_proof_timestamp_seconds");
        (replayed, of(it, "rusd_backup_checksums_timestamp_seconds"))
    };
    let knows = |it: &&Member| {
        value(it, "rusd_backup_unproven_seconds").is_some()
            && is_set(it, "rusd_backup_newest_point_timestamp_seconds")
    };
    let latest = |it| f64::max(times(it).0, times(it).1);
    let members = || cluster.members.iter().filter(knows);
    // A member reports 0 until it has compared the archive with its log.
    let has_age = |it| is_set(it, "rusd_backup_unproven_seconds");
    let Some(best) = members().max_by(|one, other| {
        (latest(one).total_cmp(&latest(other))).then(has_age(one).cmp(&has_age(other)))
    }) else {
        return;
    };
    let intervals = members().map(|it| of(it, "rusd_backup_verify_interval_seconds"));
    let (interval, unproven) = (
        intervals.fold(0.0, f64::max),
        of(best, "rusd_backup_unproven_seconds"),
    );
    let ago = span(unproven);
    let message = match times(best) {
        (0.0, 0.0) if interval == 0.0 => {
            "Test restores are turned off, so no restore has been tried.".to_owned()
        }
        (0.0, 0.0) if !has_age(best) => {
            "It is unknown whether a restore has been tried.".to_owned()
        }
        (0.0, 0.0) => format!("No restore has been tried yet. The timeline began {ago} ago."),
        (replayed, checked) if checked > replayed => {
            format!(
                "Only the checksums of the objects were verified, {ago} ago. No restore was tried then."
            )
        }
        _ => {
            let took = span(of(best, "rusd_backup_proof_duration_seconds"));
            format!("A restore matched the cluster {ago} ago, and took {took}.")
        }
    };
    let remedy = "Run `rusdctl backup now --prove`, which uploads a new base snapshot and restores it. \
         The members must run rusd 2.1 or later.";
    // A member lists the archive after its failure. So a proof that it has not seen yet has come later.
    let has_failed = |it| is_set(it, "rusd_backup_proof_failed") && latest(it) >= latest(best);
    if let Some(member) = members().find(|it| has_failed(*it)) {
        let message = format!(
            "The last test restore failed on {}. {message}",
            member.name()
        );
        let remedy = format!("{remedy} The member's log has the error.");
        found.add(Level::Warning, message, remedy);
    } else if interval > 0.0 && unproven > 2.0 * interval + AGE_SECONDS_MAX {
        found.add(
            Level::Warning,
            format!("A test restore is overdue. {message}"),
            remedy,
        );
    } else if times(best).1 > times(best).0 {
        let remedy = "Give a member free disk space and memory, and --backup-identity if the archive is encrypted. \
                      Then run `rusdctl backup now --prove` at that member.";
        found.add(Level::Unchecked, message, remedy);
    } else if latest(best) == 0.0 {
        found.add(Level::Unchecked, message, remedy);
    } else {
        found.ok(message);
    }
}
