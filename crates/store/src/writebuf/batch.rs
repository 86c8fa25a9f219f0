//! Changes in the one encoding that batches, the log and the write buffers share.
//!
//! ```text
//!   | key bytes: u16 | value bytes: u32, all ones for a delete | key | value |
//! ```

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::page::{u16_at, u32_at};
use crate::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

const HEADER_BYTES: usize = 6;
const TOMBSTONE: u32 = u32::MAX;

/// Changes that become visible, and survive a crash, together or not at all. Of two to one key the later wins.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    encoded: Vec<u8>,
    len: usize,
    refusal: Option<Error>,
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `key` to `value`. If either is too long, the whole batch is refused when it is written.
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        self.push(key, value, value.len() as u32);
    }

    /// Removes `key`, present or not.
    pub fn delete(&mut self, key: &[u8]) {
        self.push(key, &[], TOMBSTONE);
    }

    /// Empties the batch and keeps its memory.
    pub fn clear(&mut self) {
        self.encoded.clear();
        self.len = 0;
        self.refusal = None;
    }

    /// How many changes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Fails if a key or a value was too long. Such a change is neither counted nor listed.
    pub fn validate(&self) -> Result<()> {
        self.refusal.clone().map_or(Ok(()), Err)
    }

    /// The changes in order: a key with its value, or with `None` for a delete.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        split(&self.encoded).map(|change| (key(change), value(change)))
    }

    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    pub(crate) fn decode(encoded: Vec<u8>) -> Option<Self> {
        let (len, bytes) = split(&encoded).fold((0, 0), |(len, bytes), change| {
            (len + 1, bytes + change.len())
        });
        (bytes == encoded.len()).then_some(Self {
            encoded,
            len,
            refusal: None,
        })
    }

    /// The last change to each key, in the order of the keys.
    pub(crate) fn into_sorted(self) -> Vec<Change> {
        let mut changes: Vec<_> = Change::split(self.encoded.into()).collect();
        changes.reverse();
        changes.sort_by(|left, right| left.key().cmp(right.key()));
        changes.dedup_by(|left, right| left.key() == right.key());
        changes
    }

    fn push(&mut self, key: &[u8], value: &[u8], value_field: u32) {
        if key.len() > MAX_KEY_BYTES {
            self.refusal = Some(Error::KeyTooLong { bytes: key.len() });
        } else if value.len() > MAX_VALUE_BYTES {
            self.refusal = Some(Error::ValueTooLong { bytes: value.len() });
        } else {
            self.encoded.reserve(HEADER_BYTES + key.len() + value.len());
            self.encoded
                .extend_from_slice(&(key.len() as u16).to_le_bytes());
            self.encoded.extend_from_slice(&value_field.to_le_bytes());
            self.encoded.extend_from_slice(key);
            self.encoded.extend_from_slice(value);
            self.len += 1;
        }
    }
}

/// One put or delete, which keeps its part of an arena alive.
#[derive(Clone)]
pub(crate) struct Change(Bytes);

impl Change {
    pub fn split(mut encoded: Bytes) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || Some(Self(encoded.split_to(first_len(&encoded)?))))
    }

    pub fn encoded(&self) -> &[u8] {
        &self.0
    }

    #[inline]
    pub fn key(&self) -> &[u8] {
        key(&self.0)
    }

    /// `None` for a delete.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        value(&self.0)
    }
}

/// The length of the first change, if that is whole and within the limits.
fn first_len(encoded: &[u8]) -> Option<usize> {
    let header = encoded.get(..HEADER_BYTES)?;
    let key_bytes = u16_at(header, 0);
    let value_bytes = match u32_at(header, 2) {
        TOMBSTONE => 0,
        bytes => bytes as usize,
    };
    (key_bytes <= MAX_KEY_BYTES && value_bytes <= MAX_VALUE_BYTES)
        .then(|| HEADER_BYTES + key_bytes + value_bytes)
        .filter(|len| *len <= encoded.len())
}

fn split(mut encoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || encoded.split_off(..first_len(encoded)?))
}

#[inline]
fn key(change: &[u8]) -> &[u8] {
    &change[HEADER_BYTES..][..u16_at(change, 0)]
}

#[inline]
fn value(change: &[u8]) -> Option<&[u8]> {
    (u32_at(change, 2) != TOMBSTONE).then(|| &change[HEADER_BYTES + u16_at(change, 0)..])
}
