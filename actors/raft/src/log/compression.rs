//! The compression of large records, which format 3 allows.
//!
//! ```text
//! entries, with compression 1 = length when expanded u32 le | one LZ4 block
//! ```
//!
//! raft-engine compresses all entries of a record together, and the checksum covers the compressed bytes. The items are
//! never compressed, so serial numbers can still be found in a damaged segment.

use raft_engine::ReadableSize;
use std::borrow::Cow;

const NONE: u8 = 0;
const LZ4: u8 = 1;
/// A sync writes whole pages, so a smaller record gains little.
const RECORD_BYTES_MIN: u64 = 8 << 10;
/// No LZ4 block expands by more than this factor.
const EXPANSION_MAX: usize = 255;

/// LZ4's acceleration. Each write waits for the compression, and the log keeps its bytes only briefly. With pods, this
/// takes a quarter less time than the default, and writes a quarter more.
pub(super) const ACCELERATION: usize = 8;

/// raft-engine's setting. It holds until the log is closed.
pub(super) fn threshold(compresses: bool) -> ReadableSize {
    ReadableSize(if compresses { RECORD_BYTES_MIN } else { 0 })
}

/// The entries of a record. None unless raft-engine can expand them too.
pub(super) fn expand(compression: u8, stored: &[u8]) -> Option<Cow<'_, [u8]>> {
    match compression {
        NONE => Some(stored.into()),
        LZ4 => {
            let (length, block) = stored.split_first_chunk()?;
            let length = usize::try_from(i32::from_le_bytes(*length)).ok()?;
            if length / EXPANSION_MAX > block.len() {
                return None;
            }
            let entries = lz4::block::decompress(stored, None).ok()?;
            (entries.len() == length).then_some(entries.into())
        }
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_block_of_the_stated_length_expands() {
        let entries = vec![0; 1 << 20];
        let mut stored = lz4::block::compress(&entries, None, true).unwrap();
        assert!(expand(LZ4, &stored).unwrap() == entries);
        assert!(expand(2, &stored).is_none());
        for cut in [0, 3, 4, 5, stored.len() - 1] {
            assert!(expand(LZ4, &stored[..cut]).is_none(), "{cut}");
        }
        for length in [-1, 0, (1 << 20) - 1, (1 << 20) + 1, i32::MAX] {
            stored[..4].copy_from_slice(&length.to_le_bytes());
            assert!(expand(LZ4, &stored).is_none(), "{length}");
        }
    }
}
