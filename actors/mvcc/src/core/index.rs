//! Estimates how much of its memory budget the key index has taken.

use super::Core;
use rusd_messages::MemoryBudget;
use rusd_storage::ReadView;

/// An estimate is repeated after this long, or once the number of records has changed by a 64th.
const INTERVAL_MS: u64 = 1_000;
/// The member warns from this share of the budget on.
const WARNING_PERCENT: u64 = 80;

/// An estimate of the key index.
pub(crate) struct IndexUse {
    pub(crate) bytes: u64,
    pub(crate) budget_bytes: u64,
    /// Further keys like the present ones that fit in the budget.
    pub(crate) free_keys: u64,
}

pub(super) struct IndexEstimate {
    budget_bytes: u64,
    /// The time of the last estimate, and the records then.
    measured: Option<(u64, u64)>,
    /// The warning is repeated only after the index has shrunk well below its level.
    has_warned: bool,
}

impl IndexEstimate {
    pub(super) fn new(budget: &MemoryBudget) -> Self {
        Self {
            budget_bytes: budget.index as u64,
            measured: None,
            has_warned: false,
        }
    }

    fn measure(&mut self, view: &ReadView, auth_bytes: u64, now_ms: u64) -> Option<IndexUse> {
        let records = view.sizes().records;
        if self.measured.is_some_and(|(at_ms, before)| {
            now_ms < at_ms + INTERVAL_MS && records.abs_diff(before) <= before / 64
        }) {
            return None;
        }
        self.measured = Some((now_ms, records));
        let (mut index, budget_bytes) = (view.index_memory(), self.budget_bytes);
        index.bytes += auth_bytes;
        let free_keys = budget_bytes.saturating_sub(index.bytes) / index.bytes_per_key;
        let level = budget_bytes / 100 * WARNING_PERCENT;
        self.has_warned &= index.bytes >= level - level / 8;
        if index.bytes >= level && !self.has_warned {
            self.has_warned = true;
            tracing::warn!(
                index_bytes = index.bytes,
                budget_bytes,
                free_keys,
                "the key index is outgrowing the memory limit. Delete keys and compact, or raise the limit"
            );
        }
        Some(IndexUse {
            bytes: index.bytes,
            budget_bytes,
            free_keys,
        })
    }
}

impl Core {
    /// A new estimate of the index in `view`, if one is due. Users and roles share its budget.
    pub(crate) fn measure_index(&mut self, view: &ReadView) -> Option<IndexUse> {
        let auth_bytes = self.machine.auth().heap_bytes();
        self.index.measure(view, auth_bytes, self.now_ms)
    }
}
