//! What differs between the configuration in force and one that is read later, and which of that a running member can
//! take over.

use super::flags;
use super::settings::{Settings, show_value};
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

impl Values {
    pub(super) fn of(settings: &Settings) -> Self {
        let shown = flags::all().filter_map(|flag| {
            let value = show_value(flag, settings.value(flag.name)?);
            Some((flag.name, value.trim_matches('"').to_owned()))
        });
        Self {
            shown: shown.collect(),
        }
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
