//! A log of up to eight entries in one word, so that states are cheap to copy and to hash.

use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    /// From 1 to 15.
    pub(crate) term: u8,
    /// From 0 to 15. A leader's first entry has 0, and each model defines the others.
    pub(crate) value: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Log(u64);

impl Log {
    pub(crate) fn len(self) -> u8 {
        8 - (self.0.leading_zeros() / 8) as u8
    }

    pub(crate) fn entries(self) -> impl Iterator<Item = Entry> {
        (1..=self.len()).map(move |index| self.at(index))
    }

    /// Indexes begin at 1.
    pub(crate) fn at(self, index: u8) -> Entry {
        let byte = self.0.to_le_bytes()[usize::from(index) - 1];
        Entry {
            term: byte >> 4,
            value: byte & 15,
        }
    }

    pub(crate) fn last(self) -> Entry {
        self.at(self.len())
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        assert!(self.len() < 8, "the bounds allow too long a log");
        self.0 |= u64::from(entry.term << 4 | entry.value) << (8 * self.len());
    }

    pub(crate) fn through(self, index: u8) -> Self {
        Self(self.0 & !u64::MAX.unbounded_shl(8 * u32::from(index)))
    }

    /// The length of the common prefix.
    pub(crate) fn shared(self, other: Self) -> u8 {
        self.len()
            .min(((self.0 ^ other.0).trailing_zeros() / 8) as u8)
    }

    pub(crate) fn starts_with(self, prefix: Self) -> bool {
        self.through(prefix.len()) == prefix
    }

    /// Raft's rule for granting a vote.
    pub(crate) fn is_as_recent_as(self, other: Self) -> bool {
        (self.last().term, self.len()) >= (other.last().term, other.len())
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.entries().map(|it| (it.term, it.value)))
            .finish()
    }
}
