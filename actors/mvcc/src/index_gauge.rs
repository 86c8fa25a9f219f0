//! Reports how much of its memory budget the key index has taken.

use prometheus::IntGauge;
use rusd_messages::MemoryBudget;
use rusd_messages::metrics::gauge;
use rusd_storage::ReadView;
use std::sync::LazyLock;

/// An estimate is repeated after this long, or once the number of records has changed by a 64th.
const INTERVAL_MS: u64 = 1_000;
/// The member warns from this share of the budget on.
const WARNING_PERCENT: u64 = 80;

static GAUGES: LazyLock<[IntGauge; 3]> = LazyLock::new(|| {
    [
        gauge(
            "rusd_memory_index_bytes",
            "Estimated memory of the key index.",
        ),
        gauge(
            "rusd_memory_index_budget_bytes",
            "The part of the memory limit that is meant for the key index.",
        ),
        gauge(
            "rusd_memory_index_free_keys",
            "Further keys like the present ones that fit in the budget of the key index.",
        ),
    ]
});

pub(crate) struct IndexGauge {
    budget_bytes: u64,
    /// The time of the last estimate, and the records then.
    measured: Option<(u64, u64)>,
    /// The warning is repeated only after the index has shrunk well below its level.
    has_warned: bool,
}

impl IndexGauge {
    pub(crate) fn new(budget: &MemoryBudget) -> Self {
        Self {
            budget_bytes: budget.index as u64,
            measured: None,
            has_warned: false,
        }
    }

    /// The memory of the index, if a new estimate was due.
    pub(crate) fn measure(&mut self, view: &ReadView, now_ms: u64) -> Option<u64> {
        let records = view.sizes().records;
        if self.measured.is_some_and(|(at_ms, before)| {
            now_ms < at_ms + INTERVAL_MS && records.abs_diff(before) <= before / 64
        }) {
            return None;
        }
        self.measured = Some((now_ms, records));
        let (index, budget_bytes) = (view.index_memory(), self.budget_bytes);
        let free_keys = budget_bytes.saturating_sub(index.bytes) / index.bytes_per_key;
        for (gauge, value) in GAUGES.iter().zip([index.bytes, budget_bytes, free_keys]) {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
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
        Some(index.bytes)
    }
}
