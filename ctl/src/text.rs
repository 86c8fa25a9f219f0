//! Output that is safe for a terminal, whatever a server has sent.

pub use rusd_proto::text::{bytes, json, printable, table};

/// A latency.
pub fn millis(seconds: f64) -> String {
    format!("{:.1} ms", seconds * 1000.0)
}
