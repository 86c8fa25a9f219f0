//! The memory limit of the process, from which the bounds of pools and queues follow.

mod budget;

pub use budget::{BackgroundBudget, ClientBudget, MemoryBudget, RaftBudget, StoreBudget};

/// With this much memory, every bound has its full size.
const AMPLE_BYTES: u64 = 4 << 30;

/// How much memory the process may use. Only [`MemoryBudget`] derives bounds from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryLimit(Option<u64>);

impl MemoryLimit {
    /// No limit is known: every bound has its full size.
    pub const NONE: Self = Self(None);
    /// The smallest limit that a member is meant to run in. Bounds shrink no further below it.
    pub const BYTES_MIN: u64 = 128 << 20;

    /// A limit of so many bytes.
    pub const fn of_bytes(bytes: u64) -> Self {
        Self(Some(bytes))
    }

    /// The limit, if it is known.
    pub fn bytes(self) -> Option<u64> {
        self.0
    }

    /// Shrinks a bound in proportion to the limit. `full` is its size with 4 GiB or more.
    pub const fn scale(self, full: u64) -> u64 {
        let bytes = match self.0 {
            Some(..Self::BYTES_MIN) => Self::BYTES_MIN,
            Some(bytes @ ..AMPLE_BYTES) => bytes,
            _ => AMPLE_BYTES,
        };
        full.saturating_mul(bytes >> 20) / (AMPLE_BYTES >> 20)
    }

    /// As [`scale`](Self::scale).
    pub const fn scale_usize(self, full: usize) -> usize {
        self.scale(full as u64) as usize
    }

    /// Shrinks a batch, a window or a cache. These keep their `full` size down to 1 GiB, and have an eighth of it at
    /// the smallest limit.
    pub(crate) const fn scale_buffer(self, full: usize) -> usize {
        let scaled = self.scale_usize(full.saturating_mul(4));
        if scaled < full { scaled } else { full }
    }

    /// The limit divided by `divisor`. Unbounded if no limit is known.
    pub const fn share(self, divisor: u64) -> usize {
        match self.0 {
            Some(..Self::BYTES_MIN) => (Self::BYTES_MIN / divisor) as usize,
            Some(bytes) if bytes / divisor < usize::MAX as u64 => (bytes / divisor) as usize,
            _ => usize::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_follow_the_limit_between_128_mib_and_4_gib() {
        let scaled = [0, 128, 256, 1024, 4096, 1 << 20]
            .map(|mebibytes: u64| MemoryLimit::of_bytes(mebibytes << 20).scale(512 << 20) >> 20);
        assert_eq!(scaled, [16, 16, 32, 128, 512, 512]);
        let buffer = |mebibytes: u64| MemoryLimit::of_bytes(mebibytes << 20).scale_buffer(32);
        assert_eq!([128, 512, 1024, 8192].map(buffer), [4, 16, 32, 32]);
        assert_eq!(MemoryLimit::NONE.scale_usize(100_000), 100_000);
    }
}
