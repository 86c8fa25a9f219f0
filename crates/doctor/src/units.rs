//! Sizes and latencies as text.

pub use rusd_proto::text::bytes;

/// A latency.
pub fn millis(seconds: f64) -> String {
    format!("{:.1} ms", seconds * 1000.0)
}

/// A quota, which is negative if it is disabled.
pub fn quota_text(quota: i64) -> String {
    if quota < 0 {
        "none".into()
    } else {
        bytes(quota)
    }
}
