//! Bounds the decoded size of a transaction. An empty operation has 2 bytes on the wire, and 100 or more in memory.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::sync::atomic::{AtomicUsize, Ordering};

/// prost rejects messages that nest deeper.
pub(crate) const DEPTH_MAX: usize = 100;

/// A codec has no other way to get a setting.
static PARTS_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Sets how many compares and operations a client's transaction may have in this process, nested ones included.
pub fn limit(parts_max: usize) {
    PARTS_MAX.store(parts_max, Ordering::Relaxed);
}

/// What [`limit`] has set.
pub fn max() -> usize {
    PARTS_MAX.load(Ordering::Relaxed)
}

/// Whether a marshalled transaction has more parts than the limit. A short one is not looked at.
pub(crate) fn are_too_many(txn: &[u8]) -> bool {
    txn.len() / 2 > max() && count(txn, 0) > max()
}

/// Whether this error of a decoder says that a transaction nests too deep. Neither prost nor serde_json has a type for
/// that, and counting the levels first would cost every transaction.
pub fn is_too_deep(error: &str) -> bool {
    error.contains("recursion limit")
}

fn count(txn: &[u8], depth: usize) -> usize {
    let of_part = |(number, part)| match number {
        2 | 3 if depth < DEPTH_MAX => {
            let nested = messages(part).filter(|(number, _)| *number == 4);
            1 + nested.map(|(_, txn)| count(txn, depth + 2)).sum::<usize>()
        }
        _ => 1,
    };
    messages(txn).map(of_part).sum()
}

/// The length-delimited fields of a message, up to the first error. The decoder reports that.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            if wire_type == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                return Some((number, rest.split_off(..length)?));
            }
            skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn nested_parts_count_and_a_torn_one_does_not() {
        // A compare, an unknown number, an operation with a transaction of two operations, and half an operation.
        let txn = [
            0x0a, 0, 0x28, 7, 0x12, 6, 0x22, 4, 0x12, 0, 0x1a, 0, 0x12, 9,
        ];
        assert_eq!(super::count(&txn, 0), 4);
    }
}
