//! What the actor does at a tick, and when it needs the next one.

use super::Lease;
use actix::Context;
use rusd_messages::ticker::{Ticker, Ticking};

impl Ticking for Lease {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.timer.tick(now_ms);
        self.collect_refusals();
        self.waiting.forget_abandoned();
        self.propose();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        match self.proposed.is_empty() && self.waiting.is_empty() {
            true => self.timer.next_tick_ms(),
            false => Some(0),
        }
    }
}
