//! What must hold at the end of each run. Leases are checked when they end.

use super::{END_US, ONSET_US};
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
    pub(super) elected_us: Micros,
    pub(super) committed_us: Micros,
    /// For each term: how long each commit has taken at its leader, since the faults began.
    commits_us: BTreeMap<u64, Vec<Micros>>,
}

impl Outcome {
    pub(super) fn committed(&mut self, term: u64, proposed_us: Micros, now_us: Micros) {
        self.committed_us = now_us;
        if proposed_us >= ONSET_US + ms(500) {
            self.commits_us
                .entry(term)
                .or_default()
                .push(now_us - proposed_us);
        }
    }

    pub(super) fn check(&self) {
        // A short term has mostly commits that the transfer itself has delayed.
        let mean_us = |all: &Vec<Micros>| {
            (all.len() >= 10).then(|| all.iter().sum::<Micros>() / all.len() as u64)
        };
        for (term, cause) in self.moves.iter().filter(|it| SPEED.contains(&it.1)) {
            let before_us = self.commits_us.get(term).and_then(mean_us);
            let after_us = self
                .commits_us
                .range(term + 1..)
                .next()
                .and_then(|it| mean_us(it.1));
            if let Some((before_us, after_us)) = before_us.zip(after_us) {
                // The means of a few seconds vary by so much.
                assert!(
                    after_us <= before_us + before_us / 5 + ms(5),
                    "a move for {cause} makes commits slower: from {before_us} to {after_us} us"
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
