//! Hashing of numbers. It has no random seed, so that a simulation repeats exactly.

/// The finaliser of SplitMix64: each bit of the result depends on all of `number`.
#[inline]
pub(super) fn mix(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
