//! What differs between the configuration in force and one that is read later, and which of that a running member can
//! take over.

use super::settings::{Settings, show_value};
use super::{Backup, Config, ConfigError, ReadMode, flags};
use std::collections::BTreeMap;
use std::fmt;

/// The settings that take effect without a restart.
pub(super) const RELOADABLE: &[&str] = &[
    "log-level",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "quota-backend-bytes",
    "nospace-clear-percent",
    "max-txn-ops",
    "warning-unary-request-duration",
    "audit-users",
    "audit-prefixes",
    "audit-on-failure",
];

/// The value of every setting, as logs may show it.
#[derive(Clone, PartialEq)]
pub struct Values {
    shown: BTreeMap<&'static str, String>,
    /// Whether `--report-version` is set, even if to 3.7.1.
    pub(super) is_version_given: bool,
    read_mode: ReadMode,
    memory_limit_bytes: Option<u64>,
    leader_priority: u32,
    /// `--adopt-etcd-data`.
    pub(super) adopts_etcd_data: bool,
    backup: Option<Backup>,
    usage: super::Usage,
    has_console: bool,
}

/// A setting that has another value now.
#[derive(Debug, PartialEq, Eq)]
pub struct Change {
    /// Its name.
    pub setting: &'static str,
    /// What was in force.
    pub from: String,
    /// What is asked for.
    pub to: String,
    /// Whether it takes effect without a restart.
    pub is_reloadable: bool,
}

impl Config {
    /// `--read-mode`. It is no field, because a new field would break programs that construct a `Config`.
    pub fn read_mode(&self) -> ReadMode {
        self.values.read_mode
    }

    /// Usage by prefix and client. It is no field for the same reason.
    pub fn usage(&self) -> &super::Usage {
        &self.values.usage
    }

    /// `--memory-limit`, if it is set. It is no field for the same reason.
    pub fn memory_limit_bytes(&self) -> Option<u64> {
        self.values.memory_limit_bytes
    }

    /// `--leader-priority`. It is no field for the same reason.
    pub fn leader_priority(&self) -> u32 {
        self.values.leader_priority
    }

    /// The continuous backup, if there is one. It is no field for the same reason.
    pub fn backup(&self) -> Option<&Backup> {
        self.values.backup.as_ref()
    }

    /// `--enable-console`. It is no field for the same reason.
    pub fn has_console(&self) -> bool {
        self.values.has_console
    }
}

impl Values {
    pub(super) fn of(settings: &Settings) -> Result<Self, ConfigError> {
        let shown = flags::all().filter_map(|flag| {
            let value = show_value(flag, settings.value(flag.name)?);
            Some((flag.name, value.trim_matches('"').to_owned()))
        });
        Ok(Self {
            shown: shown.collect(),
            is_version_given: settings
                .get::<String>("report-version")
                .is_ok_and(|text| !text.is_empty()),
            read_mode: settings.get("read-mode")?,
            memory_limit_bytes: super::memory::limit_bytes(settings)?,
            leader_priority: settings.get("leader-priority")?,
            adopts_etcd_data: settings.get("adopt-etcd-data")?,
            backup: super::backup::backup(settings)?,
            usage: super::usage::usage(settings)?,
            has_console: settings.get("enable-console")?,
        })
    }

    /// Takes over what is reloadable, and lists all that differs. What needs a restart is listed every time.
    pub fn update(&mut self, new: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        for ((&setting, old), new) in self.shown.iter_mut().zip(new.shown.values()) {
            if old == new {
                continue;
            }
            let is_reloadable = RELOADABLE.contains(&setting);
            changes.push(Change {
                setting,
                from: old.clone(),
                to: new.clone(),
                is_reloadable,
            });
            if is_reloadable {
                old.clone_from(new);
            }
        }
        changes
    }
}

/// The typed configuration around it says the same.
impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
