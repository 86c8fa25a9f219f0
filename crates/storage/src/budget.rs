//! How much a read may do before others have their turn.
//!
//! A budget is nominal: what has been done is counted and priced, at about the nanoseconds that it takes, and no clock
//! is looked at. So the same read always stops at the same place.

use std::cell::Cell;

/// Looking at a key in the index.
pub const KEY_NS: u64 = 50;
/// Finding a record, in the ring or in the engine. Its bytes come on top, one nanosecond each.
pub const RECORD_NS: u64 = 1_000;
/// Passing over a birth or death of a key, to count what was alive.
const BIRTH_NS: u64 = 15;

/// What is left of a slice of work.
///
/// ```
/// use rusd_storage::budget::{Budget, KEY_NS};
///
/// let budget = Budget::of_ns(2 * KEY_NS);
/// budget.key();
/// assert!(!budget.is_spent());
/// budget.record(100);
/// assert!(budget.is_spent());
/// ```
#[derive(Debug)]
pub struct Budget {
    /// In a cell, as what walks the index and what it calls for each key both spend.
    left_ns: Cell<u64>,
}

impl Budget {
    /// So much work.
    pub const fn of_ns(left_ns: u64) -> Self {
        Self {
            left_ns: Cell::new(left_ns),
        }
    }

    /// All work that there is.
    pub const fn unlimited() -> Self {
        Self::of_ns(u64::MAX)
    }

    /// Whether it is time to stop.
    pub fn is_spent(&self) -> bool {
        self.left_ns.get() == 0
    }

    /// A key was looked at.
    pub fn key(&self) {
        self.spend(KEY_NS);
    }

    /// A record of so many bytes is read.
    pub fn record(&self, bytes: u32) {
        self.spend(RECORD_NS + u64::from(bytes));
    }

    /// So many births and deaths may be passed over.
    pub fn births(&self) -> u64 {
        self.left_ns.get() / BIRTH_NS
    }

    /// Spends so much.
    pub fn spend(&self, ns: u64) {
        self.left_ns.set(self.left_ns.get().saturating_sub(ns));
    }
}
