//! Continuous backup.

use super::error::ConfigError;
use super::settings::Settings;
use rusd_backup_archive::{ArchiveError, Location, Recipients};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(3600);
const VERIFY_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Where and how the cluster is backed up.
#[derive(Clone, Debug, PartialEq)]
pub struct Backup {
    /// The archive.
    pub location: Location,
    /// The time between uploads.
    pub interval: Duration,
    /// How long a point stays restorable. None: for ever.
    pub retention: Option<Duration>,
    /// The keys to encrypt to.
    pub recipients: Recipients,
    /// Whether a member without data restores itself from the archive.
    pub restore_if_empty: bool,
    /// The last of `identities`.
    pub identity: Option<PathBuf>,
    /// The files with the private keys for a restore, and for proofs.
    pub identities: Vec<PathBuf>,
    /// The time between proofs that the backup restores. None: never.
    pub verify_interval: Option<Duration>,
}

pub(super) fn backup(settings: &Settings) -> Result<Option<Backup>, ConfigError> {
    let url: String = settings.get("backup-url")?;
    let interval: Duration = settings.get("backup-interval")?;
    let retention = settings.unless_zero("backup-retention")?;
    let verify_interval: Option<Duration> = settings.unless_zero("backup-verify-interval")?;
    let keys: Vec<String> = settings.get("backup-recipient")?;
    let restore_if_empty: bool = settings.get("restore-if-empty")?;
    let identity: String = settings.get("backup-identity")?;
    let identity = identity.lines().filter(|it| !it.is_empty());
    let identity: Vec<PathBuf> = identity.map(PathBuf::from).collect();
    let rule = |text: &str| Err(ConfigError::Rule(text.to_owned()));
    if url.is_empty() {
        return match keys.is_empty() && !restore_if_empty && identity.is_empty() {
            true => Ok(None),
            false => rule(
                "--backup-recipient, --backup-identity and --restore-if-empty need an archive: name one with \
                 --backup-url",
            ),
        };
    }
    if !identity.is_empty() && !restore_if_empty && verify_interval.is_none() {
        return rule(
            "--backup-identity is only used with --restore-if-empty or --backup-verify-interval: remove it, so that \
             the member cannot read its backups",
        );
    }
    if verify_interval.is_some_and(|it| it < VERIFY_INTERVAL_MIN) {
        return Err(settings.bad("backup-verify-interval", "it must be 0, or at least 1s"));
    }
    if restore_if_empty && !keys.is_empty() && identity.is_empty() {
        return rule(
            "--restore-if-empty cannot read an encrypted archive: give the private key with --backup-identity",
        );
    }
    if !INTERVALS.contains(&interval) {
        return Err(settings.bad("backup-interval", "it must be between 10ms and 1h"));
    }
    // These errors do not show the value, which may contain a secret by mistake.
    let invalid = |name: &'static str| {
        move |error: ArchiveError| ConfigError::Rule(format!("{}: {error}", settings.place(name)))
    };
    Ok(Some(Backup {
        location: url.parse().map_err(invalid("backup-url"))?,
        interval,
        retention,
        recipients: Recipients::parse(&keys).map_err(invalid("backup-recipient"))?,
        restore_if_empty,
        identity: identity.last().cloned(),
        identities: identity,
        verify_interval,
    }))
}
