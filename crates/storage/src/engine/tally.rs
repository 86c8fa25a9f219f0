//! How many records there are, and which: small enough to be written with every batch and compared at every open.
//!
//! Checksums show that what is there is as it was written. They cannot show what is *not* there: an engine that drops a
//! damaged page and falls back to an older one has only right checksums. The sum over all records can. It does not
//! depend on order, so a batch updates it without looking at anything but its own records, and a scan comes to the same
//! in whatever order it meets them.
//!
//! It guards against accidents, not against somebody who writes to the disk on purpose: the hash (XXH3) has no secret.

use std::collections::BTreeMap;

use bytes::Bytes;
use twox_hash::{XxHash3_64, XxHash3_128};

use super::{Engine, EngineError, Op, WriteBatch};

/// Values that are in memory together while they are taken out of a tally.
const READ_AT_ONCE: usize = 128;
/// Fewer are read together if they could take more than this.
const READ_BYTES: usize = 2 << 20;

/// What a set of records adds up to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// How many there are.
    pub records: u64,
    /// Bytes of all keys and values.
    pub bytes: u64,
    /// The hashes of all records, added modulo 2^128.
    pub sum: u128,
}

impl Tally {
    /// How it is stored: three numbers, big-endian.
    pub(crate) const BYTES: usize = 8 + 8 + 16;

    /// Counts a record that was not there.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.records = self.records.wrapping_add(1);
        self.bytes = self.bytes.wrapping_add(length(key, value));
        self.sum = self.sum.wrapping_add(hash(key, value));
    }

    /// The tally of two sets that share no record.
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.wrapping_add(other.records),
            bytes: self.bytes.wrapping_add(other.bytes),
            sum: self.sum.wrapping_add(other.sum),
        }
    }

    /// Takes back a record that was counted.
    pub fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.records = self.records.wrapping_sub(1);
        self.bytes = self.bytes.wrapping_sub(length(key, value));
        self.sum = self.sum.wrapping_sub(hash(key, value));
    }

    /// Counts changes that `engine` is about to be given, and of which all keys were counted if they were there.
    pub fn change(&mut self, engine: &dyn Engine, changes: &WriteBatch) -> Result<(), EngineError> {
        let last = changes.ops().iter().map(|op| match op {
            Op::Put { key, value } => (&key[..], Some(&value[..])),
            Op::Delete { key } => (&key[..], None),
        });
        self.settle(engine, last.collect(), changes.largest_removed_bytes)
    }

    /// The same for the last change of each key: what it is set to, or nothing.
    pub(super) fn settle(
        &mut self,
        engine: &dyn Engine,
        changed: BTreeMap<&[u8], Option<&[u8]>>,
        largest_bytes: u32,
    ) -> Result<(), EngineError> {
        let keys: Vec<&[u8]> = changed.keys().copied().collect();
        let at_once = (READ_BYTES / largest_bytes.max(1) as usize).clamp(1, READ_AT_ONCE);
        for keys in keys.chunks(at_once) {
            for (key, before) in keys.iter().zip(engine.get_many(keys)?) {
                if let Some(before) = before {
                    self.remove(key, &before);
                }
            }
        }
        for (key, value) in changed {
            if let Some(value) = value {
                self.add(key, value);
            }
        }
        Ok(())
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        bytes.extend_from_slice(&self.records.to_be_bytes());
        bytes.extend_from_slice(&self.bytes.to_be_bytes());
        bytes.extend_from_slice(&self.sum.to_be_bytes());
        bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (records, rest) = bytes.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        Some(Self {
            records: u64::from_be_bytes(*records),
            bytes: u64::from_be_bytes(*count),
            sum: u128::from_be_bytes(rest.try_into().ok()?),
        })
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            records,
            bytes,
            sum,
        } = self;
        write!(f, "{records} records of {bytes} bytes, sum {sum:032x}")
    }
}

fn length(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

/// The key decides how the value is hashed, so that neither can move without the other.
fn hash(key: &[u8], value: &[u8]) -> u128 {
    XxHash3_128::oneshot_with_seed(XxHash3_64::oneshot(key), value)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn of(records: &[(&[u8], &[u8])]) -> Tally {
        let mut tally = Tally::default();
        for (key, value) in records {
            tally.add(key, value);
        }
        tally
    }

    #[test]
    fn order_does_not_matter_and_what_was_added_can_be_taken_back() {
        let mut one = of(&[(b"a", b"1"), (b"b", b"2"), (b"c", b"")]);
        assert_eq!(one, of(&[(b"c", b""), (b"b", b"2"), (b"a", b"1")]));
        one.remove(b"b", b"2");
        assert_eq!(one, of(&[(b"a", b"1"), (b"c", b"")]));
        assert_eq!((one.records, one.bytes), (2, 3));
    }

    #[test]
    fn every_difference_shows() {
        let right = of(&[(b"a", b"1"), (b"b", b"2")]);
        for wrong in [
            of(&[(b"a", b"1")]),
            of(&[(b"a", b"2"), (b"b", b"1")]),
            of(&[(b"a", b"1"), (b"a", b"1")]),
            of(&[(b"a1", b""), (b"b", b"2")]),
            of(&[(b"", b"a1"), (b"b", b"2")]),
        ] {
            assert_ne!(wrong.sum, right.sum);
        }
    }

    #[test]
    fn it_is_read_as_it_was_written_or_not_at_all() {
        let tally = of(&[(b"a", b"1")]);
        let bytes = tally.encode();
        assert_eq!(bytes.len(), Tally::BYTES);
        assert_eq!(Tally::decode(&bytes), Some(tally));
        assert_eq!(Tally::decode(&bytes[1..]), None);
        assert_eq!(Tally::decode(&[&bytes[..], b"x"].concat()), None);
    }
}
