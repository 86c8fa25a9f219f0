//! Tracks what fails now, and logs each failure at a bounded rate.

use rusd_archive::{Kind, Result};
use std::collections::BTreeMap;
use tracing::{info, warn};

/// A lasting failure is logged again after this time.
const REPEAT_MS: u64 = 60_000;

/// What can fail independently, the most serious first. A store may allow listing and refuse writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Ownership,
    Survey,
    Upload,
    Maintenance,
}

/// For each failing activity, the kind of its error and when that was last logged.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<Activity, (Kind, u64)>);

impl Failures {
    /// Records a result, and returns its value.
    pub fn note<T>(&mut self, activity: Activity, result: Result<T>, now_ms: u64) -> Option<T> {
        let error = match result {
            Ok(value) => {
                if self.0.remove(&activity).is_some() && self.0.is_empty() {
                    info!("the backup archive works again");
                }
                return Some(value);
            }
            Err(error) => error,
        };
        let is_recent =
            |(kind, logged_ms): &(Kind, u64)| *kind == error.kind && now_ms < logged_ms + REPEAT_MS;
        if !self.0.get(&activity).is_some_and(is_recent) {
            warn!(%error, reason = error.kind.label(), "continuous backup failed");
            self.0.insert(activity, (error.kind, now_ms));
        }
        None
    }

    pub fn clear(&mut self, activity: Activity) {
        self.0.remove(&activity);
    }

    pub fn has(&self, activity: Activity) -> bool {
        self.0.contains_key(&activity)
    }

    pub fn current(&self) -> Option<Kind> {
        self.0.values().next().map(|(kind, _)| *kind)
    }
}
