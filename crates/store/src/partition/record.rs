//! What a partition writes to its log.

use crate::writebuf::Batch;

/// No batch begins so: no key is that long.
const MARK: [u8; 2] = [0xff; 2];

pub(super) enum Record {
    Batch(Batch),
    /// The batches after it follow changes that only this generation has, and the log has not. To replay them onto an
    /// earlier one would give a state that there never was.
    Requires {
        generation: u64,
    },
}

impl Record {
    pub fn encode_requires(generation: u64) -> Vec<u8> {
        [&MARK[..], &generation.to_le_bytes()].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.strip_prefix(&MARK) {
            Some(number) => Some(Self::Requires {
                generation: u64::from_le_bytes(number.try_into().ok()?),
            }),
            None => Batch::decode(bytes.to_vec()).map(Self::Batch),
        }
    }
}
