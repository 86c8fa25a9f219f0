//! Tracks what fails now, and logs each failure at a bounded rate.

use rusd_backup_archive::{ArchiveError, Kind, Result};
use std::collections::BTreeMap;
use tracing::{info, warn};

/// A lasting failure is logged again after this time.
const REPEAT_MS: u64 = 60_000;

/// What can fail independently, the most serious first. A store may allow listing and refuse writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Ownership,
    Encryption,
    Survey,
    Upload,
    /// The store acknowledges objects, and does not keep them.
    Keeping,
    Maintenance,
}

struct Failure {
    error: ArchiveError,
    noted_ms: u64,
    logged_ms: u64,
}

/// The last error of each failing activity.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<Activity, Failure>);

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
        let same = self
            .0
            .get(&activity)
            .filter(|it| it.error.kind == error.kind);
        let recent_ms = same
            .map(|it| it.logged_ms)
            .filter(|it| now_ms < it + REPEAT_MS);
        if recent_ms.is_none() {
            warn!(%error, reason = error.kind.label(), "continuous backup failed");
        }
        let failure = Failure {
            error,
            noted_ms: now_ms,
            logged_ms: recent_ms.unwrap_or(now_ms),
        };
        self.0.insert(activity, failure);
        None
    }

    pub fn clear(&mut self, activity: Activity) {
        self.0.remove(&activity);
    }

    pub fn has(&self, activity: Activity) -> bool {
        self.0.contains_key(&activity)
    }

    pub fn current(&self) -> Option<Kind> {
        self.0.values().next().map(|it| it.error.kind)
    }

    /// The most serious error that has occurred after this time.
    pub fn since(&self, since_ms: u64) -> Option<&ArchiveError> {
        let failure = self.0.values().find(|it| it.noted_ms > since_ms);
        failure.map(|it| &it.error)
    }
}
