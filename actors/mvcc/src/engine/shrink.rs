//! When the engine is defragmented without a request.
//!
//! Engines reuse the space that compaction frees, but do not return it to the file system. That suits a store whose
//! size swings between two compactions. If the data has fallen far below its peak and stays there, the engine is
//! rewritten. A rewrite copies no more than it frees, so the total cost is bounded by the writes before it.
//!
//! The period of the compactions is not known here. So each automatic rewrite lengthens the wait for the next one,
//! until the wait outlasts the low part of the cycle.
#![deny(clippy::disallowed_methods)]

/// A rewrite must free at least so many bytes, and at least as many as it copies.
const FREED_BYTES_MIN: u64 = 64 << 20;
/// How long the data must stay small before the first rewrite: two of Kubernetes' compaction periods.
const WAIT_MS_MIN: u64 = 10 * 60 * 1000;
/// The first wait if less than 30% of the peak is left. That rewrite is cheap for what it frees.
const QUICK_WAIT_MS: u64 = 15 * 1000;
/// The longest wait: a week.
const WAIT_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// The factor by which each automatic rewrite lengthens the wait.
const WAIT_GROWTH: u64 = 4;
/// The disk space assumed for each logical byte of a copy. It covers half-empty pages and an engine's own garbage.
const DISK_BYTES_PER_BYTE: u64 = 3;
/// The disk space that an automatic rewrite leaves to the log and the live engine, besides the reserve of every copy.
const SPARE_BYTES: u64 = 256 << 20;

#[derive(Debug)]
pub(super) struct Shrinking {
    bytes: u64,
    /// The largest size since the engine was opened or rewritten.
    peak_bytes: u64,
    /// While a rewrite is worthwhile: when the data last shrank noticeably, and its size then.
    shrank: Option<(u64, u64)>,
    /// How long the data must stay small. None if automatic rewrites are off.
    wait_ms: Option<u64>,
}

impl Shrinking {
    /// For an engine that holds so many logical bytes.
    pub(super) fn new(bytes: u64) -> Self {
        Self {
            bytes,
            peak_bytes: bytes,
            shrank: None,
            wait_ms: Some(WAIT_MS_MIN),
        }
    }

    /// No rewrite becomes due from now on.
    pub(super) fn disable(&mut self) {
        self.wait_ms = None;
    }

    /// The engine holds so many logical bytes now.
    pub(super) fn wrote(&mut self, now_ms: u64, bytes: u64) {
        self.bytes = bytes;
        self.peak_bytes = self.peak_bytes.max(bytes);
        self.shrank = match self.shrank {
            _ if self.peak_bytes - bytes < bytes.max(FREED_BYTES_MIN) => None,
            Some((at_ms, then)) if bytes >= then - then / 8 => Some((at_ms, then)),
            _ => Some((now_ms, bytes)),
        };
    }

    /// A rewrite begins, or another engine is installed. A failed rewrite is not retried until the data shrinks as much
    /// again.
    pub(super) fn reset(&mut self, bytes: u64) {
        *self = Self {
            wait_ms: self.wait_ms,
            ..Self::new(bytes)
        };
    }

    /// An automatic rewrite begins.
    pub(super) fn back_off(&mut self) {
        self.wait_ms = self.wait_ms.map(|ms| (ms * WAIT_GROWTH).min(WAIT_MS_MAX));
    }

    /// The free disk space that an automatic rewrite needs to begin, or else to continue.
    pub(super) fn room_bytes(&self, has_begun: bool) -> u64 {
        let to_copy = if has_begun { 0 } else { self.bytes };
        SPARE_BYTES.saturating_add(to_copy.saturating_mul(DISK_BYTES_PER_BYTE))
    }

    /// When a rewrite is due, unless the size changes before.
    pub(super) fn due_at_ms(&self) -> Option<u64> {
        let wait_ms = match self.wait_ms? {
            WAIT_MS_MIN if self.bytes < self.peak_bytes / 10 * 3 => QUICK_WAIT_MS,
            wait_ms => wait_ms,
        };
        Some(self.shrank?.0 + wait_ms)
    }
}
