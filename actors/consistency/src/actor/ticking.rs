//! What the actor does at a tick, and when it needs the next one.

use super::Consistency;
use actix::Context;
use rusd_messages::ticker::{Ticker, Ticking};

impl Ticking for Consistency {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.run_checks(now_ms);
    }

    fn next_tick_ms(&self) -> Option<u64> {
        match self.collecting.is_empty() {
            true => self.checker.next_tick_ms(),
            false => Some(0),
        }
    }
}
