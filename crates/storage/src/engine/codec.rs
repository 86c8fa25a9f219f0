//! Changes as bytes: sled's journal, store's long keys, and the file of a checkpoint.
//!
//! ```text
//!   changes := change*
//!   change  := 1  key_len  value_len  key  value      put
//!            | 0  key_len  key                        delete
//! ```
//!
//! Lengths are u32 LE. They only ever come back from where what is stored is
//! checked, so what makes no sense is damage.

use bytes::Bytes;

use super::{Op, WriteBatch};

const DELETE: u8 = 0;
const PUT: u8 = 1;

/// What a change takes beside its key and its value, at most.
const OP_BYTES: usize = 9;

/// Writes a batch down.
pub fn encode(batch: &WriteBatch) -> Vec<u8> {
    let mut out = Vec::with_capacity(batch.bytes() + batch.len() * OP_BYTES);
    for op in batch.ops() {
        match op {
            Op::Put { key, value } => put(&mut out, key, value),
            Op::Delete { key } => delete(&mut out, key),
        }
    }
    out
}

/// Writes down that a key is set.
pub fn put(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    out.push(PUT);
    out.extend_from_slice(&length(key));
    out.extend_from_slice(&length(value));
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// Writes down that a key is removed.
pub fn delete(out: &mut Vec<u8>, key: &[u8]) {
    out.push(DELETE);
    out.extend_from_slice(&length(key));
    out.extend_from_slice(key);
}

fn length(bytes: &[u8]) -> [u8; 4] {
    (bytes.len() as u32).to_le_bytes()
}

/// Reads changes again; `None` if they make no sense. They share the memory of
/// `changes`.
pub fn decode(mut changes: Bytes) -> Option<WriteBatch> {
    fn take(from: &mut Bytes, len: usize) -> Option<Bytes> {
        (len <= from.len()).then(|| from.split_to(len))
    }
    fn take_len(from: &mut Bytes) -> Option<usize> {
        let bytes = take(from, 4)?[..].try_into().ok()?;
        Some(u32::from_le_bytes(bytes) as usize)
    }
    let mut batch = WriteBatch::new();
    while !changes.is_empty() {
        let kind = take(&mut changes, 1)?[0];
        let key_len = take_len(&mut changes)?;
        match kind {
            PUT => {
                let value_len = take_len(&mut changes)?;
                let key = take(&mut changes, key_len)?;
                batch.put(key, take(&mut changes, value_len)?);
            }
            DELETE => batch.delete(take(&mut changes, key_len)?),
            _ => return None,
        }
    }
    Some(batch)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_comes_back_and_a_part_of_it_does_not() {
        let mut batch = WriteBatch::new();
        batch.put(&b"rk"[..], vec![7; 300]);
        batch.delete(&b"m"[..]);
        batch.put(&b""[..], &b""[..]);
        let changes = Bytes::from(encode(&batch));
        assert_eq!(decode(changes.clone()).as_ref(), Some(&batch));
        assert_eq!(decode(Bytes::new()), Some(WriteBatch::new()));
        let first = 1 + 4 + 4 + 2 + 300;
        for len in (1..changes.len()).filter(|len| ![first, first + 6].contains(len)) {
            assert_eq!(decode(changes.slice(..len)), None, "{len}");
        }
    }
}
