//! What must hold at the end of each run. Leases are checked when they end.

use super::{END_US, Plan};
use crate::clock::{Micros, ms};
use std::collections::BTreeMap;

/// For so long before the end, the leader stays and commits.
const SETTLED_US: Micros = ms(20_000);
const SPEED: [&str; 4] = ["slow_disk", "starved", "slow_network", "distance"];

/// What has happened in a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The last leader.
    pub leader: usize,
    /// The term and the cause of each move since the faults began.
    pub moves: Vec<(u64, &'static str)>,
    /// When the abandoned lease ended, in seconds after its grant.
    pub abandoned_s: Option<u64>,
    pub(super) granted_us: Option<Micros>,
    /// The leader of each term.
    pub(super) leaders: BTreeMap<u64, usize>,
    pub(super) elected_us: Micros,
    pub(super) committed_us: Micros,
}

impl Outcome {
    pub(super) fn check(&self, plan: &Plan) {
        // By the true delays, which no core knows. The few commits of a short term would not show them.
        for (term, cause) in self.moves.iter().filter(|it| SPEED.contains(&it.1)) {
            let mut times_ms = self.leaders.range(term..).map(|it| plan.commit_ms(*it.1));
            if let Some((before_ms, after_ms)) = times_ms.next().zip(times_ms.next()) {
                // Syncs vary by a tenth, so a core cannot tell closer times apart.
                assert!(
                    after_ms <= before_ms + before_ms / 8,
                    "a move for {cause} makes commits slower: from {before_ms} to {after_ms} ms"
                );
            }
        }
        assert!(
            self.elected_us < END_US - SETTLED_US,
            "the moves do not end"
        );
        assert!(
            self.committed_us > END_US - SETTLED_US,
            "writes do not resume"
        );
    }
}
