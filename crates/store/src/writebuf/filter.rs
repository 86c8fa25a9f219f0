//! A Bloom filter that sets three bits of one word, so that asking it is one access to memory.

pub(super) struct Filter {
    /// Empty until the first key comes.
    words: Vec<u64>,
    word_count: usize,
}

impl Filter {
    /// With eight bits for each of `keys`.
    pub fn new(keys: usize) -> Self {
        Self {
            words: Vec::new(),
            word_count: keys / 8 + 1,
        }
    }

    pub fn insert(&mut self, key: &[u8]) {
        self.words.resize(self.word_count, 0);
        let (word, bits) = self.place(key);
        self.words[word] |= bits;
    }

    pub fn may_contain(&self, key: &[u8]) -> bool {
        let (word, bits) = self.place(key);
        self.words.get(word).is_some_and(|word| word & bits == bits)
    }

    fn place(&self, key: &[u8]) -> (usize, u64) {
        let hash = super::hash::mix(crc32c::crc32c(key).into());
        let word = ((hash >> 32) * self.word_count as u64) >> 32;
        let bit = |shift: u32| 1 << ((hash >> shift) & 63);
        (word as usize, bit(0) | bit(6) | bit(12))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_filter_knows_its_keys_and_rejects_most_others() {
        let mut filter = Filter::new(10_000);
        (0..10_000u32).for_each(|key| filter.insert(&key.to_be_bytes()));
        let passes = |key: &u32| filter.may_contain(&key.to_be_bytes());
        assert_eq!((0..10_000).filter(passes).count(), 10_000);
        assert!((10_000..20_000).filter(passes).count() < 600);
    }
}
