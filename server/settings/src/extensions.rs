//! rusd's own settings. A new one goes here: programs construct the other sections, so those cannot get new fields.

use super::settings::Settings;
use super::{AutoMembership, Backup, Config, ConfigError, ReadMode, Usage};
use std::path::PathBuf;

/// The settings of rusd that no other section of [`Config`] has.
#[derive(Clone, Debug, PartialEq)]
pub struct Extensions {
    /// Whether `--report-version` is set, even if to its default.
    pub is_version_given: bool,
    /// `--read-mode`.
    pub read_mode: ReadMode,
    /// Usage by prefix and client.
    pub usage: Usage,
    /// `--memory-limit`, if it is set.
    pub memory_limit_bytes: Option<u64>,
    /// `--leader-priority`.
    pub leader_priority: u32,
    /// `--adopt-etcd-data`.
    pub adopts_etcd_data: bool,
    /// The continuous backup, if there is one.
    pub backup: Option<Backup>,
    /// `--enable-console`.
    pub has_console: bool,
    /// `--assume-no-copy`.
    pub assumes_no_copy: bool,
    /// `--initial-root-password-file`, if it is set.
    pub initial_root_password_file: Option<PathBuf>,
    /// `--readyz-peer-links`.
    pub readyz_peer_links: bool,
    /// `--auto-membership`, if it is set.
    pub auto_membership: Option<AutoMembership>,
    /// Whether `--raft-log-compression` asks for compression. None with `auto`.
    pub log_compression: Option<bool>,
    /// `--peer-compress-prefixes`. An empty prefix covers all keys.
    pub compressed_prefixes: Vec<String>,
    /// The default of `--reader-threads`, unless it is given. A program gives it by changing the field of `Limits`.
    pub default_reader_threads: Option<u32>,
}

impl Extensions {
    pub(super) fn of(settings: &Settings) -> Result<Self, ConfigError> {
        let compression: String = settings.get("raft-log-compression")?;
        let readers = settings.get("reader-threads")?;
        let prefixes: Vec<String> = settings.get("peer-compress-prefixes")?;
        // A stray comma must not select all keys.
        let prefixes = prefixes.into_iter().filter(|it| !it.is_empty());
        let prefixes = prefixes.map(|it| if it == "*" { String::new() } else { it });
        let root_file: String = settings.get("initial-root-password-file")?;
        Ok(Self {
            initial_root_password_file: (!root_file.is_empty()).then(|| root_file.into()),
            compressed_prefixes: prefixes.collect(),
            default_reader_threads: (!settings.is_given("reader-threads")).then_some(readers),
            log_compression: (compression != "auto").then(|| compression == "lz4"),
            is_version_given: !settings.get::<String>("report-version")?.is_empty(),
            read_mode: settings.get("read-mode")?,
            memory_limit_bytes: super::memory::limit_bytes(settings)?,
            leader_priority: settings.get("leader-priority")?,
            adopts_etcd_data: settings.get("adopt-etcd-data")?,
            backup: super::backup::backup(settings)?,
            usage: super::usage::usage(settings)?,
            has_console: settings.get("enable-console")?,
            assumes_no_copy: settings.get("assume-no-copy")?,
            readyz_peer_links: settings.get("readyz-peer-links")?,
            auto_membership: super::membership::read(settings)?,
        })
    }
}

impl Config {
    /// rusd's own settings.
    pub fn extensions(&self) -> &Extensions {
        &self.values.extensions
    }

    /// `--read-mode`.
    pub fn read_mode(&self) -> ReadMode {
        self.extensions().read_mode
    }

    /// Usage by prefix and client.
    pub fn usage(&self) -> &Usage {
        &self.extensions().usage
    }

    /// `--memory-limit`, if it is set.
    pub fn memory_limit_bytes(&self) -> Option<u64> {
        self.extensions().memory_limit_bytes
    }

    /// `--leader-priority`.
    pub fn leader_priority(&self) -> u32 {
        self.extensions().leader_priority
    }

    /// `--adopt-etcd-data`.
    pub fn adopts_etcd_data(&self) -> bool {
        self.extensions().adopts_etcd_data
    }

    /// The continuous backup, if there is one.
    pub fn backup(&self) -> Option<&Backup> {
        self.extensions().backup.as_ref()
    }

    /// `--enable-console`.
    pub fn has_console(&self) -> bool {
        self.extensions().has_console
    }
}
