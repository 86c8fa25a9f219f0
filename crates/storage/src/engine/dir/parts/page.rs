//! The records of one frame of a part. They are copied once, and can be compressed on any thread.

use std::io;
use std::ops::Range;

use super::part::compress;
use crate::engine::{Tally, codec};

/// Consecutive records, encoded as a part stores them.
pub struct PartPage {
    changes: Vec<u8>,
    keys: Range<Vec<u8>>,
    tally: Tally,
}

/// A compressed [`PartPage`], for [`Parts::load_frame`](super::Parts::load_frame).
pub struct PartFrame {
    pub(super) compressed: io::Result<Vec<u8>>,
    pub(super) keys: Range<Vec<u8>>,
    pub(super) tally: Tally,
}

impl PartPage {
    /// An empty page for about so many bytes of keys and values.
    pub fn with_capacity(bytes: usize) -> Self {
        Self {
            changes: Vec::with_capacity(bytes + bytes / 4),
            keys: Range::default(),
            tally: Tally::default(),
        }
    }

    /// Adds a record above all that it has.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if self.changes.is_empty() {
            self.keys.start = key.to_vec();
        }
        key.clone_into(&mut self.keys.end);
        self.keys.end.push(0);
        codec::put(&mut self.changes, key, value);
        self.tally.add(key, value);
    }

    /// The bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        self.tally.bytes as usize
    }

    /// The first key above its records.
    pub fn end(&self) -> &[u8] {
        &self.keys.end
    }

    /// Compresses it. A failure is reported when the frame is loaded.
    pub fn compress(self) -> PartFrame {
        PartFrame {
            compressed: compress(&self.changes),
            keys: self.keys,
            tally: self.tally,
        }
    }
}
