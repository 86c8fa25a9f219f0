//! What the disk monitor decides about the writes of clients.

/// Why writes that add data are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This member is full, and raises NOSPACE for that.
    Alarm,
    /// No quorum has room. This ends by itself.
    NoQuorum,
    /// This member is full or lacks files, and any others continue without it.
    Paused,
}
