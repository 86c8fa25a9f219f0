//! Whether all members back up to one archive with one retention, and whether that archive has a disk of its own.

use super::{Findings, Groups, Observed, names};
use crate::observed::Member;
use crate::report::Level;

const URL: &str = "rusd_backup_url_fingerprint";
const RETENTION: &str = "rusd_backup_retention_seconds";

fn value(member: &Member, name: &str) -> Option<f64> {
    member.metrics()?.value(name)
}

fn has_backup(member: &Member) -> bool {
    value(member, "rusd_backup_age_seconds").is_some()
}

pub(crate) fn shares_disk(member: &Member) -> bool {
    value(member, "rusd_backup_on_data_disk") == Some(1.0)
}

fn retention(member: &Member) -> Option<String> {
    let period = jiff::SignedDuration::try_from_secs_f64(value(member, RETENTION)?).ok()?;
    Some(match period.is_zero() {
        true => "for ever".to_owned(),
        false => format!("{period:#}").replace(' ', ""),
    })
}

pub fn differences(cluster: &Observed<'_>, found: &mut Findings) {
    let members = || cluster.members.iter();
    if cluster.members.len() == 1 || !members().any(has_backup) {
        return;
    }
    let is_without =
        |it: &&Member| it.kind() == Some("rusd") && it.metrics().is_some() && !has_backup(it);
    let without = names(members().filter(is_without));
    if !without.is_empty() {
        let message = format!(
            "--backup-url is missing on {without}, so the backup stops without the other members."
        );
        found.add(
            Level::Warning,
            message,
            "Give all members the same --backup-url.",
        );
    }
    let urls = Groups::by(cluster, |it| Some(format!("checksum {}", value(it, URL)?)));
    if urls.differ() {
        let message = format!("Members differ in --backup-url: {}.", urls.text());
        let remedy = "Give all members the same --backup-url. Each logs its URL when it starts.";
        found.add(Level::Warning, message, remedy);
    }
    let retentions = Groups::by(cluster, retention);
    if retentions.differ() {
        let message = format!(
            "Members differ in --backup-retention: {}. The longest applies.",
            retentions.text()
        );
        found.add(
            Level::Warning,
            message,
            "Give all members the same --backup-retention.",
        );
    }
}

pub(crate) fn shared_disk(cluster: &Observed<'_>, found: &mut Findings) {
    let sharing = names(cluster.members.iter().filter(|it| shares_disk(it)));
    if !sharing.is_empty() {
        let message = format!(
            "The backup archive is on the data disk of {sharing}. It would be lost with that disk, and uploads stop \
             when space is short."
        );
        found.add(
            Level::Warning,
            message,
            "Move --backup-url to another disk or to a bucket.",
        );
    }
}
