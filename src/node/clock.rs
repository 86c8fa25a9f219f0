//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

/// The wall clock, in milliseconds since the epoch; 0 if it is set before that.
pub(crate) fn unix_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}
