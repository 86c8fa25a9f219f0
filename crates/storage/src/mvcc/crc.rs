//! CRC-32C values that can be concatenated.
//!
//! `crc(a + b) = crc(a) * x^(8 * len(b)) + crc(b)`, as polynomials modulo the generator. `crc32c::crc32c_combine`
//! builds its matrices in each call, which takes about as long as reading the data of a small range.

/// The generator without its highest term. The highest bit is the coefficient of x^0.
const GENERATOR: u32 = 0x82F6_3B78;

/// `x^(8 * 2^n)`: the factor for `2^n` bytes.
const FACTORS: [u32; 64] = {
    let (mut factors, mut n) = ([1 << (31 - 8); 64], 1);
    while n < factors.len() {
        factors[n] = multiply(factors[n - 1], factors[n - 1]);
        n += 1;
    }
    factors
};

/// By Horner's rule, from the highest term of `left`.
const fn multiply(left: u32, right: u32) -> u32 {
    let (mut product, mut bit) = (0, 0);
    while bit < 32 {
        product = (product >> 1) ^ ((product & 1) * GENERATOR) ^ (((left >> bit) & 1) * right);
        bit += 1;
    }
    product
}

/// The CRC of a byte string, and its length. The default is that of the empty string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Crc {
    pub value: u32,
    pub bytes: u64,
}

impl Crc {
    pub(super) fn append(&mut self, data: &[u8]) {
        self.value = crc32c::crc32c_append(self.value, data);
        self.bytes += data.len() as u64;
    }

    /// The CRC of this string followed by `next`.
    pub(super) fn concat(self, next: Self) -> Self {
        let bits = (0..FACTORS.len()).filter(|n| (next.bytes >> n) & 1 == 1);
        Self {
            value: bits.map(|n| FACTORS[n]).fold(self.value, multiply) ^ next.value,
            bytes: self.bytes + next.bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn concat_agrees_with_the_library(left: u32, value: u32, bytes: u64, shift in 0..64_u32) {
            let bytes = (bytes >> shift).max(1);
            let both = Crc { value: left, bytes: 0 }.concat(Crc { value, bytes });
            assert_eq!(both.value, crc32c::crc32c_combine(left, value, bytes as usize));
            assert_eq!(both.concat(Crc::default()), both);
        }
    }
}
