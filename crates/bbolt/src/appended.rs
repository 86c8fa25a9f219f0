//! The size of a bucket that bbolt fills itself, with ascending keys and etcd's fill rate of 90%.

use crate::page::{ELEMENT_BYTES, HEADER_BYTES};

const PAGE_BYTES: usize = 4096;
const FILL_BYTES: usize = PAGE_BYTES * 9 / 10;
/// bbolt never splits off a leaf with fewer, so a leaf may overflow into a page that stays nearly empty.
const LEAF_RECORDS_MIN: usize = 2;

/// Follows bbolt's splits record by record.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendedSize {
    full_bytes: u64,
    /// The records of the last leaf, and their size.
    records: usize,
    bytes: usize,
}

impl AppendedSize {
    /// Appends a record whose key and value have this many bytes together.
    pub fn add(&mut self, bytes: usize) {
        let bytes = ELEMENT_BYTES + bytes;
        if self.records >= LEAF_RECORDS_MIN && HEADER_BYTES + self.bytes + bytes > FILL_BYTES {
            (self.full_bytes, self.records, self.bytes) = (self.leaves_bytes(), 0, 0);
        }
        self.records += 1;
        self.bytes += bytes;
    }

    /// The size of the leaves, and 1% for the branches.
    pub fn bytes(&self) -> u64 {
        self.leaves_bytes() + self.leaves_bytes() / 100
    }

    fn leaves_bytes(&self) -> u64 {
        self.full_bytes + (HEADER_BYTES + self.bytes).next_multiple_of(PAGE_BYTES) as u64
    }
}
