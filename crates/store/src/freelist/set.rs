//! A set of pages, one bit each.

use crate::page::PageId;

#[derive(Clone, Default)]
pub(crate) struct PageSet {
    words: Vec<u64>,
}

impl PageSet {
    pub fn contains(&self, id: PageId) -> bool {
        self.word(id) >> (id % 64) & 1 == 1
    }

    pub fn insert(&mut self, id: PageId) {
        *self.word_mut(id) |= 1 << (id % 64);
    }

    pub fn remove(&mut self, id: PageId) {
        *self.word_mut(id) &= !(1 << (id % 64));
    }

    pub fn insert_all(&mut self, other: &Self) {
        self.words
            .resize(self.words.len().max(other.words.len()), 0);
        self.words
            .iter_mut()
            .zip(&other.words)
            .for_each(|(word, other)| *word |= other);
    }

    pub fn len(&self) -> u64 {
        self.words
            .iter()
            .map(|word| u64::from(word.count_ones()))
            .sum()
    }

    /// The page after the last one in the set.
    pub fn end(&self) -> PageId {
        let last = self.words.iter().rposition(|word| *word != 0);
        last.map_or(0, |at| {
            (at as u64 + 1) * 64 - u64::from(self.words[at].leading_zeros())
        })
    }

    /// The first of the lowest `pages` consecutive pages, from `start` on, that are not in the set.
    pub fn first_gap(&self, mut start: PageId, pages: u64) -> PageId {
        // Looking from the far end skips as much as can be skipped.
        while let Some(taken) = (start..start + pages).rfind(|id| self.contains(*id)) {
            start = taken + u64::from((self.word(taken) >> (taken % 64)).trailing_ones());
        }
        start
    }

    fn word(&self, id: PageId) -> u64 {
        self.words.get((id / 64) as usize).copied().unwrap_or(0)
    }

    fn word_mut(&mut self, id: PageId) -> &mut u64 {
        let at = (id / 64) as usize;
        self.words.resize(self.words.len().max(at + 1), 0);
        &mut self.words[at]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_gap_that_is_wide_enough_is_found() {
        let mut set = PageSet::default();
        (0..200).for_each(|id| set.insert(id));
        [5, 63, 64, 65].into_iter().for_each(|id| set.remove(id));
        assert_eq!(
            [1, 2, 3, 4].map(|pages| set.first_gap(0, pages)),
            [5, 63, 63, 200]
        );
        assert_eq!((set.first_gap(6, 1), set.len(), set.end()), (63, 196, 200));
    }
}
