//! A moment that others watch getting older.
//!
//! Who stands still cannot say so. But he can write down since when he has been waited for, and whoever wants to know
//! compares that with the time.

use std::sync::atomic::{AtomicU64, Ordering};

/// Instead of a time: there is nothing that ages.
const NONE: u64 = u64::MAX;

/// A time of the member's [`Clock`](crate::Clock), or none. One thread writes it.
#[derive(Debug)]
pub struct Moment(AtomicU64);

impl Default for Moment {
    fn default() -> Self {
        Self(AtomicU64::new(NONE))
    }
}

impl Moment {
    pub(crate) fn store(&self, at_ms: Option<u64>) {
        self.0.store(at_ms.unwrap_or(NONE), Ordering::Release);
    }

    /// What was published last, in milliseconds.
    pub fn get(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Acquire)).filter(|at_ms| *at_ms != NONE)
    }
}
