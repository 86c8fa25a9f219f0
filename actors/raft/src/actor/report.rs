//! What the core has counted, for metrics and for the log.

use crate::core::Counts;
use crate::gate::Refusal;
use crate::metrics;
use rusd_messages::Seldom;

/// What was told last.
#[derive(Default)]
pub(crate) struct Report {
    counts: Counts,
    refused: Seldom,
}

impl Report {
    /// Tells what has been counted since.
    pub(crate) fn publish(&mut self, now: Counts) {
        metrics::publish(&self.counts, &now);
        for refusal in Refusal::ALL {
            let times = now.refusals.of(*refusal) - self.counts.refusals.of(*refusal);
            if times > 0
                && !refusal.is_ordinary()
                && let Some(times) = self.refused.due(refusal.name(), times)
            {
                let reason = refusal.name();
                tracing::warn!(reason, times, "rejected invalid Raft messages from a peer");
            }
        }
        self.counts = now;
    }
}
