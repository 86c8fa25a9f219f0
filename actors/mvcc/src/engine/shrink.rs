//! When the engine is defragmented without a request.
//!
//! Engines reuse the space that compaction frees, but do not return it to the file system. That suits a store whose
//! size swings between two compactions. If the data has fallen far below its peak and stays there, the engine is
//! rewritten. A rewrite copies no more than it frees, so the total cost is bounded by the writes before it.
#![deny(clippy::disallowed_methods)]

/// A rewrite must free at least so many bytes, and at least as many as it copies.
const FREED_BYTES_MIN: u64 = 64 << 20;
/// How long the data must have stopped shrinking, so that the rewrite does not copy what compaction is about to remove.
const SETTLED_MS: u64 = 30_000;

#[derive(Debug)]
pub(super) struct Shrinking {
    bytes: u64,
    /// The largest size since the engine was opened or rewritten.
    peak_bytes: u64,
    /// While a rewrite is worthwhile: when the data last shrank noticeably, and its size then.
    shrank: Option<(u64, u64)>,
}

impl Shrinking {
    /// For an engine that holds so many logical bytes.
    pub(super) fn new(bytes: u64) -> Self {
        Self {
            bytes,
            peak_bytes: bytes,
            shrank: None,
        }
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

    /// A rewrite begins. If it fails, it is not retried until the data shrinks as much again.
    pub(super) fn rewriting(&mut self) {
        *self = Self::new(self.bytes);
    }

    /// When a rewrite is due, unless the size changes before.
    pub(super) fn due_at_ms(&self) -> Option<u64> {
        self.shrank.map(|(at_ms, _)| at_ms + SETTLED_MS)
    }
}
