//! Finds out whether the member applies its entries long after it has learnt of their commit.

use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct Lag {
    /// Commit indexes that are not applied yet, and when each was first seen. None is older than the limit.
    waiting: VecDeque<(u64, u64)>,
    committed: u64,
}

impl Lag {
    /// Takes a sample. Returns whether an entry after `applied` has now waited for more than `limit_ms`.
    pub fn exceeds(&mut self, limit_ms: u64, now_ms: u64, committed: u64, applied: u64) -> bool {
        if committed > self.committed {
            self.committed = committed;
            self.waiting.push_back((committed, now_ms));
        }
        let mut is_late = false;
        while let Some((index, _)) = (self.waiting)
            .pop_front_if(|(index, seen_ms)| *index <= applied || now_ms > *seen_ms + limit_ms)
        {
            is_late |= index > applied;
        }
        is_late
    }
}
