//! What the actor does at a tick, and when it needs the next one.

use super::Compactor;
use actix::Context;
use rusd_messages::ticker::{Ticker, Ticking};

impl Ticking for Compactor {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.settle();
        if let Some(revision) = self.policy.tick(now_ms) {
            self.propose(revision);
        }
        self.pacing.tick(now_ms);
        self.step();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        let answer_ms = self.proposed.as_ref().map(|_| 0);
        [
            answer_ms,
            self.policy.next_tick_ms(),
            self.pacing.next_tick_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// The default pause between two steps of a compaction.
    fn period_ms(&self) -> u64 {
        10
    }
}
