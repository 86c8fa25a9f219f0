//! Bounds on requests.

use crate::error::ConfigError;
use crate::model::Limits;
use crate::settings::{Settings, Warning};
use std::time::Duration;

/// Requests above this size make every member's log and every follower's memory suffer.
const MAX_REQUEST_BYTES_RECOMMENDED: u32 = 10 * 1024 * 1024;
/// The quota when none is given.
const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;
/// The quota above which recovery becomes slow.
const QUOTA_BYTES_RECOMMENDED: u64 = 8 * 1024 * 1024 * 1024;
/// Closer to the quota the alarm would come and go with every few writes.
const CLEAR_PERCENT_MAX: u32 = 95;
/// More reader threads than this would be a typing error.
const READER_THREADS_MAX: u32 = 256;

pub(super) fn limits(settings: &mut Settings) -> Result<Limits, ConfigError> {
    let max_request_bytes = settings.get("max-request-bytes")?;
    if max_request_bytes > MAX_REQUEST_BYTES_RECOMMENDED {
        settings.warnings.push(Warning::new(format!(
            "--max-request-bytes is {max_request_bytes}, above the recommended maximum of \
             {MAX_REQUEST_BYTES_RECOMMENDED}"
        )));
    }
    let quota: i64 = settings.get("quota-backend-bytes")?;
    let quota_bytes = match quota {
        0 => Some(QUOTA_BYTES_DEFAULT),
        _ => u64::try_from(quota).ok(),
    };
    if let Some(bytes) = quota_bytes.filter(|&bytes| bytes > QUOTA_BYTES_RECOMMENDED) {
        settings.warnings.push(Warning::new(format!(
            "--quota-backend-bytes is {bytes}, above the recommended maximum of {QUOTA_BYTES_RECOMMENDED}"
        )));
    }
    let reader_threads = settings.get("reader-threads")?;
    if reader_threads == 0 || reader_threads > READER_THREADS_MAX {
        return Err(settings.bad(
            "reader-threads",
            format!("it must be between 1 and {READER_THREADS_MAX}"),
        ));
    }
    let clear_percent: u32 = settings.get("nospace-clear-percent")?;
    if clear_percent > CLEAR_PERCENT_MAX {
        let reason = format!("it must be between 0 and {CLEAR_PERCENT_MAX}");
        return Err(settings.bad("nospace-clear-percent", reason));
    }
    Ok(Limits {
        quota_bytes,
        nospace_clear_percent: (clear_percent > 0).then_some(clear_percent),
        reader_threads: settings
            .is_given("reader-threads")
            .then_some(reader_threads),
        memory_bytes: crate::memory::limit_bytes(settings)?,
        max_txn_ops: settings.get("max-txn-ops")?,
        max_request_bytes,
        warning_unary_request_duration: settings
            .unless_zero("warning-unary-request-duration")?
            .unwrap_or(Duration::from_millis(300)),
        warning_apply_duration: settings.get("warning-apply-duration")?,
    })
}
