//! The records, and the orders in which they are visited. They are the same for every engine.

pub const KEY_BYTES: usize = 24;
pub const VALUE_BYTES: usize = 256;
pub const RECORD_BYTES: u64 = (KEY_BYTES + VALUE_BYTES) as u64;

pub type Key = [u8; KEY_BYTES];
pub type Value = [u8; VALUE_BYTES];
/// A put, or without a value a delete.
pub type Change = (Key, Option<Value>);

/// SplitMix64's mixing function.
fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Keys sort as their numbers do. Neighbours share their first half.
pub fn key(number: u64) -> Key {
    let mut key = [0; KEY_BYTES];
    key[..8].copy_from_slice(b"records/");
    key[8..16].copy_from_slice(&number.to_be_bytes());
    key[16..].copy_from_slice(&mix(number).to_be_bytes());
    key
}

/// A value ends with the number of its key, so that every read can be checked. The rest does not compress.
pub fn put(number: u64, version: u64) -> Change {
    let mut value = [0; VALUE_BYTES];
    let (words, _) = value.as_chunks_mut();
    for (word, seed) in words.iter_mut().zip(mix(number ^ mix(version)) >> 1..) {
        *word = mix(seed).to_le_bytes();
    }
    value[VALUE_BYTES - 8..].copy_from_slice(&number.to_le_bytes());
    (key(number), Some(value))
}

pub fn number_of(value: &[u8]) -> u64 {
    u64::from_le_bytes(*value.last_chunk().unwrap())
}

/// Endless numbers below `bound`.
pub fn random(seed: u64, bound: u64) -> impl Iterator<Item = u64> + Send {
    (mix(seed) >> 1..).map(move |count| mix(count) % bound)
}

/// Each number below `bound` once. It takes no memory, which would count as the engine's.
pub fn shuffled(seed: u64, bound: u64) -> impl Iterator<Item = u64> {
    let half_bits = bound.ilog2() / 2 + 1;
    let mask = (1 << half_bits) - 1;
    let feistel = move |number: u64, round: u64| {
        let (left, right) = (number >> half_bits, number & mask);
        right << half_bits | (left ^ mix(right ^ mix(seed * 4 + round))) & mask
    };
    let all = (0..1 << (2 * half_bits)).map(move |number| (0..4).fold(number, feistel));
    all.filter(move |number| *number < bound)
}
