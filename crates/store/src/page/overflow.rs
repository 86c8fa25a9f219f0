//! The pointer to a value that is too long for a leaf.

use std::ops::Range;

use super::{PageId, put, u32_at, u64_at};
use crate::block::PAGE_BYTES;
use crate::error::{Result, intact};

/// Longer values are kept outside their leaf.
pub(crate) const INLINE_BYTES_MAX: usize = 1024;

/// Longer values have their pages to themselves, and are read and written past the cache.
pub(crate) const CACHED_BYTES_MAX: usize = 32 << 10;

/// Contiguous bytes of the device. Their pages have no header, so the value is in one piece when it has been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overflow {
    /// In bytes from the start of the device.
    pub address: u64,
    pub bytes: usize,
    pub crc: u32,
}

impl Overflow {
    pub const BYTES: usize = 16;

    pub fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        put(&mut bytes, 0, &self.address.to_le_bytes());
        put(&mut bytes, 8, &(self.bytes as u32).to_le_bytes());
        put(&mut bytes, 12, &self.crc.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Self {
        Self {
            address: u64_at(bytes, 0),
            bytes: u32_at(bytes, 8) as usize,
            crc: u32_at(bytes, 12),
        }
    }

    pub fn is_cached(self) -> bool {
        self.bytes <= CACHED_BYTES_MAX
    }

    pub fn pages(self) -> Range<PageId> {
        let first = self.address / PAGE_BYTES as u64;
        first..first + self.span().end.div_ceil(PAGE_BYTES) as u64
    }

    /// Where the value is within its pages.
    pub fn span(self) -> Range<usize> {
        let start = (self.address % PAGE_BYTES as u64) as usize;
        start..start + self.bytes
    }

    pub fn verify(self, value: &[u8]) -> Result<()> {
        let reason = "the checksum of a value that begins in it is wrong";
        intact(
            crc32c::crc32c(value) == self.crc,
            self.pages().start,
            reason,
        )
    }
}
